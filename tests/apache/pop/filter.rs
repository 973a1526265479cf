//! Filters by properties, with the real broker.

use std::collections::BTreeSet;

use rocketmq_client::{Message, MessageFilter, ReceiveError};

use crate::{
    pop::basics::{assert_drained, from_start, next, refusal, send},
    support::setup::{client, cluster_for_consumers},
};

#[tokio::test(flavor = "multi_thread")]
async fn only_messages_whose_properties_match_an_expression_are_received() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("by-property", 2).expect("a running broker");
    let client = client(cluster);
    let message = |number: u32| {
        let colour = if number.is_multiple_of(2) { "red" } else { "green" };
        let message = Message::new("by-property", number.to_string()).with_property("colour", colour);
        let message = message.expect("a valid property");
        message.with_property("weight", number.to_string()).expect("a valid property")
    };
    send(&client, (0..20).map(message)).await;
    let filter = MessageFilter::Sql("colour = 'red' AND weight BETWEEN 5 AND 10".into());
    let consumer = from_start(&client, "selective", "by-property").filter(filter);
    let consumer = consumer.build().expect("the settings are valid");
    let mut received = BTreeSet::new();
    for _ in 0..3 {
        let delivery = next(&consumer).await;
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
        received.insert(String::from_utf8_lossy(delivery.body()).into_owned());
    }
    assert_eq!(received, BTreeSet::from(["10", "6", "8"].map(str::to_owned)));
    assert_drained(&client, &consumer, "selective", "by-property").await;
}

#[tokio::test]
async fn expressions_that_the_broker_cannot_read_are_errors() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("unreadable", 1).expect("a running broker");
    let client = client(cluster);
    for expression in ["colour = = 1", "colour = 'red", "(colour = 'red'"] {
        let consumer =
            from_start(&client, "selective", "unreadable").filter(MessageFilter::Sql(expression.into()));
        let error = refusal(&consumer.build().expect("only the broker reads the expression")).await;
        assert!(matches!(error, ReceiveError::Refused(_)), "{expression}: {error}");
        assert!(
            error.to_string().contains("parse the consumer's subscription failed"),
            "{expression}: {error}"
        );
    }
}
