//! Tests for the service: the handler in isolation, and the whole process against an embedded broker.

#[path = "billing.rs"]
mod billing;

use std::{collections::HashMap, fs, path::Path, process::Stdio, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use rocketmq_client::{Client, EmbeddedBroker, FailureAction, FaultSite, Message, ReceivedMessage};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use self::billing::Billing;

const ORDER: &str = r#"{"id":17,"item":"apple","quantity":2}"#;
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn an_invalid_order_is_given_up_and_an_unknown_item_waits() -> Result<()> {
    let broker = EmbeddedBroker::start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    let producer = client.producer("billing").build()?;
    let billing = Arc::new(Billing::new(HashMap::new(), producer));
    let in_an_hour = FailureAction::RetryAfter(Duration::from_secs(3_600));
    for (body, action) in [("no JSON", FailureAction::DeadLetter), (ORDER, in_an_hour)] {
        let order = ReceivedMessage::builder(Message::new("orders", body)).build();
        assert_eq!(Arc::clone(&billing).handle(order).await.unwrap_err().action(), action);
    }
    assert_eq!(billing.invoices(), 0);
    Ok(())
}

#[tokio::test]
async fn the_service_gets_ready_and_finishes_its_order_after_sigterm() -> Result<()> {
    let broker = EmbeddedBroker::builder().topic("orders", 1).topic("invoices", 1).start().await?;
    let temporary = tempfile::tempdir()?;
    let folder = temporary.path();
    let config = include_str!("service.json").replace("127.0.0.1:9876", broker.namesrv().as_str());
    fs::write(folder.join("service.json"), format!("\u{feff}{config}"))?;
    // In a package of its own, the path is `env!("CARGO_BIN_EXE_service")`.
    let mut command = Command::new(crate::program("service", Path::new("examples/service/main.rs")));
    let service =
        command.arg("service.json").current_dir(folder).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let is_ready = || folder.join("billing.ready").exists();
    until(is_ready).await.context("not ready")?;

    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    let shop = client.producer("shop").timeout(LIMIT).build()?;
    shop.send(Message::new("orders", "no JSON")).await?;
    assert_eq!(broker.wait_for_stored("%DLQ%billing", 1, LIMIT).await?[0].body, "no JSON");

    // The signal arrives while the handler waits for the response to its invoice, which is the second send
    // (code 310).
    broker.set_faults(FaultSite::EveryBroker, ["code=310,skip=1,delay=1000".parse()?])?;
    shop.send(Message::new("orders", ORDER)).await?;
    let invoices = broker.wait_for_stored("invoices", 1, LIMIT).await?;
    let kill = format!("kill -TERM {}", service.id().context("the service has ended")?);
    assert!(Command::new("sh").args(["-c", &kill]).status().await?.success());

    let ended = timeout(LIMIT, service.wait_with_output()).await??;
    let log = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success() && !is_ready(), "{}: {log}", ended.status);
    assert!(log.contains("invalid order: expected"), "{log}");
    assert_eq!(invoices[0].body, r#"{"order":17,"cents":80}"#);
    let queue = broker.stored("orders").remove(0).queue;
    let committed = client.offsets().timeout(LIMIT).committed("billing", [queue]).await.into_complete()?;
    assert_eq!(committed[0].1, Some(2), "both orders are acked");
    Ok(())
}

async fn until(condition: impl Fn() -> bool) -> Result<()> {
    let met = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    Ok(timeout(LIMIT, met).await?)
}
