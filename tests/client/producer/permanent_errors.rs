//! Which failed sends are worth a retry, and which are the fault of their message.

use rocketmq_client::{Message, SendError, SendOptions};
use tokio::time::sleep;

use crate::support::{
    network::{Network, ONE_BROKER, Reply, STORED, answer, message},
    values::SECOND,
};

const TOO_LARGE: &str = "the message is illegal, maybe msg body or properties length not matched. msg body \
                         length limit 4B, msg properties length limit 32KB.";

const RETRY: (bool, bool) = (false, false);
const ALERT: (bool, bool) = (true, false);
const SET_ASIDE: (bool, bool) = (true, true);

fn advice(error: &SendError) -> (bool, bool) {
    (error.is_permanent(), error.is_caused_by_message())
}

#[tokio::test(start_paused = true)]
async fn only_a_refusal_of_the_content_is_the_fault_of_the_message() {
    for (reply, expected) in [
        (answer(13, TOO_LARGE), SET_ASIDE),
        (answer(13, "timer message illegal, the delay time should not be bigger"), SET_ASIDE),
        (answer(13, "message topic length too long 200"), ALERT),
        (answer(13, "TopicMessageType validate failed, the expected type is DELAY"), ALERT),
        (answer(16, "check signature failed"), ALERT),
        (answer(1, "AclException: Check signature failed for accessKey=shop"), ALERT),
        (answer(1, "accurate timer message is not enabled"), ALERT),
        (answer(2, "busy"), RETRY),
        (answer(14, "the disk is full"), RETRY),
        (answer(16, "the broker[a] sending message is forbidden"), RETRY),
        (Reply::Stored(SECOND, 11), RETRY),
        (Reply::Silence, RETRY),
        (Reply::Cut, RETRY),
    ] {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        network.always("a:1", reply);
        let producer = || network.producer().build().unwrap();
        let sent = producer().send(message()).await.unwrap_err();
        let submitted = producer().submit(message()).await.unwrap().await.unwrap_err();
        assert_eq!([advice(&sent), advice(&submitted)], [expected; 2], "{sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_message_is_at_fault_for_its_topic_its_batch_or_a_shutdown() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.always("a:1", answer(13, TOO_LARGE));
    let (producer, empty) = (network.producer().build().unwrap(), Message::new("orders", ""));
    assert_eq!(advice(&producer.send(empty.clone()).await.unwrap_err()), SET_ASIDE);
    assert_eq!(advice(&producer.send(Message::new("or ders", "x")).await.unwrap_err()), ALERT);
    for batch in [[message(), message()], [message(), empty]] {
        assert_eq!(advice(&producer.send_batch(&batch, SendOptions::default()).await.unwrap_err()), ALERT);
    }
    producer.shutdown(SECOND).await;
    assert_eq!(advice(&producer.send(message()).await.unwrap_err()), ALERT);
}

#[tokio::test(start_paused = true)]
async fn a_missing_topic_is_permanent_unless_it_has_left_with_its_only_broker() {
    let network = Network::default();
    let (_, route) = network.changing_name_server(Reply::Body(SECOND, ONE_BROKER));
    let broker = network.always("a:1", STORED);
    let producer = network.producer().build().unwrap();
    producer.send(message()).await.unwrap();
    route.set(answer(17, "No topic route info in name server"));
    network.remove("a:1");
    broker.cut();
    for _ in 0..4 {
        let error = producer.send(message()).await.unwrap_err();
        assert_eq!(advice(&error), RETRY, "{error}");
        sleep(40 * SECOND).await;
    }
    assert_eq!(advice(&producer.send(Message::new("unknown", "x")).await.unwrap_err()), ALERT);
}
