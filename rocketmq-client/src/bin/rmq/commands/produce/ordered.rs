//! The only worker of a run with a sharding key. It reads the next batch while one is in flight.
//!
//! It submits one batch at a time, so that no message spends its timeout behind many others.

use std::{collections::VecDeque, io, sync::Arc};

use rocketmq_client::{Message, PendingSend, SendError, SendErrorKind};
use tokio::task::unconstrained;

use super::{report::event::SendEvent, worker::Worker};
use crate::input::{json::InputMessage, lines::InputLine};

/// The lines that were read and are not submitted, each with its position in the input.
type ReadAhead = VecDeque<io::Result<(u64, InputLine)>>;
/// A message with its position in the input.
type Submission = (u64, Message, Result<PendingSend, SendError>);

impl Worker {
    /// Sends the bodies of the input in their order, until its end.
    ///
    /// # Errors
    ///
    /// The input cannot be read any further.
    pub(super) async fn run_in_order(self: Arc<Self>) -> io::Result<()> {
        let mut ahead = ReadAhead::new();
        // Reading pauses while unsent messages are resubmitted, so that they do not pile up.
        let mut is_repeating = false;
        while self.gave_up.get().is_none() {
            if ahead.is_empty() {
                let Some(line) = self.input.next().await else { return Ok(()) };
                ahead.push_back(line);
            }
            // Yielding to the scheduler here would split the batch.
            let batch = unconstrained(self.submit_all(&mut ahead)).await?;
            let is_in_flight = matches!(batch.first(), Some((_, _, Ok(_))));
            let unsent = tokio::select! {
                biased;
                never = self.read_ahead(&mut ahead), if is_in_flight && !is_repeating => never,
                unsent = self.report_all(batch) => unsent,
            };
            is_repeating = !unsent.is_empty();
            for (seq, message) in unsent.into_iter().rev() {
                ahead.push_front(Ok((
                    seq,
                    InputLine::Message(Box::new(InputMessage { message, queue: None })),
                )));
            }
            // A failure pauses its key. It has been reported, so the run continues.
            self.producer.resume_all_keys();
            self.report.wait_for_room().await;
        }
        Ok(())
    }

    /// Submits the messages at the front of `ahead`. Anything else is handled when the messages before it are
    /// reported.
    async fn submit_all(&self, ahead: &mut ReadAhead) -> io::Result<Vec<Submission>> {
        let mut batch = Vec::new();
        while let Some(line) = ahead.pop_front() {
            let (seq, message) = match line {
                Ok((seq, InputLine::Whole(body))) => (seq, self.pattern.message(body)),
                Ok((seq, InputLine::Message(input))) => (seq, self.pattern.apply(input.message)),
                other if !batch.is_empty() => {
                    ahead.push_front(other);
                    break;
                }
                Ok((seq, InputLine::TooLong { bytes })) => {
                    self.report.add(&SendEvent::too_long(seq, bytes, self.budget), 0);
                    continue;
                }
                Err(error) => return Err(error),
            };
            batch.push((seq, message.clone(), self.producer.submit(message).await));
        }
        Ok(batch)
    }

    /// Reads lines until they fill a batch, and never returns. Cancel safe, since the input has no rate
    /// limit.
    async fn read_ahead(&self, ahead: &mut ReadAhead) -> ! {
        let size = |line: &io::Result<_>| match line {
            Ok((_, InputLine::Whole(body))) => body.len(),
            Ok((_, InputLine::Message(input))) => {
                let properties = input.message.properties().map(|(name, value)| name.len() + value.len());
                input.message.body().len() + properties.sum::<usize>()
            }
            Ok((_, InputLine::TooLong { .. })) | Err(_) => 0,
        };
        let mut bytes: usize = ahead.iter().map(size).sum();
        while ahead.len() < MAX_MESSAGES
            && bytes < MAX_BYTES
            && let Some(line) = self.input.next().await
        {
            bytes += size(&line);
            ahead.push_back(line);
        }
        std::future::pending().await
    }

    /// Waits for the messages and reports them. Returns those that were not sent because an earlier one has
    /// failed.
    async fn report_all(&self, batch: Vec<Submission>) -> Vec<(u64, Message)> {
        let mut unsent = Vec::new();
        for (seq, message, submitted) in batch {
            match async { submitted?.await }.await {
                Err(error) if matches!(error.kind(), SendErrorKind::KeyPaused { .. }) => {
                    unsent.push((seq, message))
                }
                ended => self.report_send(seq, message.body().len(), &ended),
            }
        }
        unsent
    }
}

/// The default size of a batch.
const MAX_MESSAGES: usize = 256;
/// Stop reading ahead at this many body bytes: half the batch size limit, leaving space for properties.
const MAX_BYTES: usize = 64 << 10;
