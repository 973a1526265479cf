//! What Apache's proxy reports in its own way, or does not do.

use rocketmq_client::{RequestError, SendOptions};
use rocketmq_transport::Certainty;
use tokio::time::timeout;

use crate::network::{MS, Network, ONE_BROKER, Reply, SEND, STORED, answer, message};

#[tokio::test(start_paused = true)]
async fn a_refusal_by_the_access_control_of_a_proxy_is_final() {
    for remark in [
        "User:shop has no permission to access Topic:orders from 10.0.0.1, no matched policies.",
        "check signature failed.",
        "User:shop is not found.",
        "User:shop is disabled.",
        "username cannot be null.",
    ] {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        let proxy = network.always("a:1", answer(1, remark));
        let error = network.producer().build().unwrap().send(message()).await.unwrap_err();
        assert_eq!((error.certainty(), proxy.count(SEND)), (Certainty::Refused, 1), "{error}");
        for refuses_routes in [false, true] {
            if refuses_routes {
                network.always("ns:1", answer(1, remark));
            }
            let consumer = network.client().pull_consumer("billing", "orders").build().unwrap();
            let error = timeout(100 * MS, consumer.receive()).await.expect(remark).unwrap_err();
            assert!(error.is_permanent() && error.to_string().contains(remark), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_goes_only_through_a_proxy_that_knows_replies() {
    for (status, code_id, sends) in [(3, "RMQ-C24", 0), (15, RequestError::CODE_IDS[0], 1)] {
        let network = Network::default();
        network.always("ns:1", Reply::ProxyRoute(ONE_BROKER));
        let proxy = network.peer(
            "a:1",
            move |request, _| if request.code().0 == SEND { STORED } else { answer(status, "") },
        );
        let error =
            network.producer().build().unwrap().request(message(), SendOptions::default()).await.unwrap_err();
        assert_eq!((error.code_id(), proxy.count(SEND)), (code_id, sends), "{error}");
    }
}
