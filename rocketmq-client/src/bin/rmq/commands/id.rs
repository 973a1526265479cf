//! `rmq id`.

use std::{process::ExitCode, time::SystemTime};

use clap::Args;
use rocketmq_client::{MessageId, OffsetMessageId};
use rocketmq_transport::text::unquote;

use crate::{error::CommandError, output::stdout};

#[derive(Debug, Args)]
pub(crate) struct IdArgs {
    /// Message ids, as printed by `rmq produce --output json` or in a broker's log
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
}

/// Decodes each message id and prints its contents.
pub(crate) fn run(args: &IdArgs) -> Result<ExitCode, CommandError> {
    let lines =
        args.ids.iter().map(|id| line(unquote(id), SystemTime::now())).collect::<Result<String, _>>()?;
    stdout::print(lines.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn line(id: &str, now: SystemTime) -> Result<String, CommandError> {
    // Try the broker's format first: a client-generated id almost never parses as an offset id.
    if let Ok(OffsetMessageId { store_host, log_offset, .. }) = id.parse() {
        return Ok(format!("{id}: stored by the broker at {store_host}, at {log_offset} in its log\n"));
    }
    let id: MessageId = id.parse().map_err(CommandError::usage)?;
    let created = humantime::format_rfc3339_millis(id.created_at(now));
    Ok(format!("{id}: sent by process {} at {}, at {created}\n", id.process, id.address))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_id_names_its_client_and_time_or_its_broker_and_position() {
        // 2 March 2026.
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_772_409_600);
        for (id, expected) in [
            (
                "0A00000104D2ABCD1234000003E80007",
                "sent by process 1234 at 10.0.0.1, at 2026-03-01T00:00:01.000Z",
            ),
            (
                "0A00000100002A9F0000000000001000",
                "stored by the broker at 10.0.0.1:10911, at 4096 in its log",
            ),
        ] {
            assert_eq!(line(id, now).unwrap(), format!("{id}: {expected}\n"));
        }
        let Err(CommandError::Usage(error)) = line("42", now) else { panic!("it is too short") };
        assert!(error.contains("2 characters"), "{error}");
    }
}
