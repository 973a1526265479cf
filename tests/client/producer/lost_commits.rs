//! Commits whose response is lost. If the broker has applied one, no check ever confirms it.

use std::time::Duration;

use rocketmq_client::{Message, Producer, SendOptions, TransactionError, TransactionState};
use rocketmq_transport::Certainty;
use tokio::time::{Instant, sleep};

use crate::support::{
    network::{MS, Network, ONE_BROKER, Reply, STORED, Scripted, answer, message},
    sweep,
    values::{HOUR, SECOND},
};

const END_TRANSACTION: i32 = 37;

/// A broker that gives `reply` to the first commit, and confirms the others.
fn network_with(reply: Reply) -> (Network, Scripted) {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", move |request, number| match (request.code().0, number) {
        (END_TRANSACTION, 0) => reply,
        _ => STORED,
    });
    (network, broker)
}

fn with_checker(network: &Network) -> Producer {
    let producer = network.producer().transaction_checker(async |_| TransactionState::Unknown);
    producer.build().expect("valid settings")
}

async fn commit(producer: &Producer, message: Message) -> Result<(), TransactionError> {
    producer.begin_transaction(message, SendOptions::default()).await.expect("a broker").commit().await
}

/// Shuts `producer` down, and returns how many seconds that took. One commit must stay unconfirmed.
async fn seconds_of_shutdown(producer: &Producer) -> u64 {
    let began = Instant::now();
    assert_eq!(producer.shutdown(HOUR).await.unconfirmed_commits, 1);
    began.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn without_a_checker_a_commit_fails_as_soon_as_its_connection_is_lost() {
    let (network, broker) = network_with(Reply::Cut);
    let (producer, began) = (network.producer().build().unwrap(), Instant::now());
    let error = commit(&producer, message()).await.unwrap_err();
    assert_eq!((error.certainty(), error.code_id()), (Certainty::Unknown, "RMQ-C21"));
    commit(&producer, message()).await.unwrap();
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
    assert!((90..=91).contains(&seconds_of_shutdown(&producer).await));
    assert_eq!(broker.count(END_TRANSACTION), 2, "no commit is repeated");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_lost_response_only_until_a_check_would_have_come() {
    let immune = || message().with_check_immunity(200 * SECOND);
    for (reply, message, pause, expected) in [
        (Reply::Cut, message(), 80, 10..=11),
        (Reply::Cut, message(), 100, 0..=0),
        (Reply::Silence, message(), 130, 0..=0),
        (Reply::Cut, immune(), 100, 189..=191),
        // The broker has not applied a commit that it refuses, so its check is still to come.
        (answer(16, "no permission"), message(), 100, 799..=800),
    ] {
        let (network, _) = network_with(reply);
        let producer = with_checker(&network);
        commit(&producer, message).await.unwrap();
        sleep(pause * SECOND).await;
        let seconds = seconds_of_shutdown(&producer).await;
        assert!(expected.contains(&seconds), "{seconds} s after {reply:?} and {pause} s");
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_in_which_the_broker_is_down_or_frozen_does_not_count() {
    for is_frozen in sweep::cases([false, true]) {
        let (network, broker) = network_with(Reply::Cut);
        let producer = with_checker(&network);
        commit(&producer, message()).await.unwrap();
        if is_frozen {
            broker.freeze();
        } else {
            network.remove("a:1");
            broker.cut();
        }
        sleep(300 * SECOND).await;
        broker.thaw();
        network.always("a:1", STORED);
        let seconds = seconds_of_shutdown(&producer).await;
        assert!((60..=190).contains(&seconds), "{seconds} s, frozen: {is_frozen}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_disconnect_does_not_renew_the_wait() {
    let (network, broker) = network_with(Reply::Cut);
    let producer = with_checker(&network);
    commit(&producer, message()).await.unwrap();
    sleep(100 * SECOND).await;
    broker.cut();
    sleep(500 * MS).await;
    assert_eq!(seconds_of_shutdown(&producer).await, 0);
}

/// The proxy drops a commit until the broker has checked its transaction, so that check is still to come.
#[tokio::test(start_paused = true)]
async fn behind_the_proxy_a_lost_commit_still_waits_for_its_check() {
    let (network, _) = network_with(Reply::Cut);
    network.always("ns:1", Reply::ProxyRoute(ONE_BROKER));
    let (producer, began) = (network.producer().build().unwrap(), Instant::now());
    commit(&producer, message()).await.unwrap_err();
    assert_eq!(began.elapsed(), Duration::from_secs(90));
    assert_eq!(seconds_of_shutdown(&producer).await, 810);
}
