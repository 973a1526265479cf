//! The client: the connections and routes that producers and consumers share.

use std::{fmt, num::NonZeroUsize, sync::Arc, time::Duration};

#[cfg(feature = "tls")]
use rocketmq_transport::TlsConfig;
use rocketmq_transport::{Connector, HeaderEncoding, InFlight, Peer, Signer, TransportConfig, Usage};
use tokio::runtime::Handle;

use crate::{
    address::AddressTranslation,
    admin::Admin,
    consumer::{GroupConsumerBuilder, PopConsumerBuilder, PullConsumerBuilder},
    core::{ClientCore, ClientSettings, ShutdownReport},
    error::build::BuildError,
    offsets::Offsets,
    producer::ProducerBuilder,
};

/// A client of one cluster. It makes producers, consumers, and the handles for offsets and administration.
///
/// They share the connections, the routes and the heartbeats, so a process usually has one client. Consumers receive their messages on a
/// second connection to each broker, so that no other response waits behind a backlog. A program that only sends
/// can use [`Producer::builder`](crate::Producer::builder), which creates one for its producer.
///
/// A handle is cheap to clone. Producers and consumers keep their client alive; the drop of the last of all these
/// handles ends all connections and tasks. A client can be used from several runtimes, as a
/// [`Producer`](crate::Producer) can.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use rocketmq_client::{Client, Message};
///
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
/// let orders = client.producer("orders").build()?;
/// let invoices = client.producer("invoices").timeout(Duration::from_secs(1)).build()?;
/// orders.send(Message::new("orders", "two apples")).await?;
/// invoices.send(Message::new("invoices", "1.20")).await?;
/// client.shutdown(Duration::from_secs(3)).await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client(Arc<ClientCore>);

impl Client {
    /// Returns the settings of a new client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder(ClientSettings::default())
    }

    /// Returns the settings of a producer of `group` that uses this client.
    ///
    /// A group names all producers that do the same work. It has 1 to 120 characters: ASCII letters, digits, `%`, `|`,
    /// `_` and `-`. Several producers of a client may have the same group. The settings of the connections are those of
    /// the client; setting them on the producer is a [`BuildError::ClientSetting`].
    ///
    /// Heartbeats register the group every 30 s at the writable brokers of each topic that it has sent to in
    /// the last 10 minutes. With a transaction checker, or after a transaction or a request, it stays
    /// registered at all brokers of the topic as long as the producer runs; after a request, at those of its
    /// cluster as well.
    pub fn producer(&self, group: impl Into<String>) -> ProducerBuilder {
        ProducerBuilder::of_client(group.into(), Arc::clone(&self.0))
    }

    /// Returns the settings of a POP consumer of `group`, which receives the messages of `topic` and uses this client. It needs brokers of version
    /// 5.0 or later, and no proxy. If in doubt, use [`group_consumer`](Self::group_consumer).
    ///
    /// A group names all consumers that share the messages. It has 1 to 255 characters: ASCII letters, digits, `%`, `|`, `_` and `-`.
    pub fn pop_consumer(&self, group: impl Into<Arc<str>>, topic: impl Into<Arc<str>>) -> PopConsumerBuilder {
        PopConsumerBuilder::new(Arc::clone(&self.0), group.into(), topic.into())
    }

    /// The earlier name of [`pop_consumer`](Self::pop_consumer).
    pub fn consumer(&self, group: impl Into<Arc<str>>, topic: impl Into<Arc<str>>) -> PopConsumerBuilder {
        self.pop_consumer(group, topic)
    }

    /// Returns the settings of a member of `group` that divides the queues of its topics with the other members, and uses this client.
    ///
    /// It works beside Java's `DefaultMQPushConsumer`, with brokers of version 4, and behind the proxy. The group has the same form as for
    /// [`pop_consumer`](Self::pop_consumer).
    pub fn group_consumer(&self, group: impl Into<Arc<str>>) -> GroupConsumerBuilder {
        GroupConsumerBuilder::new(Arc::clone(&self.0), group.into())
    }

    /// Returns the settings of a consumer of `group` that reads the queues of `topic` from an offset on, and uses this client.
    ///
    /// It also works with brokers of version 4. The group has the same form as for [`pop_consumer`](Self::pop_consumer).
    pub fn pull_consumer(
        &self,
        group: impl Into<Arc<str>>,
        topic: impl Into<Arc<str>>,
    ) -> PullConsumerBuilder {
        PullConsumerBuilder::new(Arc::clone(&self.0), group.into(), topic.into())
    }

    /// Returns a handle for reading and committing the offsets of queues.
    #[must_use]
    pub fn offsets(&self) -> Offsets {
        Offsets::new(Arc::clone(&self.0))
    }

    /// Returns a handle for managing topics and groups, inspecting brokers, and finding messages.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.0))
    }

    /// Shuts the client down with all its producers: accepts no more sends, waits up to `bound` for those in progress,
    /// unregisters all groups, and closes the connections. Sends that are still in progress then end with an error of
    /// their own.
    ///
    /// Consumers hand out no more messages, and return their buffered ones. Messages that handlers process, or that the application
    /// has received and not settled, are finished first, and sends are accepted until then. Those that are left 500 ms before the bound (at most a tenth of it) count as
    /// unfinished, and their handlers are stopped. So neither a handler nor a task that holds a message should wait for this call.
    ///
    /// After that, sends of all producers of this client fail at once as closed. A second call returns the report of
    /// the first. If the first call takes longer than the bound of the second, the second call ends what is left and
    /// reports that. A shutdown takes at most half a second longer than its bound.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, no more messages are received, and no more sends accepted unless handlers were still running. Another call continues the shutdown.
    #[doc(alias("graceful shutdown", "graceful_shutdown", "drain"))]
    pub async fn shutdown(&self, bound: Duration) -> ShutdownReport {
        self.0.shut_down(bound).await
    }

    /// The resources in use, by all requests and the bodies kept for retries.
    ///
    /// The two connections to a broker share one entry.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.0.transport.usage()
    }

    /// Lists up to `most` requests in flight and tombstones, which are requests that ended without their response. Each
    /// entry is a snapshot of its own.
    #[must_use]
    pub fn in_flight(&self, most: usize) -> InFlight {
        self.0.transport.in_flight(most)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("asked_last", &self.0.brokers.unhealthy()).finish_non_exhaustive()
    }
}

