//! Servers that stop or freeze while the others run.

use crate::embedded::{
    broker::EmbeddedBroker, error::EmbeddedBrokerError, faults::FaultSite, server::EmbeddedServer,
};

/// Simulated outages. They affect the servers at a [`FaultSite`], while the other servers keep running.
impl EmbeddedBroker {
    /// Stops the servers at `site` as if their processes were killed: requests in flight get no response,
    /// connections close, and new ones are refused. Messages, offsets and topics survive; queue locks do not.
    /// A stopped broker is removed from all routes. Has no effect on servers that are already stopped.
    ///
    /// # Errors
    ///
    /// Fails if the broker or replica does not exist.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, servers that have begun to stop still do. The others keep running.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # rocketmq_transport::test_support::steady_clock();
    /// use rocketmq_client::{Client, EmbeddedBroker, FaultSite, Message};
    ///
    /// let broker = EmbeddedBroker::builder().brokers(2).topic("orders", 4).start().await?;
    /// let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    /// let producer = client.producer("shop").build()?;
    /// producer.send(Message::new("orders", "two apples")).await?;
    ///
    /// # let _keeps_the_port = tokio::net::TcpStream::connect(broker.brokers().next().ok_or("no broker")?.1.as_str()).await?;
    /// # rocketmq_transport::test_support::settle().await;
    /// broker.stop(FaultSite::Broker(0)).await?;
    /// let receipt = producer.send(Message::new("orders", "three pears")).await?;
    /// assert_eq!(receipt.broker(), "broker-1");
    /// broker.restart(FaultSite::Broker(0)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn stop(&self, site: FaultSite) -> Result<(), EmbeddedBrokerError> {
        for server in self.at(site)? {
            server.stop().await;
        }
        Ok(())
    }

    /// Restarts the servers at `site` on their previous ports. Running servers are [stopped](Self::stop)
    /// first. The servers rejoin all routes immediately, and keep their faults.
    ///
    /// # Errors
    ///
    /// Fails if the broker or replica does not exist, or another process has taken its port.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, servers can be left stopped. Another call starts them.
    pub async fn restart(&self, site: FaultSite) -> Result<(), EmbeddedBrokerError> {
        for server in self.at(site)? {
            server.restart().await?;
        }
        Ok(())
    }

    /// Freezes the servers at `site`: they accept connections and requests, but process none of them until
    /// [`thaw`](Self::thaw). Frozen brokers stay in all routes, as they do for two minutes at a real name
    /// server. Has no effect on stopped servers.
    ///
    /// # Errors
    ///
    /// Fails if the broker or replica does not exist.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # rocketmq_transport::test_support::steady_clock();
    /// use std::time::Duration;
    /// use rocketmq_client::{Certainty, Client, EmbeddedBroker, FaultSite, LateOutcome, Message};
    ///
    /// let broker = EmbeddedBroker::builder().topic("orders", 4).start().await?;
    /// let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    /// let producer = client.producer("shop").timeout(Duration::from_millis(500)).build()?;
    /// producer.send(Message::new("orders", "two apples")).await?;
    ///
    /// broker.freeze(FaultSite::Broker(0))?;
    /// let error = producer.send(Message::new("orders", "three pears")).await.unwrap_err();
    /// assert_eq!(error.certainty(), Certainty::Unknown);
    /// broker.thaw(FaultSite::Broker(0))?;
    ///
    /// // The broker stores the message now, and the producer receives the late response.
    /// let outcome = error.late_outcome(Duration::from_secs(3)).await;
    /// assert!(matches!(outcome, LateOutcome::Stored { .. }));
    /// assert_eq!(broker.stored_count("orders"), 2);
    /// # Ok(()) }
    /// ```
    pub fn freeze(&self, site: FaultSite) -> Result<(), EmbeddedBrokerError> {
        self.at(site)?.for_each(EmbeddedServer::freeze);
        Ok(())
    }

    /// Undoes [`freeze`](Self::freeze). The servers process everything that they have received meanwhile.
    ///
    /// # Errors
    ///
    /// Fails if the broker or replica does not exist.
    pub fn thaw(&self, site: FaultSite) -> Result<(), EmbeddedBrokerError> {
        self.at(site)?.for_each(EmbeddedServer::thaw);
        Ok(())
    }
}
