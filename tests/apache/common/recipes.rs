//! The recipes of the guide, each with a failure and a check of its data. `tests/fixtures/recipes` has their
//! code, as the guide prints it.

use std::time::Duration;

use rocketmq_client::{Client, Producer};
use tokio::time::{Instant, sleep};

use crate::support::setup::{BUDGET, RESTART, cluster_for_consumers, started};

/// A client and a producer, with a new `topic`. The namespace keeps the names of a recipe apart from those of
/// other tests.
async fn set_up(namespace: &str, topic: &str) -> (Client, Producer) {
    let cluster = cluster_for_consumers();
    cluster.create_topic(&format!("{namespace}%{topic}"), 1).expect("a running broker");
    let client = Client::builder().namesrv(&cluster.namesrv().to_string()).namespace(namespace);
    let client = client.build().expect("the settings are valid");
    let producer = started(client.producer("recipes").timeout(BUDGET)).await;
    (client, producer)
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < RESTART, "{what}");
        sleep(Duration::from_millis(50)).await;
    }
}

mod create_topic {
    include!("../../fixtures/recipes/create_topic.rs");

    use rocketmq_client::{EmbeddedBroker, FaultSite};

    use super::{BUDGET, Client};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_topic_gets_its_queues_at_the_brokers_that_run() {
        let cluster = EmbeddedBroker::builder().brokers(2).start().await.unwrap();
        let client = Client::builder().namesrv(cluster.namesrv().as_str()).build().unwrap();
        cluster.stop(FaultSite::Broker(0)).await.unwrap();
        create_orders(&client.admin().timeout(BUDGET)).await.unwrap();
        cluster.restart(FaultSite::Broker(0)).await.unwrap();
        let queues = client.offsets().timeout(BUDGET).queues("orders").await.unwrap();
        assert_eq!(Vec::from_iter(queues.iter().map(|queue| queue.broker())), ["broker-1"; 8]);
    }
}

mod sql_filter {
    include!("../../fixtures/recipes/sql_filter.rs");

    use super::{BUDGET, Duration, set_up};
    use crate::group::settings::next;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_heavy_parcel_arrives_however_its_weight_is_written() {
        let (client, producer) = set_up("sql-recipe", "parcels").await;
        let member = freight(&client).unwrap();
        member.start().await.unwrap();
        producer.send(parcel("us", "99").unwrap()).await.unwrap();
        for kilos in ["30", "30.5", "4", "240.0", "heavy", "240"] {
            producer.send(parcel("eu", kilos).unwrap()).await.unwrap();
        }
        for expected in ["30.5", "240.0", "240", "240"] {
            let delivery = next(&member).await;
            assert_eq!(delivery.property("kilos"), Some(expected));
            if expected == "240" && delivery.attempt() == 1 {
                delivery.retry_after(Duration::from_secs(1)).await.unwrap();
            } else {
                delivery.ack();
            }
        }
        client.shutdown(BUDGET).await;
    }
}

mod rate_limit {
    include!("../../fixtures/recipes/rate_limit.rs");

    use rocketmq_client::{Message, SendOptions};

    use super::{BUDGET, Duration, Instant, set_up};
    use crate::group::settings::next;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_mail_is_sent_once_and_retries_count_against_the_limit() {
        let (client, producer) = set_up("rate-recipe", "mails").await;
        let member = mailer(&client).unwrap();
        member.start().await.unwrap();
        let mails = Vec::from_iter((0..100).map(|number| Message::new("mails", vec![number])));
        producer.send_batch(&mails, SendOptions::default()).await.unwrap();
        let (began, mut sent) = (Instant::now(), Vec::new());
        while sent.len() < mails.len() {
            let mail = next(&member).await;
            if mail.attempt() == 1 {
                mail.retry_after(Duration::from_secs(1)).await.unwrap();
            } else {
                sent.push(mail.body()[0]);
                mail.ack();
            }
        }
        sent.sort_unstable();
        assert_eq!(sent, Vec::from_iter(0..100));
        assert!(began.elapsed() > Duration::from_millis(3_900), "200 deliveries in {:?}", began.elapsed());
        client.shutdown(BUDGET).await;
    }
}

mod price_import {
    include!("../../fixtures/recipes/price_import.rs");