/// The settings of a [`Client`], returned by [`Client::builder`].
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder(pub(crate) ClientSettings);

impl ClientBuilder {
    /// Sets the name servers from a list such as `10.0.0.1:9876;10.0.0.2:9876`. Commas and line breaks are separators, too. At least
    /// one is required.
    ///
    /// They are asked in this order until one responds. An address may begin with `http://`, as in the consoles of hosted services. That
    /// does not change the protocol. [`build`](Self::build) rejects other schemes.
    ///
    /// If the first host has the form `MQ_INST_x_y.example.com`, then `MQ_INST_x_y` is the default [`namespace`](Self::namespace), as in Java.
    pub fn namesrv(mut self, list: &str) -> Self {
        self.0.parse_name_servers(list);
        self
    }

    /// Sets the name servers.
    pub fn name_servers(mut self, peers: impl IntoIterator<Item = Peer>) -> Self {
        self.0.set_name_servers(peers);
        self
    }

    /// Sets the name servers from the environment variable `NAMESRV_ADDR`, which the Java client reads, too. It has the form of
    /// [`namesrv`](Self::namesrv).
    ///
    /// The variable is read now. If it is not set, [`build`](Self::build) fails. No other method reads the environment.
    pub fn namesrv_from_env(mut self) -> Self {
        self.0.read_name_servers();
        self
    }

    /// Sets a URL that returns the name servers, in the form of [`namesrv`](Self::namesrv) or one per line.
    ///
    /// The client fetches the list when it is first used, every two minutes after that, and when no name server responds. A fetch takes up
    /// to 3 s, and is part of the budget of the sends that wait for it. The last list is used until there is another one. Requests in flight
    /// at a name server that is no longer in the list are completed.
    ///
    /// The URL begins with `http://`; https and redirects are not supported. The connection is opened by the
    /// [`connector`](Self::connector), also through a proxy, and never encrypted. Only the host of the URL is logged.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::Client;
    ///
    /// # fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = Client::builder().namesrv_url("http://config.example.com/rocketmq/nsaddr").build()?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "http-discovery")]
    pub fn namesrv_url(mut self, url: &str) -> Self {
        self.0.parse_name_server_url(url);
        self
    }

