//! What a send does before its first attempt: it waits for its permit, and compresses its body.

use rocketmq_transport::Stage;
use tokio::{runtime::Handle, time::Instant};

use super::state::{MessageKind, SendState};
use crate::{
    message::compression::compress,
    producer::{
        outcome::error_kind::SendErrorKind,
        state::{
            compressor::Compressor,
            permits::{SendPermit, SendPermits},
        },
    },
    runtime::time::until,
};

impl SendState<'_> {
    /// Waits until the send may begin.
    pub(super) async fn wait_for_permit<'a>(
        &mut self,
        permits: &'a SendPermits,
    ) -> Result<SendPermit<'a>, SendErrorKind> {
        if self.producer.member.is_closed() && !self.is_accepted {
            return Err(SendErrorKind::Closed);
        }
        self.is_accepted = true;
        self.clock.enter(Stage::Admission, self.now);
        let permit = tokio::select! {
            biased;
            () = self.producer.member.stopped() => return Err(SendErrorKind::Closed),
            permit = until(self.deadline.at(), permits.take(self.message.body().len())) => permit,
        };
        self.now = Instant::now();
        let permit = permit.ok_or(SendErrorKind::DeadlineExpired)?;
        self.clock.enter(Stage::Route, self.now);
        Ok(permit)
    }
}

impl<'p> SendState<'p> {
    /// The compressor, if the body is to be compressed.
    #[inline]
    pub(super) fn compressor(&self) -> Option<&'p Compressor> {
        let compressor = self.producer.compressor.as_ref()?;
        // A broker separates the messages of a batch, and cannot decompress them.
        (self.kind != MessageKind::Batch && compressor.accepts(&self.message)).then_some(compressor)
    }

    /// Replaces the body by its compressed form for all attempts, if that is smaller.
    pub(super) async fn compress(&mut self, compressor: &Compressor) -> Result<(), SendErrorKind> {
        self.clock.enter(Stage::Admission, self.now);
        let (body, format) = (self.message.body().clone(), compressor.settings.format);
        let compressed = match Handle::try_current() {
            Ok(runtime) if body.len() > MAX_INLINE => tokio::select! {
                biased;
                ended = until(self.deadline.at(), compressor.compress(&runtime, body)) => {
                    ended.ok_or(SendErrorKind::DeadlineExpired)?
                }
                () = self.producer.member.stopped() => return Err(SendErrorKind::Closed),
            },
            _ => compress(&body, format),
        };
        self.now = Instant::now();
        if let Some(compressed) = compressed {
            self.message.set_body(compressed.into());
            self.compressed = format.sys_flag();
        }
        Ok(())
    }
}

/// The longest body that is compressed in the task of the caller, in bytes. A longer one would delay the other tasks of its thread
/// for too long.
const MAX_INLINE: usize = 16 << 10;