    use std::collections::{BTreeMap, BTreeSet};

    use rocketmq_client::Message;
    use tokio::sync::watch;

    use super::{BUDGET, cluster_for_consumers, set_up, sleep, until};

    #[derive(Default)]
    struct Table {
        is_up: bool,
        refusals: usize,
        writes: Vec<(String, u64)>,
    }

    impl Prices for watch::Sender<Table> {
        async fn upsert(&self, rows: &[(String, u64)]) -> io::Result<()> {
            if !self.borrow().is_up {
                self.send_modify(|table| table.refusals += 1);
                return Err(io::Error::other("the database is down"));
            }
            self.send_modify(|table| table.writes.extend_from_slice(rows));
            Ok(())
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_newest_prices_stay_after_an_outage_and_a_poison_message() {
        let (client, producer) = set_up("price-recipe", "prices").await;
        let table = watch::Sender::new(Table::default());
        let publish = async |price: u64| {
            for product in 0..20 {
                let message = Message::new("prices", format!(r#"["{product}", {price}]"#));
                producer.send(message.with_sharding_key(product.to_string()).unwrap()).await.unwrap();
            }
        };
        let outage = async {
            publish(1).await;
            until("a failed write", || table.borrow().refusals > 0).await;
            sleep(Duration::from_secs(2)).await;
            table.send_modify(|table| table.is_up = true);
            producer.send(Message::new("prices", "no JSON")).await.unwrap();
            publish(2).await;
            until("all writes", || BTreeSet::from_iter(&table.borrow().writes).len() == 40).await;
        };
        tokio::select! {
            ended = serve(&client, table.clone()) => panic!("{ended:?}"),
            () = outage => {}
        }
        client.shutdown(BUDGET).await;
        let mut prices = BTreeMap::new();
        prices.extend(table.borrow().writes.clone());
        assert_eq!(Vec::from_iter(prices.into_values()), [2; 20]);
        assert_eq!(cluster_for_consumers().dead_letters("price-recipe%import").unwrap().len(), 1);
    }
}

mod outbox {
    include!("../../fixtures/recipes/outbox.rs");

    use std::collections::{BTreeMap, BTreeSet};

    use rocketmq_client::{MessageFilter, QueuePosition};
    use tokio::sync::watch;

    use super::{BUDGET, set_up, until};
    use crate::group::settings::next;

    #[derive(Default)]
    struct Tables {
        outbox: BTreeMap<String, bool>,
        /// The first check of each transaction fails.
        checked: BTreeSet<String>,
    }

    impl Database for watch::Sender<Tables> {
        async fn store(&self, id: &str, order: &str) -> io::Result<()> {
            if order != "refused" {
                self.send_modify(|tables| assert_eq!(tables.outbox.insert(id.to_owned(), true), None));
            }
            if order == "stored" { Ok(()) } else { Err(io::Error::other(order)) }
        }

        async fn decide(&self, id: &str) -> io::Result<bool> {
            let mut decision = Err(io::Error::other("the database is down"));
            self.send_modify(|tables| {
                if !tables.checked.insert(id.to_owned()) {
                    decision = Ok(*tables.outbox.entry(id.to_owned()).or_insert(false));
                }
            });
            decision
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn just_the_orders_in_the_database_are_delivered() {
        let (client, _) = set_up("outbox-recipe", "orders").await;
        let database = watch::Sender::new(Tables::default());
        let producer = start(client.producer("shop").timeout(BUDGET), database.clone()).await.unwrap();
        place("refused", &producer, &database).await.unwrap_err();
        until("the rollback", || !database.borrow().outbox.is_empty()).await;
        place("stored", &producer, &database).await.unwrap();
        place("timed out after the write", &producer, &database).await.unwrap_err();
        let member = client.group_consumer("billing").subscribe("orders", MessageFilter::All);
        let member = member.start(QueuePosition::Earliest).build().unwrap();
        let mut delivered = BTreeSet::new();
        while delivered.len() < 2 {
            let order = next(&member).await;
            delivered.insert(order.body().clone());
            order.ack();
        }
        assert_eq!(Vec::from_iter(delivered), ["stored", "timed out after the write"]);
        client.shutdown(BUDGET).await;
    }
}
