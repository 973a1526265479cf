//! A master that still runs while the name server does not list it, as after a restart of the name server.

use rocketmq_client::SendErrorKind;
use serde_json::json;
use tokio::time::sleep;

use super::{
    Servers, acting, assert_absent, brokers_of_keys, keyed, only_replica, route, route_with, started,
};
use crate::support::{
    network::{MS, Reply, SEND, STORED, answer, message},
    values::SECOND,
};

#[tokio::test(start_paused = true)]
async fn its_keys_continue_there_for_two_minutes_and_other_messages_go_elsewhere() {
    for partial in [route("ac"), only_replica(), acting("b:2")] {
        let (producer, servers) = started(|it| it).await;
        servers.list(partial).await;
        for _ in 0..4 {
            assert_eq!(brokers_of_keys(&producer).await, "abcabc");
            assert_eq!(producer.submit(keyed(1)).await.unwrap().await.unwrap().broker(), "b");
            for _ in 0..3 {
                assert_ne!(producer.send(message()).await.unwrap().broker(), "b");
            }
            sleep(25 * SECOND).await;
        }
        sleep(25 * SECOND).await;
        assert_eq!(brokers_of_keys(&producer).await, "a-ca-c");
        assert_eq!(servers.brokers[1].connections().0, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn its_address_is_not_dialled_again_and_a_send_waits_for_the_listing() {
    let servers = Servers::new(route("abc"));
    let replies = [STORED, answer(2, "busy"), STORED, answer(14, "shutting down"), Reply::Cut, STORED];
    let broker = servers.network.peer("b:1", move |_, number| replies[number.min(5)]);
    let producer = servers.network.producer().timeout(60 * SECOND).build().unwrap();
    producer.send(keyed(1)).await.unwrap();
    servers.list(route("ac")).await;
    // The timeout counts from the end of the connection.
    sleep(70 * SECOND).await;
    assert_eq!(producer.send(keyed(1)).await.unwrap().attempts().len(), 2);
    let restart = async {
        sleep(50 * SECOND).await;
        assert_eq!((broker.count(SEND), broker.connections().0), (5, 1));
        servers.route.set(route("abc"));
    };
    assert_eq!(tokio::join!(producer.send(keyed(1)), restart).0.unwrap().broker(), "b");
}

#[tokio::test(start_paused = true)]
async fn a_send_that_it_may_have_stored_does_not_claim_that_nothing_was_sent() {
    let servers = Servers::new(route("abc"));
    servers.network.peer("b:1", |_, number| if number == 0 { STORED } else { Reply::Cut });
    let producer = servers.network.producer().build().unwrap();
    producer.send(keyed(1)).await.unwrap();
    servers.list(route("ac")).await;
    let error = producer.send(keyed(1)).await.unwrap_err();
    assert!(error.code_id() != "RMQ-C27" && error.attempts().len() == 1, "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_address_that_the_route_lists_for_another_node_is_not_its_own() {
    let demoted = route_with("abc", |it| it["brokerDatas"][1]["brokerAddrs"] = json!({"1": "b:1"}));
    // The brokers behind a proxy share its address.
    let shared = route_with("ac", |it| it["brokerDatas"][0]["brokerAddrs"] = json!({"0": "b:1"}));
    for later in [demoted, shared] {
        let (producer, servers) = started(|it| it).await;
        servers.list(later).await;
        assert_eq!(brokers_of_keys(&producer).await, "a-ca-c");
    }
}

#[tokio::test(start_paused = true)]
async fn a_master_that_was_dropped_for_its_silence_is_absent_although_it_accepts_connections() {
    let (producer, servers) = started(|it| it).await;
    servers.brokers[1].freeze();
    sleep(120 * SECOND).await;
    servers.route.set(route("ac"));
    // This send opens a connection, and its timeout causes a lookup.
    producer.send(keyed(1)).await.unwrap_err();
    sleep(100 * MS).await;
    assert_absent(&producer.send(keyed(1)).await.unwrap_err());
}

#[tokio::test(start_paused = true)]
async fn submit_refuses_its_keys_once_it_has_long_lacked_durability() {
    let servers = Servers::new(route("abc"));
    servers.network.peer("b:1", |_, number| if number == 0 { STORED } else { Reply::Stored(MS, 11) });
    let producer = servers.network.producer().build().unwrap();
    producer.send(keyed(1)).await.unwrap();
    servers.list(route("ac")).await;
    for _ in 0..10 {
        producer.send(keyed(1)).await.unwrap_err();
    }
    sleep(200 * MS).await;
    let _waiting = producer.submit(keyed(1)).await.unwrap();
    let error = producer.submit(keyed(4)).await.unwrap_err();
    assert!(matches!(error.kind(), SendErrorKind::AwaitingDurability { .. }), "{error}");
    assert_eq!(producer.submit(keyed(0)).await.unwrap().await.unwrap().broker(), "a");
}
