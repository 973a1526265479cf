//! The output of `--report-acks`.

use std::{io, time::Duration};

use rocketmq_client::{Delivery, SettleError};
use serde::Serialize;
use tokio::{task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::output::{json, stdout};

/// Prints the result of each ack to standard output.
#[derive(Clone, Debug)]
pub(super) struct AckWriter {
    pub(super) interrupt: CancellationToken,
}

/// The result of an ack in JSON output.
#[derive(Serialize)]
struct AckObject<'a> {
    msg_id: &'a str,
    attempt: u32,
    /// Whether the broker has confirmed the ack.
    acked: bool,
    /// Whether the broker may have accepted an ack that it has not confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    certainty: Option<&'static str>,
}

impl AckWriter {
    /// Prints the result of an ack. After an interrupt, waits at most [`LAST_WRITE`] for a blocked standard
    /// output.
    pub(super) async fn write(self, delivery: &Delivery, acked: &Result<(), SettleError>) -> io::Result<()> {
        let line = json::line(&AckObject {
            msg_id: delivery.message_id(),
            attempt: delivery.attempt(),
            acked: acked.is_ok(),
            certainty: acked.as_ref().err().map(|error| error.certainty().as_str()),
        });
        let write = spawn_blocking(move || stdout::write(&line));
        let interrupted = async {
            self.interrupt.cancelled().await;
            sleep(LAST_WRITE).await;
        };
        tokio::select! {
            written = write => written.unwrap_or_else(|error| Err(error.into())),
            () = interrupted => Err(io::ErrorKind::Interrupted.into()),
        }
    }
}

const LAST_WRITE: Duration = Duration::from_secs(1);