    /// Sets where brokers can be reached that announce an address of another network, as in containers, behind NAT or port forwarding. Default:
    /// at the addresses that they announce.
    ///
    /// The list has entries such as `172.17.0.3:10911=localhost:10911`, or `172.17.0.3=localhost` for all ports of a host. Semicolons, commas and line breaks
    /// separate them. An entry with ports takes precedence. An address is replaced at most once, so `a=b;b=a` swaps two hosts. The addresses of
    /// name servers are not replaced.
    ///
    /// [`build`](Self::build) fails if an entry is invalid, or two are for the same address. Replaces
    /// [`translate_addresses`](Self::translate_addresses).
    pub fn address_map(mut self, list: &str) -> Self {
        self.0.addresses = AddressTranslation::parse(list);
        self
    }

    /// Sets a function that returns where a broker can be reached, from the address that it announces. `None` means the same address.
    ///
    /// The function is called for each broker whenever a route is looked up, at least every 30 s, and should not block. If it panics, the
    /// announced address is used. Replaces [`address_map`](Self::address_map).
    ///
    /// # Examples
    ///
    /// ```
    /// use rocketmq_client::{Client, transport::Peer};
    ///
    /// let builder = Client::builder()
    ///     .namesrv("localhost:9876")
    ///     .translate_addresses(|announced| format!("localhost:{}", announced.port()).parse().ok());
    /// ```
    pub fn translate_addresses(
        mut self,
        translate: impl Fn(&Peer) -> Option<Peer> + Send + Sync + 'static,
    ) -> Self {
        self.0.addresses = Ok(AddressTranslation::Function(Arc::new(translate)));
        self
    }

    /// Sets the namespace of topics and groups, as `namespace` of the Java client does. Default: none, or the instance in the
    /// [address](Self::namesrv) of a hosted service.
    ///
    /// Brokers then know the topic `orders` as `NAMESPACE%orders`, and groups, retry topics and dead letters in the same way. The
    /// application uses all names without the namespace, and receives them without it. Topics that belong to the brokers are in no
    /// namespace. A topic has at most 127 characters with its namespace.
    ///
    /// It has ASCII letters, digits, `|`, `_` and `-`; [`build`](Self::build) rejects others.
    pub fn namespace(mut self, name: impl Into<String>) -> Self {
        self.0.namespace = Some(name.into());
        self
    }

    /// Sends a namespace in the header of each request, as `namespaceV2` of the Java client does. Default: none.
    ///
    /// The names of topics and groups stay as they are. It is for services that keep the users of a cluster apart by this field; the
    /// brokers of Apache RocketMQ ignore it.
    pub fn namespace_v2(mut self, name: impl Into<String>) -> Self {
        self.0.namespace_v2 = Some(name.into());
        self
    }

    /// Sets the name in the ids under which brokers list the producers and consumers of this client, such as that of a pod. Default: the id of the
    /// process. Java has `instanceName` for that.
    ///
    /// An id begins with `ADDRESS@NAME#`. A random number follows, so ids are unique also if names are not, and change with each start.
    ///
    /// The name has 1 to 128 ASCII letters, digits, `.`, `_` and `-`; [`build`](Self::build) rejects others.
    ///
    /// # Examples
    ///
    /// ```
    /// let builder = rocketmq_client::Client::builder().instance_name("billing-canary-0");
    /// ```
    #[doc(alias("instanceName", "client_id"))]
    pub fn instance_name(mut self, name: impl Into<String>) -> Self {
        self.0.instance_name = Some(name.into());
        self
    }

    /// Sets the encoding of headers. Default: that of the transport's settings, which is JSON by default.
    pub const fn header_encoding(mut self, encoding: HeaderEncoding) -> Self {
        self.0.encoding = Some(encoding);
        self
    }

