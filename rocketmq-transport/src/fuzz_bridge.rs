//! Gives the fuzz targets access to private parts of this crate. Not part of the public API.

use std::io;

use crate::{
    codec::{Command, FrameError, FrameLimits},
    io::read_buffer,
};

/// A connection's read buffer, which reassembles frames from a byte stream.
#[derive(Debug)]
pub struct ReadBuffer(read_buffer::ReadBuffer);

impl ReadBuffer {
    /// Reads once from `chunk` and returns the number of bytes read. Take all complete frames first.
    pub async fn fill(&mut self, mut chunk: &[u8]) -> io::Result<usize> {
        self.0.fill(&mut chunk).await
    }

    /// Takes and decodes the next frame, or returns `None` if it is incomplete.
    pub fn next_frame(&mut self, limits: &FrameLimits) -> Result<Option<Command>, FrameError> {
        self.0.next(limits)
    }

    /// The number of bytes that have been read but not yet decoded.
    pub fn buffered(&self) -> usize {
        self.0.as_ref().len()
    }

    /// Releases unused memory, as an idle connection does.
    pub fn shrink(&mut self) {
        self.0.shrink();
    }
}

impl Default for ReadBuffer {
    fn default() -> Self {
        Self(read_buffer::ReadBuffer::new())
    }
}
