//! Buffer pools for frame heads and reads.

use std::{fmt, sync::OnceLock};

use crossbeam_queue::ArrayQueue;

/// A pool of up to `BUFFERS` buffers of up to `BYTES` each. The defaults suit frame heads, which callers take
/// and the writer returns. They usually run on different threads, where allocating and freeing would take the
/// allocator's lock.
///
/// The queue is allocated with the first buffer: a transport may have many peers that are never written to.
#[derive(Default)]
pub(crate) struct BufferPool<const BUFFERS: usize = MAX_BUFFERS, const BYTES: usize = MAX_BUFFER_BYTES>(
    OnceLock<ArrayQueue<Vec<u8>>>,
);

impl<const BUFFERS: usize, const BYTES: usize> BufferPool<BUFFERS, BYTES> {
    /// A used buffer with its old content, or an empty one.
    #[inline]
    pub(crate) fn take(&self) -> Vec<u8> {
        self.0.get().and_then(ArrayQueue::pop).unwrap_or_default()
    }

    /// Keeps `buffer` for reuse, unless it is large or the pool is full.
    #[inline]
    pub(crate) fn put(&self, buffer: Vec<u8>) {
        if buffer.capacity() <= BYTES {
            // If the pool is full, the buffer is dropped.
            let _ = self.0.get_or_init(|| ArrayQueue::new(BUFFERS)).push(buffer);
        }
    }

    /// Releases all but a few buffers.
    pub(crate) fn shrink(&self) {
        if let Some(pool) = self.0.get() {
            while pool.len() > IDLE_BUFFERS && pool.pop().is_some() {}
        }
    }
}

impl fmt::Debug for BufferPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BufferPool").field(&self.0.get().map_or(0, ArrayQueue::len)).finish()
    }
}

/// The limits of a pool of heads: enough for a batch of the writer, and 256 KiB in all.
const MAX_BUFFERS: usize = 256;
const MAX_BUFFER_BYTES: usize = 1 << 10;
/// The number of buffers kept while the connection is idle.
const IDLE_BUFFERS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_unless_it_is_large_or_the_pool_is_full() {
        let pool = <BufferPool>::default();
        pool.put(Vec::with_capacity(MAX_BUFFER_BYTES + 1));
        assert_eq!(pool.take().capacity(), 0);
        for _ in 0..=MAX_BUFFERS {
            pool.put(Vec::with_capacity(100));
        }
        for _ in 0..MAX_BUFFERS {
            assert_eq!(pool.take().capacity(), 100);
        }
        assert_eq!(pool.take().capacity(), 0);
    }

    #[test]
    fn a_few_buffers_are_kept_while_the_connection_is_idle() {
        let pool = <BufferPool>::default();
        for _ in 0..MAX_BUFFERS {
            pool.put(Vec::with_capacity(100));
        }
        pool.shrink();
        assert_eq!(pool.0.get().map(ArrayQueue::len), Some(IDLE_BUFFERS));
    }
}
