//! What pull consumers and group consumers share: the pulls, the buffer, the deliveries and the commits. They differ in who assigns the
//! queues.

pub(super) mod buffer;
pub(super) mod commit;
pub(super) mod delivery;
mod demand;
pub(super) mod fetcher;
mod filter_check;
mod forecast;
pub(super) mod loss;
mod pipeline;
pub(super) mod puller;
mod read;
pub(super) mod receive;
mod request;
pub(super) mod resets;
pub(super) mod settings;
mod statistics;
