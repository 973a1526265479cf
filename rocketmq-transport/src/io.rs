//! Addresses, byte streams and their buffers.

pub(crate) mod peer;
pub(crate) mod pool;
pub(crate) mod read_buffer;
pub(crate) mod stream;
