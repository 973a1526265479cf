//! The fetch engine behind `PullConsumer` and `GroupConsumer`. The two differ in how queues are assigned, and
//! in the [rules](settings::Rules) that their builders set.
//!
//! # Parts
//!
//! - The [`fetcher`] is the shared state, including the [`settings`] and [`statistics`]. Every handle, task
//!   and delivery refers to it through an `Arc`.
//! - The [`buffer`] stores the messages and offsets of all queues, under one lock in the fetcher's
//!   flow-control window. It spawns no tasks and sends no requests.
//! - The task that assigns queues owns a [`puller`] task per queue and a [`commit`] task per broker.
//! - Those tasks also detect offset [`resets`] by an operator, and message [`loss`] at a broker. A queue can
//!   also wait for an application [`hook`].
//! - On a new connection, [`identity`] verifies that the address still belongs to the same broker.
//! - [`load`] samples what limits the consumer's throughput.
//! - [`receive`] hands out messages, inside the application's call to `receive` or `run`. The application or
//!   a handler then owns the [`delivery`].
//!
//! # The life of a message
//!
//! 1. The queue's puller waits for buffer capacity, pulls, and adds the returned messages to the buffer.
//! 2. From then on the message is *unfinished*. A queue commits the offset of its first unfinished message.
//! 3. A receiver takes the message, unless a pause or an earlier message in its queue or with its key blocks
//!    it. The message has now *begun*. The buffer issues a [ticket](buffer::Ticket), which travels with
//!    the message in a [`Fetched`](delivery::Fetched).
//! 4. An ack returns the ticket and finishes the message. A failed message either returns to the buffer, or
//!    is finished once a broker has stored a copy in the retry topic or the dead-letter queue.
//! 5. Once all earlier messages are finished too, the broker's commit task commits an offset past the
//!    message.
//!
//! A seek or a reset starts a new [epoch](buffer::Epoch) for the queue. Tickets issued before the seek or
//! reset no longer affect the queue's offset.

pub(super) mod buffer;
pub(super) mod commit;
mod contact;
pub(super) mod delivery;
mod earliest;
pub(super) mod fetcher;
pub(super) mod hook;
mod identity;
mod link;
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
mod undeliverable;
mod verified;
