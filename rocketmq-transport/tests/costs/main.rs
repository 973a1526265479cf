//! What the transport costs in allocations and memory. The allocator of this program counts for each thread.

mod calls;
mod codec;
mod memory;
mod peers;
#[path = "../support/responder.rs"]
mod responder;
