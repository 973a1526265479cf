//! Cuts a stream after each number of bytes, in both directions and in several ways. The certainty of each
//! call must agree with the frames that the peer has decoded.
//!
//! `encrypted` does the same with the bytes of TLS. The streams are in memory, except in `sockets`, which
//! does the same with TCP. Its long run writes its counts to `target/tmp/cuts.md`:
//!
//! ```text
//! CUTS=100000 cargo test -p rocketmq-transport --features test-support,tls --test cuts sockets -- --include-ignored
//! ```

mod encrypted;
mod exchange;
mod sockets;
mod stream;

use rocketmq_transport::{HeaderEncoding, Stage, WriteReport};

use self::{
    exchange::{ExchangeSettings, PeerResponse, exchange, totals},
    stream::{Cut, ReportedBytes, Slices},
};

const EXACT: ExchangeSettings = ExchangeSettings {
    encoding: HeaderEncoding::Json,
    write_report: WriteReport::Exact,
    reports: ReportedBytes::Exactly,
    slices: Slices::All,
    bodies: [1, 40, 90],
};

/// A stream that buffers and reports it.
const BUFFERING: ExchangeSettings =
    ExchangeSettings { write_report: WriteReport::Offered, reports: ReportedBytes::Fewer, ..EXACT };

async fn cut_after_each_byte_of_the_requests(encoding: HeaderEncoding) {
    let settings = ExchangeSettings { encoding, ..EXACT };
    let (requests, _) = totals(settings).await;
    for cut in Cut::NOTICED_BY_READS {
        for accepted in 0..=requests {
            exchange(settings, accepted, PeerResponse::Decoded, cut).await.check_exactly();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn not_sent_is_true_for_a_cut_after_any_byte_of_the_requests() {
    cut_after_each_byte_of_the_requests(HeaderEncoding::Json).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn not_sent_is_true_for_a_cut_after_any_byte_of_binary_requests() {
    cut_after_each_byte_of_the_requests(HeaderEncoding::Binary).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn not_sent_is_true_for_a_peer_that_does_not_respond() {
    let (requests, _) = totals(EXACT).await;
    for cut in Cut::NOTICED_BY_READS {
        for accepted in 0..=requests {
            let ended = exchange(EXACT, accepted, PeerResponse::Bytes(0), cut).await;
            ended.check_exactly();
            assert!(ended.calls.iter().all(Result::is_err));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_after_any_byte_loses_no_response() {
    let (requests, _) = totals(EXACT).await;
    for accepted in 0..requests {
        exchange(EXACT, accepted, PeerResponse::Decoded, Cut::WritesReset).await.check_exactly();
        exchange(BUFFERING, accepted, PeerResponse::Decoded, Cut::WritesReset).await.check();
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_after_any_byte_of_the_responses_fails_no_call_whose_response_is_complete() {
    let (_, responses) = totals(EXACT).await;
    for cut in Cut::NOTICED_BY_READS {
        for delivered in 0..=responses {
            let ended = exchange(EXACT, usize::MAX, PeerResponse::Bytes(delivered), cut).await;
            ended.check();
            assert_eq!(ended.decoded, [true; 3]);
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn bytes_offered_to_a_buffering_stream_do_not_count_as_not_sent() {
    let (requests, _) = totals(BUFFERING).await;
    for cut in Cut::NOTICED_BY_READS {
        for reported in 0..=requests {
            let ended = exchange(BUFFERING, reported, PeerResponse::Bytes(0), cut).await;
            ended.check();
            assert_eq!(ended.decoded, [true; 3], "all of it sent, whatever was reported");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn bytes_not_offered_to_a_buffering_stream_are_not_sent() {
    for (slices, second) in [(Slices::All, Stage::Writing), (Slices::First, Stage::BeforeWrite)] {
        let settings = ExchangeSettings { slices, bodies: [10 << 10; 3], ..BUFFERING };
        for cut in [Cut::Closed, Cut::Reset, Cut::WritesReset] {
            let ended = exchange(settings, 0, PeerResponse::Bytes(0), cut).await;
            ended.check();
            // The third frame is not in the first offer of 16 KiB, and the first slice has only the first
            // header.
            assert_eq!(ended.stages(), [Stage::Writing, second, Stage::BeforeWrite]);
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn not_sent_is_true_for_cuts_of_large_frames() {
    for (settings, slices) in [(EXACT, Slices::All), (EXACT, Slices::First), (BUFFERING, Slices::All)] {
        let settings = ExchangeSettings { slices, bodies: [5 << 10, 20 << 10, 300 << 10], ..settings };
        let (requests, _) = totals(settings).await;
        for cut in Cut::NOTICED_BY_READS {
            for accepted in (0..requests).step_by(32_767).chain(requests - 2..=requests) {
                let ended = exchange(settings, accepted, PeerResponse::Decoded, cut).await;
                match settings.reports {
                    ReportedBytes::Exactly => ended.check_exactly(),
                    ReportedBytes::Fewer => ended.check(),
                }
            }
        }
    }
}

/// Checks that the other tests can fail.
#[tokio::test(start_paused = true)]
async fn a_buffering_stream_that_claims_an_exact_write_count_is_detected() {
    let settings = ExchangeSettings { write_report: WriteReport::Exact, ..BUFFERING };
    let ended = exchange(settings, 0, PeerResponse::Bytes(0), Cut::Closed).await;
    assert_eq!(ended.wrongly_not_sent(), [0, 1, 2]);
}
