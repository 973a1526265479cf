//! The core of the consumers that pull. A `PullConsumer` and a `GroupConsumer` differ in who assigns their queues, and in the
//! [rules](settings::Rules) that their builders set.
//!
//! # Parts
//!
//! | part | files | owner |
//! |---|---|---|
//! | the state that all other parts share: settings, topics, counters | `fetcher.rs`, `settings.rs`, `statistics.rs` | an `Arc` in each handle, task and delivery |
//! | the buffer: the messages and offsets of all queues, without tasks or requests | `buffer.rs`, `buffer/` | the fetcher, under the lock of its window |
//! | one task for each queue, which pulls | `puller.rs`, with `puller/`, `request.rs` and `read.rs` | the task that has assigned the queue |
//! | one task for each broker, which commits | `commit.rs` | the same task |
//! | the evidence that an operator has reset the offsets, and what follows | `resets.rs` | runs in those tasks |
//! | the evidence that a broker has lost messages, and what follows | `loss.rs`, `contact.rs`, `topic_age.rs` | runs in the task of the queue |
//! | a function of the application for which a queue waits | `hook.rs` | the settings |
//! | what limits the consumer | `load.rs` | runs beside the main task |
//! | handing messages out | `receive.rs` | runs in the application's call of `receive` or `run` |
//! | one message in progress | `delivery.rs` | the application, or the task of a handler |
//!
//! # The life of a message
//!
//! 1. The task of its queue waits for room in the buffer, pulls, and adds the messages of the response.
//! 2. From then on the message is *unfinished*. The offset to commit is that of the queue's first unfinished message.
//! 3. A receiver takes the message when no pause and no earlier message of its queue or key holds it back. The buffer issues a
//!    [ticket](buffer::Ticket), which travels with the message in a [`Fetched`](delivery::Fetched).
//! 4. An ack gives the ticket back and finishes the message. After a failure, the message either returns to the buffer, or is finished
//!    once a broker has its copy in the retry topic or the dead letters.
//! 5. The task of its broker commits an offset past the message, once all earlier ones are finished, too.
//!
//! A seek or a reset begins a new [epoch](buffer::Epoch) of the queue. Tickets from before the move no longer change its offset.

pub(super) mod buffer;
pub(super) mod commit;
mod contact;
pub(super) mod delivery;
pub(super) mod fetcher;
pub(super) mod hook;
pub(super) mod load;
pub(super) mod loss;
pub(super) mod puller;
mod read;
pub(super) mod receive;
mod request;
pub(super) mod resets;
pub(super) mod settings;
mod statistics;
mod topic_age;
