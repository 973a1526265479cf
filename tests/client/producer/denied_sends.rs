//! Brokers of one cluster whose access control differs.

use std::time::Duration;

use rocketmq_client::{Duplicates, SendErrorKind, SendOptions};
use rocketmq_transport::{Certainty, Code, test_support::LogSink};

use crate::support::network::{Network, Reply, SEND, STORED, THREE_BROKERS, TWO_BROKERS, answer, message};

const UNKNOWN_USER: &str = "User:alice is not found.";
const ACL_ONE: &str = "org.apache.rocketmq.acl.common.AclException: No acl config for alice";

#[tokio::test(start_paused = true)]
async fn every_kind_of_send_passes_over_a_broker_that_denies_it_and_the_log_names_that_broker() {
    for (code, remark) in [(16, UNKNOWN_USER), (1, UNKNOWN_USER), (1, ACL_ONE)] {
        let (network, log) = (Network::default(), LogSink::install());
        network.name_server(TWO_BROKERS);
        network.always("a:1", STORED);
        network.always("b:1", answer(code, remark));
        let producer = network.producer().duplicates(Duplicates::Forbid).build().unwrap();
        for _ in 0..2 {
            producer.send(message()).await.unwrap();
            producer.submit(message()).await.unwrap().await.unwrap();
            producer.send_batch(&[message(), message()], SendOptions::default()).await.unwrap();
            drop(producer.begin_transaction(message(), SendOptions::default()).await.unwrap());
            // An odd number of sends, so that each kind begins at each broker.
            producer.send(message()).await.unwrap();
        }
        let warnings = Vec::from_iter(log.lines().into_iter().filter(|it| it.level == tracing::Level::WARN));
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        let fields = &warning.fields;
        assert_eq!([&fields["event"], &fields["broker"]], ["broker_denies_sends", "b"]);
        assert!(fields["error"].contains(remark), "{warning:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn credentials_that_all_brokers_deny_fail_at_once_after_one_request_to_each() {
    let network = Network::default();
    network.name_server(THREE_BROKERS);
    let brokers = ["a:1", "b:1", "c:1"].map(|address| network.always(address, answer(16, UNKNOWN_USER)));
    let error = network.producer().build().unwrap().send(message()).await.unwrap_err();
    assert_eq!((error.certainty(), error.elapsed()), (Certainty::Refused, Duration::ZERO), "{error}");
    assert!(error.kind().to_string().contains(UNKNOWN_USER), "{error}");
    assert_eq!(brokers.map(|broker| broker.count(SEND)), [1; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_refusal_remains_the_error_if_the_other_broker_is_dead_or_frozen() {
    for (is_frozen, certainty) in [(false, Certainty::Refused), (true, Certainty::Unknown)] {
        let (network, log) = (Network::default(), LogSink::install());
        network.name_server(TWO_BROKERS);
        network.always("a:1", answer(16, UNKNOWN_USER));
        if is_frozen {
            network.always("b:1", Reply::Silence);
        }
        let producer = network.producer().build().unwrap();
        for _ in 0..2 {
            let error = producer.send(message()).await.unwrap_err();
            assert!(matches!(error.kind(), SendErrorKind::Answer { code: Code(16), .. }), "{error}");
            assert_eq!(error.certainty(), certainty, "{error}");
        }
        let line = log.lines().into_iter().find(|line| line.message.starts_with("send failed")).unwrap();
        assert_eq!([&line.fields["broker"], &line.fields["code_id"]], ["a", "RMQ-C08"]);
    }
}
