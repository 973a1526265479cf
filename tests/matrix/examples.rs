//! Explained log lines for each stage.

use rocketmq_tests::log_text::LogText;
use rocketmq_transport::{Stage, test_support::LogSink};

use crate::{
    row::{Fault, Row},
    sends::{BrokerSetup, run},
};

/// The log line of a row, with an explanation.
#[derive(Debug)]
pub(crate) struct Example {
    pub(crate) stage: Stage,
    pub(crate) fault: Fault,
    pub(crate) explanation: &'static str,
}

/// At least one example for each stage.
pub(crate) const EXAMPLES: [Example; 10] = [
    Example {
        stage: Stage::Route,
        fault: Fault::Silent,
        explanation: "The route lookup took the whole 60 s (`route_ms`), because the only name server did not \
                      respond. No broker is named, because no request was sent to one: the message is **not \
                      stored**.",
    },
    Example {
        stage: Stage::Admission,
        fault: Fault::Saturation,
        explanation: "The send failed at once (`elapsed_ms=0`), because the limit for requests in flight to this \
                      broker was reached. The certainty is `Refused`: the message is **not stored**.",
    },
    Example {
        stage: Stage::Connect,
        fault: Fault::Refuses,
        explanation: "The time was spent connecting (`connect_ms`), and the broker's host refused the \
                      connection. Without a connection, there is neither `generation` nor `opaque`: the message is \
                      **not stored**.",
    },
    Example {
        stage: Stage::Signing,
        fault: Fault::Deadline,
        explanation: "There was a connection (`connect_ms` is present), but the signer used up the whole timeout \
                      (`signing_ms`). Nothing was sent, so the cause is not the broker: the message is **not \
                      stored**.",
    },
    Example {
        stage: Stage::BeforeWrite,
        fault: Fault::Silent,
        explanation: "The request had an `opaque` and waited in the queue for 2 s (`before_write_ms`), because the \
                      broker did not read from its socket. Then the connection was closed. No byte of the request \
                      was sent: the message is **not stored**.",
    },
    Example {
        stage: Stage::Writing,
        fault: Fault::Deadline,
        explanation: "Part of the request was sent, and the broker read the rest too slowly (`writing_ms`). The \
                      rest is still written, unless that stalls or holds up other requests for 3 s. The certainty is \
                      `Unknown`: the message **may be stored**.",
    },
    Example {
        stage: Stage::Writing,
        fault: Fault::Lost,
        explanation: "The connection was lost after 200 ms, before the last byte of the frame. A broker acts only on \
                      complete frames: the message is **not stored**.",
    },
    Example {
        stage: Stage::AwaitingResponse,
        fault: Fault::Deadline,
        explanation: "The request was sent at once, and the whole 500 ms was spent waiting for the response \
                      (`awaiting_response_ms`). The broker sent something else 300 ms before the deadline \
                      (`last_heard_ms`), after the request was sent (`received_since_written`): it is alive, but this \
                      request is slow. The message **may be stored**.",
    },
    Example {
        stage: Stage::AwaitingResponse,
        fault: Fault::Silent,
        explanation: "The broker sent nothing for 3,000 ms, so nothing arrived on this connection after the request \
                      was sent. The broker may be frozen or disconnected, and the next request uses a new \
                      connection. The message **may be stored**.",
    },
    Example {
        stage: Stage::AwaitingResponse,
        fault: Fault::Refuses,
        explanation: "The broker responded after 200 ms that it is busy. The certainty is `Refused`: the message is \
                      **not stored**.",
    },
];

/// The log line of `row` as it is printed, without the time.
pub(crate) async fn line(row: &Row) -> String {
    let printed = LogText::default();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).without_time();
    let subscriber = subscriber.with_writer(printed.clone()).finish();
    // With a second dispatcher, tracing asks the one of each thread whether a line is enabled, instead of the
    // first one.
    let _second = LogSink::install();
    let guard = tracing::subscriber::set_default(subscriber);
    let ended = run(row, BrokerSetup::One).await.ended;
    drop(guard);
    assert!(ended.is_some_and(|ended| ended.is_err()), "{}", row.name());
    let printed = printed.text();
    let mut of_sends = printed.lines().filter(|line| line.contains("rocketmq::request: send failed"));
    let line = of_sends.next().unwrap_or_else(|| panic!("{}: {printed}", row.name()));
    assert_eq!(of_sends.next(), None, "{}", row.name());
    // An id differs in each run.
    let id = line.split(' ').find(|field| field.starts_with("message_id="));
    id.map_or_else(
        || line.to_owned(),
        |id| line.replace(id, r#"message_id="0A0000012F1B18B4AAC2000003E80000""#),
    )
    .trim()
    .to_owned()
}
