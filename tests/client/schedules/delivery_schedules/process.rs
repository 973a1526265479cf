//! A process with one client, which all of its producers and consumers share.

use std::{sync::Arc, time::Duration};

use rocketmq_client::Client;
use rocketmq_tests::any_consumer::AnyConsumer;
use tokio::{task::JoinSet, time::Instant};

use super::{
    application::{Application, Handler},
    consumers::{self, Tuning},
    judge::Cause,
    producers::{Producers, Traffic},
    schedule::{Defect, Group},
};
use crate::support::{group_network::Host, link::Link};

pub(super) struct Process {
    pub(super) number: usize,
    pub(super) host: Host,
    /// Only the processes of a service have a link and producers.
    pub(super) link: Option<Link>,
    pub(super) producers: Option<Arc<Producers>>,
    pub(super) client: Client,
    pub(super) consumers: Vec<AnyConsumer>,
    /// Those of the consumers, in the same order.
    pub(super) handlers: Vec<Arc<Handler>>,
    application: Arc<Application>,
    tasks: JoinSet<()>,
}

impl Process {
    pub(super) fn new(number: usize, host: Host, link: Option<Link>, application: Arc<Application>) -> Self {
        let builder =
            link.iter().fold(host.client(), |builder, link| builder.connector(Arc::new(link.clone())));
        let client = builder.build().expect("valid settings");
        Self {
            number,
            host,
            link,
            producers: None,
            client,
            consumers: Vec::new(),
            handlers: Vec::new(),
            application,
            tasks: JoinSet::new(),
        }
    }

    pub(super) fn produce(&mut self, traffic: &Arc<Traffic>) {
        let producers = Producers::new(&self.client, self.number, Arc::clone(traffic));
        self.tasks.spawn(Arc::clone(&producers).run());
        self.producers = Some(producers);
    }

    pub(super) fn consume(&mut self, group: Group, tuning: Option<Tuning>) {
        let concurrency = match self.application.defect {
            Some(Defect::OneHandler) => 1,
            _ => tuning.map_or(16, |tuning| tuning.concurrency),
        };
        let handler = Handler::new(Arc::clone(&self.application), self.number, group, concurrency);
        let consumer = consumers::build(&self.client, &handler, tuning);
        let replier = self.producers.as_ref().map(|producers| producers.plain.clone());
        self.tasks.spawn(consumers::run(consumer.clone(), Arc::clone(&handler), replier));
        self.handlers.push(handler);
        self.consumers.push(consumer);
    }

    /// Shuts down within `bound`, and exits.
    pub(super) async fn leave(self, bound: Duration) {
        if let Some(producers) = &self.producers {
            producers.finish().await;
        }
        self.application.judge().note(format!("p{} shuts down", self.number));
        self.application.judge().incidents.add(Cause::Deployment, bound);
        let began = Instant::now();
        let shutdown = async {
            match &self.consumers[..] {
                [only] => only.shutdown(bound).await,
                _ => _ = self.client.shutdown(bound).await,
            }
        };
        // A shutdown stops its handlers before its bound, to leave time for the last requests.
        let running_out = async {
            tokio::time::sleep_until(began + bound * 2 / 3).await;
            self.application.judge().incidents.add(Cause::Bound, bound / 3);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = running_out => {}
            () = shutdown => {}
        }
    }
}

/// The exit of the process, or its crash.
impl Drop for Process {
    fn drop(&mut self) {
        self.host.crash();
        self.producers.iter().for_each(|producers| producers.abort());
    }
}
