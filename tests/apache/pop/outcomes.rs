//! The outcomes of a POP consumer's messages, with the real broker.

use std::convert::identity;

use rocketmq_client::PopConsumerBuilder;
use rocketmq_tests::apache::Cluster;

use crate::{
    pop::scenarios::{self, Topic},
    support::setup::cluster_for_consumers,
};

pub(crate) fn topic_at<'a>(cluster: &'a Cluster, name: &'a str) -> Topic<'a> {
    let create = |name: &str, queues| cluster.create_topic(name, queues).expect("a running broker");
    Topic::new(name, cluster.namesrv().to_string(), cluster.brokers()[0].into(), Box::new(create))
}

fn topic(name: &str) -> Topic<'_> {
    topic_at(cluster_for_consumers(), name)
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_a_shutdown_returns_keep_their_attempts() {
    scenarios::shutdown_with_a_buffer(topic("pop-returned")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_message_that_a_shutdown_returns_is_no_dead_letter() {
    scenarios::ordered_shutdown_with_a_buffer(topic("pop-returned-in-order")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_buffer_of_a_crashed_consumer_makes_no_dead_letters() {
    scenarios::crash_with_a_buffer(topic("pop-crashed")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_and_a_panic_in_the_last_attempt_make_dead_letters() {
    scenarios::failing_handler(topic("pop-failed")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_message_becomes_a_dead_letter() {
    scenarios::plain_body_flagged_as_compressed(topic("pop-unreadable"), identity).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_message_does_not_block_its_ordered_queue() {
    scenarios::plain_body_flagged_as_compressed(
        topic("pop-unreadable-in-order"),
        PopConsumerBuilder::ordered,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_with_a_latin1_property_is_delivered() {
    scenarios::latin1_property(topic("pop-latin1")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_ends_during_a_long_poll_and_hides_no_message() {
    scenarios::end_of_a_process_during_a_long_poll(topic("pop-ended")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_was_added_while_the_group_was_stopped_is_read_from_its_start() {
    scenarios::growing_topic(topic("pop-grown"), identity).await;
}
