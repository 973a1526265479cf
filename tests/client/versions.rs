//! Brokers of other versions than those that the Apache suite runs.

use crate::network::{Network, ONE_BROKER, SEND, STORED, answer, message};

#[tokio::test(start_paused = true)]
async fn a_send_has_the_fields_without_which_version_5_2_0_fails() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", |request, _| match request.field("k").and(request.field("m")) {
        Some(_) => STORED,
        None => answer(1, "java.lang.NullPointerException"),
    });
    network.producer().build().unwrap().send(message()).await.unwrap();
    assert_eq!(["k", "m"].map(|name| broker.seen(SEND)[0].require(name).ok()), [Some(false); 2]);
}
