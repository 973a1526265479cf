//! Members of consumer groups.

mod broadcast;
mod buffer;
mod commits;
mod failures;
mod guides;
mod handovers;
mod lifecycle;
mod optional_requests;
mod outages;
mod own_offsets;
mod ownership;
mod scale;
mod shutdown_counts;
