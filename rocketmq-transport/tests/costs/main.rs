//! What the transport costs in allocations, memory and instructions. The allocator of this program counts for each thread.

mod calls;
mod codec;
mod instruction_gate;
mod memory;
mod peers;
#[path = "../support/responder.rs"]
mod responder;
