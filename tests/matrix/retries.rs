//! Tests each row with a send, and checks the producer's next step.

use std::time::Duration;

use rocketmq_client::{Attempt, Duplicates, SendReceipt};
use rocketmq_transport::{
    Stage,
    test_support::{LogLine, LogSink, settle},
};

use crate::{
    check::check_send_line,
    row::{Expect, Failure, Fault, Next, Row, Script, Tested},
    sends::{BrokerSetup, SendOutcome, run},
    table::rows,
};

#[tokio::test(start_paused = true)]
async fn each_send_ends_as_its_row_says_and_logs_one_line() {
    for row in rows().iter().filter(|row| reaches_a_send(row) && possible_with_one_broker(row)) {
        let log = LogSink::install();
        let SendOutcome { ended, producer } = run(row, BrokerSetup::One).await;
        let lines = lines_of_sends(&log);
        match (&row.expect, ended) {
            (Expect::Fails(failure), Some(Err(error))) => {
                assert_eq!(
                    (error.stage(), error.certainty(), error.code_id()),
                    (row.stage, failure.certainty, failure.code),
                    "{}: {error}",
                    row.name()
                );
                assert_eq!(error.elapsed(), Duration::from_millis(failure.ms), "{}", row.name());
                let [line] = &lines[..] else { panic!("{}: {lines:?}", row.name()) };
                check_send_line(row, failure, &error, line);
            }
            (Expect::Abandoned { .. }, None) => assert_eq!(lines.len(), 0, "{}", row.name()),
            (expect, ended) => panic!("{}: {expect:?}, not {ended:?}", row.name()),
        }
        producer.shutdown(Duration::ZERO).await;
        settle().await;
        assert!(producer.usage().is_idle(), "{}: {:?}", row.name(), producer.usage());
    }
}

#[tokio::test(start_paused = true)]
async fn the_producers_next_step_is_that_of_the_row() {
    for row in rows().iter().filter(|row| reaches_a_send(row)) {
        let Some(failure) = row.failure().filter(|_| makes_an_attempt(row)) else { continue };
        check_next(row, failure).await;
    }
}

/// Checks the step after the first attempt of a send, with a second broker.
pub(crate) async fn check_next(row: &Row, failure: &Failure) {
    for duplicates in [Duplicates::Allow, Duplicates::Forbid] {
        let ended = run(row, BrokerSetup::Two(duplicates)).await.ended.expect("a send that was not dropped");
        let attempts = match &ended {
            Ok(receipt) => SendReceipt::attempts(receipt),
            Err(error) => error.attempts(),
        };
        let name = format!("{}, {duplicates:?}: {attempts:?}", row.name());
        check_first(row, failure, &attempts[0], &name);
        let another = match (failure.next, duplicates) {
            (Next::Another | Next::AgainThenAnother, _) | (Next::AnotherIfAllowed, Duplicates::Allow) => true,
            (Next::AnotherIfAllowed, Duplicates::Forbid) | (Next::Stop(_) | Next::LookUpAgain, _) => false,
            (Next::Never(reason), _) => panic!("{name}: {reason}"),
        };
        let tried: Vec<_> = attempts.iter().map(Attempt::broker).collect();
        let expected = match failure.next {
            Next::AgainThenAnother => &["broker-a", "broker-a", "broker-b"][..],
            _ if another => &["broker-a", "broker-b"],
            _ => &["broker-a"],
        };
        assert_eq!(tried, expected, "{name}");
        assert_eq!(ended.is_ok(), another && !fails_everywhere(row), "{name}");
        if let Ok(receipt) = &ended {
            assert_eq!(receipt.stage_clock().paused(), None, "a pause before the next broker: {name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_before_the_last_byte_was_sent_takes_no_waiting_time() {
    let rows = rows();
    let busy = |row: &&Row| (row.stage, row.fault) == (Stage::Writing, Fault::Refuses);
    let row = rows.iter().find(busy).expect("a row");
    let error = run(row, BrokerSetup::One).await.ended.expect("a send that was not dropped").unwrap_err();
    assert_eq!((error.stage(), error.stage_clock().spent(Stage::AwaitingResponse)), (Stage::Writing, None));
}

fn check_first(row: &Row, failure: &Failure, first: &Attempt, name: &str) {
    let code = first.error().map(rocketmq_client::SendErrorKind::code_id);
    assert_eq!(
        (first.stage(), first.certainty(), code),
        (row.stage, Some(failure.certainty), Some(failure.code)),
        "{name}"
    );
}

/// The log lines of failed sends, without those that only prepare a row.
pub(crate) fn lines_of_sends(log: &LogSink) -> Vec<LogLine> {
    let of_sends =
        |line: &LogLine| line.target == "rocketmq::request" && line.message.starts_with("send failed");
    let bytes_of_preparation = "other".len().to_string();
    log.lines()
        .into_iter()
        .filter(|line| of_sends(line) && line.fields["bytes"] != bytes_of_preparation)
        .collect()
}

/// Whether a send can end like this.
pub(crate) fn reaches_a_send(row: &Row) -> bool {
    match &row.expect {
        Expect::Fails(failure) => !matches!(failure.next, Next::Never(_)),
        Expect::Abandoned { .. } => row.stage != Stage::Admission,
        Expect::Continues(_) | Expect::Impossible(_) => false,
    }
}

/// Whether a send with one broker and one attempt can end like this. It has no start-by time, and it waits
/// for the end of a backoff.
pub(crate) fn possible_with_one_broker(row: &Row) -> bool {
    row.fault != Fault::StartBy && (row.stage, row.fault) != (Stage::Connect, Fault::Lost)
}

fn makes_an_attempt(row: &Row) -> bool {
    row.stage != Stage::Route && row.tested != Tested::Send(Script::LargeBody)
}

/// Whether the attempt at the second broker fails too. Both attempts have the same signer.
fn fails_everywhere(row: &Row) -> bool {
    (row.stage, row.fault) == (Stage::Signing, Fault::Refuses)
}