    /// Sets the signer of requests, for brokers with access control. Default: requests are not signed.
    #[doc(alias("ACL", "credentials"))]
    pub fn signer(mut self, signer: Arc<dyn Signer>) -> Self {
        self.0.signer = Some(signer);
        self
    }

    /// Sets the settings of the transport. Their failure log is ignored: the client logs its failures itself.
    pub fn transport(mut self, config: TransportConfig) -> Self {
        self.0.transport = config;
        self
    }

    /// Sets the connector, which opens connections. Default [`TcpConnector`](rocketmq_transport::TcpConnector), which
    /// also accepts a custom resolver.
    pub fn connector(mut self, connector: Arc<dyn Connector>) -> Self {
        self.0.connector = Some(connector);
        self
    }

    /// Encrypts all connections with TLS, those of a custom [`connector`](Self::connector) as well. Default: plain text.
    ///
    /// Name servers and brokers must all accept TLS: there is no fall-back to plain text. [`build`](Self::build) reads the files, and each new
    /// connection reads them again.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::{Client, transport::TlsConfig};
    ///
    /// # fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let tls = TlsConfig::new().root_certificates("ca.pem").client_certificate("client.pem", "client.key");
    /// let client = Client::builder().namesrv("rocketmq.example.com:9876").tls(tls).build()?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: TlsConfig) -> Self {
        self.0.tls = Some(tls);
        self
    }

    /// Records in `topic` what becomes of each message: that a broker has stored it, that a consumer has
    /// processed it, and the end of its transaction. Default: none. Java has `enableMsgTrace` for that.
    ///
    /// The usual topic is `RMQ_SYS_TRACE_TOPIC`. Brokers create it if their setting `traceTopicEnable` is true. `mqadmin queryMsgTraceById`
    /// prints the records of a message.
    ///
    /// They are sent in the background, after a second at the latest, and by [`shutdown`](Client::shutdown). No operation waits for them or
    /// fails because of them. Records that cannot be sent, or are more than 2,048, are dropped, and a log line has their number.
    ///
    /// The records are `Pub` when a broker has stored the message, `EndTransaction`, `SubBefore` when the
    /// application gets it, and `SubAfter` when it is settled. Messages of a broker with `traceOn=false` have
    /// none.
    pub fn trace_topic(mut self, topic: impl Into<Arc<str>>) -> Self {
        self.0.trace_topic = Some(topic.into());
        self
    }

    /// Carries the context of OpenTelemetry traces from each send to the handler of its message. Default: off.
    ///
    /// Sends add the context to the properties of their messages, with the global propagator, or as W3C Trace Context if none is set. A handler
    /// of `run` continues the trace of its message. One of `run_batches` continues that of its first message, and has a link to each.
    /// After `receive`, use [`ReceivedMessage::span`](crate::ReceivedMessage::span). The spans `send` and `process` have the level `INFO`.
    ///
    /// The application's subscriber needs the layer of `tracing-opentelemetry` 0.34, for `opentelemetry` 0.33. Other versions do not see the
    /// context.
    #[cfg(feature = "opentelemetry")]
    #[doc(alias("tracing", "traceparent", "propagation"))]
    pub const fn opentelemetry(mut self) -> Self {
        self.0.propagation = crate::observe::Propagation::ON;
        self
    }

    /// Sets the maximum number of offset reads in flight at each broker, over all calls of [`Offsets`]. The consumers of each group have
    /// the same number for themselves. Default 8.
    pub const fn max_reads_per_broker(mut self, max: NonZeroUsize) -> Self {
        self.0.max_reads_per_broker = max;
        self
    }

    /// Sets the runtime for connections and background tasks. Default: the runtime in which the client is built, else
    /// that of the first use.
    ///
    /// The client can be used from any runtime.
    pub fn runtime(mut self, runtime: Handle) -> Self {
        self.0.runtime = Some(runtime);
        self
    }

    /// Checks the settings and creates the client. No request is sent and no task started yet.
    ///
    /// # Errors
    ///
    /// The first invalid setting.
    pub fn build(self) -> Result<Client, BuildError> {
        Ok(Client(Arc::new(ClientCore::new(self.0)?)))
    }
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").field("name_servers", &self.0.name_servers).finish_non_exhaustive()
    }
}
