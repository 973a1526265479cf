//! The messages of a consumer as a stream.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_core::Stream;
use tokio_util::sync::ReusableBoxFuture;

use crate::consumer::error::ReceiveError;

/// Receives each item with a new future of `receive`. Ends when the consumer is closed.
pub(crate) struct MessageStream<F, D> {
    receive: F,
    /// This future holds no message: a message stays in the buffer of the consumer until the future returns
    /// it.
    next: ReusableBoxFuture<'static, Result<D, ReceiveError>>,
}

impl<F, R, D> MessageStream<F, D>
where
    F: Fn() -> R,
    R: Future<Output = Result<D, ReceiveError>> + Send + 'static,
{
    pub(crate) fn new(receive: F) -> Self {
        let next = ReusableBoxFuture::new(receive());
        Self { receive, next }
    }
}

impl<F, R, D> Stream for MessageStream<F, D>
where
    F: Fn() -> R + Unpin,
    R: Future<Output = Result<D, ReceiveError>> + Send + 'static,
{
    type Item = Result<D, ReceiveError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let stream = self.get_mut();
        let received = ready!(stream.next.poll(context));
        stream.next.set((stream.receive)());
        Poll::Ready(match received {
            Err(ReceiveError::Closed) => None,
            received => Some(received),
        })
    }
}
