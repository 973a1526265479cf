//! The function `publish` of the guide to order, and that of version 0.3.0, which applications have copied.

use std::{collections::HashSet, sync::Arc};

use rocketmq_client::{EmbeddedBroker, Message, Producer, SendError};
use rocketmq_transport::{AclSigner, test_support::steady_clock};

use super::{Servers, keyed, route};
use crate::{
    producer::ordered_sends::batches_of,
    support::{
        network::{Reply, SEND},
        values::SECOND,
    },
};

/// Removes the events that it has stored or dropped. Fails only if calling it again would not help.
async fn publish(producer: &Producer, events: &mut Vec<Message>) -> Result<(), SendError> {
    let outcomes = producer.send_in_order(events).await;
    let mut permanent = None;
    for (event, outcome) in std::mem::take(events).into_iter().zip(outcomes) {
        match outcome {
            Ok(_) => {}
            Err(error) if error.is_caused_by_message() => eprintln!("dropping an event: {error}"),
            Err(error) => {
                events.push(event);
                permanent = permanent.or(error.is_permanent().then_some(error));
            }
        }
    }
    permanent.map_or(Ok(()), Err)
}

/// The same function, as the guide of 0.3.0 had it.
async fn old_publish(producer: &Producer, events: &mut Vec<Message>) -> Result<(), SendError> {
    let mut refused = HashSet::new();
    let mut sends = Vec::new();
    for (index, event) in events.iter().enumerate() {
        let key = (event.topic(), event.sharding_key());
        if refused.contains(&key) {
            continue; // It would overtake the refused event.
        }
        let send = producer.submit(event.clone()).await;
        if send.is_err() {
            refused.insert(key);
        }
        sends.push((index, send));
    }
    let mut is_done = vec![false; events.len()];
    let mut result = Ok(());
    for (index, send) in sends {
        match async { send?.await }.await {
            Ok(_) => is_done[index] = true,
            Err(error) if error.is_caused_by_message() => {
                eprintln!("dropping an event that can never be sent: {error}");
                is_done[index] = true;
            }
            Err(error) if error.is_permanent() => result = Err(error),
            Err(_) => {} // The client has logged it.
        }
    }
    // No event is in flight now, and those that have failed come first in the next call.
    for event in events.iter() {
        producer.resume_key(event.topic(), event.sharding_key().unwrap_or_default());
    }
    let mut is_done = is_done.into_iter();
    events.retain(|_| is_done.next() == Some(false));
    result
}

fn event(key: &str, body: impl Into<Vec<u8>>) -> Message {
    Message::new("orders", body.into()).with_sharding_key(key).expect("a valid key")
}

#[test]
fn the_guide_has_this_function() {
    let source = include_str!("guide.rs");
    let function = source.split("\n\n").find(|item| item.starts_with("/// Removes")).unwrap();
    assert!(function.ends_with("\n}") && include_str!("../../../../docs/guide/order.md").contains(function));
}

#[tokio::test(start_paused = true)]
async fn a_key_keeps_its_order_if_its_broker_returns_in_the_middle_of_the_list() {
    let servers = Servers::new(route("abc"));
    // The list lasts longer than the interval between lookups.
    let slow = servers.network.always("a:1", Reply::Stored(SECOND, 0));
    let producer = servers.network.producer().auto_batch(batches_of(1)).build().unwrap();
    producer.send(keyed(2)).await.unwrap();
    servers.change(route("ac")).await;
    producer.send(keyed(1)).await.unwrap_err();

    let mut events = vec![event("1", "ordered")];
    events.extend(vec![keyed(0); 40]);
    events.extend([event("1", "paid"), event("4", "another key")]);
    let returns = async {
        tokio::time::sleep(4 * SECOND).await;
        servers.route.set(route("abc"));
    };
    tokio::join!(old_publish(&producer, &mut events), returns).0.unwrap();
    assert_eq!((slow.count(SEND), events.len()), (40, 2));
    old_publish(&producer, &mut events).await.unwrap();
    let bodies = Vec::from_iter(servers.brokers[1].seen(SEND).iter().map(|send| send.body_bytes()));
    assert_eq!(bodies, ["another key", "ordered", "paid"]);
    assert!(events.is_empty() && producer.paused_keys().is_empty());
}

#[tokio::test]
async fn a_wrong_secret_drops_nothing_and_a_message_that_is_too_large_drops_only_itself() {
    steady_clock();
    let builder = EmbeddedBroker::builder().topic("orders", 1).credentials("shop", "secret");
    let broker = builder.max_message_bytes(1_000).start().await.unwrap();
    let producer = |secret| {
        let builder = Producer::builder("shop").namesrv(broker.namesrv().as_str());
        builder
            .signer(Arc::new(AclSigner::new("shop", secret).unwrap()))
            .max_message_size(4_000)
            .build()
            .unwrap()
    };
    // The broker refuses the first large event, and `submit` the second.
    let bodies =
        ["ordered".to_owned(), "x".repeat(2_000), "paid".into(), "x".repeat(5_000), "shipped".into()];
    let mut events = Vec::from_iter(bodies.map(|body| event("1", body)));

    let mut valid = vec![event("1", "ordered"), event("1", "paid"), event("2", "ordered")];
    for _ in 0..2 {
        assert!(old_publish(&producer("wrong"), &mut valid).await.unwrap_err().is_permanent());
        assert_eq!(valid.len(), 3);
    }
    assert!(publish(&producer("wrong"), &mut valid).await.unwrap_err().is_permanent());
    assert_eq!(valid.len(), 3);

    let producer = producer("secret");
    for _ in 0..3 {
        old_publish(&producer, &mut events).await.unwrap();
    }
    let stored = Vec::from_iter(broker.stored("orders").iter().map(|stored| stored.body.clone()));
    assert_eq!(stored, ["ordered", "paid", "shipped"]);
    assert!(events.is_empty());

    let bodies = ["returned".to_owned(), "x".repeat(2_000), "x".repeat(5_000), "refunded".into()];
    events.extend(bodies.map(|body| event("1", body)));
    for _ in 0..3 {
        publish(&producer, &mut events).await.unwrap();
    }
    let stored = Vec::from_iter(broker.stored("orders").iter().map(|stored| stored.body.clone()));
    assert_eq!(stored[3..], ["returned", "refunded"]);
}
