//! Brokers that require TLS, with and without client certificates.

#[path = "../../../rocketmq-transport/tests/support/version_1.rs"]
mod version_1;

use std::{
    fs,
    num::NonZeroU16,
    path::Path,
    time::{Duration, Instant},
};

use rocketmq_client::{
    Attempt, BrokerSelection, Client, ClientBuilder, Message, MessageQueue, QueuePosition, SendError,
    SendOptions,
};
use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec};
use rocketmq_transport::{
    Certainty, Stage, TlsConfig, TransportConfig,
    test_support::{Authority, Issued},
};
use tokio::time::{sleep, timeout};

use crate::support::setup::{BUDGET, start};

#[tokio::test(flavor = "multi_thread")]
async fn version_five_serves_clients_over_tls_and_each_wrong_setting_has_its_own_error() {
    TlsCluster::start("5.5.0").check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn version_four_serves_clients_over_tls_and_each_wrong_setting_has_its_own_error() {
    TlsCluster::start("4.9.7").check().await;
}

/// A name server that accepts TLS, a broker that requires it, one that also requires client certificates, and
/// one that does not accept TLS.
struct TlsCluster {
    cluster: Cluster,
    authority: Authority,
    /// The files of the first broker.
    encrypted: Issued,
    /// A certificate of X.509 version 1, whose issuer the brokers trust.
    version_1: Issued,
}

impl TlsCluster {
    fn start(version: &str) -> Self {
        let authority = Authority::new();
        let version_1 = version_1::issue(&authority);
        let issue = || authority.issue(&["localhost", "127.0.0.1"]);
        let options = |name: &str, issued: &Issued, mode: &str, clients: &str| {
            let file = authority.file(&format!("{name}.properties"));
            fs::write(&file, properties(&authority, issued, clients)).expect("a file");
            [format!("-Dtls.server.mode={mode}"), format!("-Dtls.config.file={}", file.display())]
        };
        let encrypted = issue();
        let broker = |name: &str, issued: &Issued, mode, clients| {
            BrokerSpec::new(name).with_options(options(name, issued, mode, clients))
        };
        let cluster = start(ClusterSpec {
            version: version.to_owned(),
            name_server_options: options("namesrv", &issue(), "permissive", "none").into(),
            brokers: vec![
                broker(ENCRYPTED, &encrypted, "enforcing", "none"),
                broker(MUTUAL, &issue(), "enforcing", "require"),
                broker(PLAIN, &issue(), "disabled", "none"),
            ],
            ..ClusterSpec::default()
        });
        Self { cluster, authority, encrypted, version_1 }
    }

    async fn check(&self) {
        let trusted = || TlsConfig::new().root_certificates(self.authority.root());
        let own = self.authority.issue(&["client"]);
        let identified = || trusted().client_certificate(&own.certificate, &own.key);
        let client = self.client(Some(identified()));
        self.create_topic(&client, &[ENCRYPTED, MUTUAL]).await;
        for broker in [ENCRYPTED, MUTUAL] {
            send(&client, broker).await.unwrap_or_else(|error| panic!("{error}"));
        }
        // A consumer verifies each new connection, which a starved machine may not manage within a moment.
        let reader = self.client_with(Some(identified()), TransportConfig::default());
        let consumer = reader.pull_consumer("readers", TOPIC).start(QueuePosition::Earliest);
        let consumer = consumer.build().expect("the settings are valid");
        for _ in 0..2 {
            let received = timeout(BUDGET, consumer.receive()).await.expect("a message in time");
            received.unwrap_or_else(|error| panic!("{error}")).ack();
        }
        consumer.shutdown(BUDGET).await;

        let foreign = Authority::new();
        let other = foreign.issue(&["client"]);
        for (config, broker, reason) in [
            (Some(trusted()), MUTUAL, "refused the certificate of this client, or requires one"),
            (
                Some(trusted().client_certificate(&other.certificate, &other.key)),
                MUTUAL,
                "refused the certificate of this client, or requires one",
            ),
            (
                Some(TlsConfig::new().root_certificates(foreign.root())),
                ENCRYPTED,
                "the issuer of the peer's certificate is not trusted",
            ),
            (
                Some(trusted().server_name("broker.example")),
                ENCRYPTED,
                "the peer's certificate is for another name",
            ),
            (None, ENCRYPTED, "its port may require TLS"),
        ] {
            assert_fails_at_once(&self.client(config), broker, reason).await;
        }
        self.create_topic(&self.client(None), &[PLAIN]).await;
        // A send waits only briefly for the replacement of a cached route.
        assert_fails_at_once(&self.client(Some(trusted())), PLAIN, "it may not accept TLS").await;
        self.check_replaced_files(&foreign).await;
        self.check_version_1().await;
    }

    /// Gives a certificate of version 1 to a client, and then to a broker.
    async fn check_version_1(&self) {
        let trusted = TlsConfig::new().root_certificates(self.authority.root());
        let Issued { certificate, key } = &self.version_1;
        let client = self.client(Some(trusted.client_certificate(certificate, key)));
        send(&client, MUTUAL).await.unwrap_or_else(|error| panic!("{error}"));

        replace(&self.encrypted, &self.version_1);
        wait_for_failure(&client, "issue it again with a subjectAltName").await;
        let client = self.client(Some(TlsConfig::new().accept_any_certificate()));
        send(&client, ENCRYPTED).await.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Replaces the files of a broker and those of a running client.
    async fn check_replaced_files(&self, foreign: &Authority) {
        let roots = self.authority.file("roots.pem");
        fs::copy(self.authority.root(), &roots).expect("a file");
        let client = self.client(Some(TlsConfig::new().root_certificates(&roots)));
        send(&client, ENCRYPTED).await.unwrap_or_else(|error| panic!("{error}"));

        replace(&self.encrypted, &foreign.issue(&["127.0.0.1"]));
        wait_for_failure(&client, "the issuer of the peer's certificate is not trusted").await;
        let both = [self.authority.root(), foreign.root()].map(|root| fs::read(root).expect("a certificate"));
        // A probe that found half a file would dial with the old roots, and the send would join that dial.
        let complete = roots.with_extension("new");
        fs::write(&complete, both.concat()).and_then(|()| fs::rename(&complete, &roots)).expect("a file");
        send(&client, ENCRYPTED).await.unwrap_or_else(|error| panic!("{error}"));

        replace(&self.encrypted, &foreign.issue_until(&["127.0.0.1"], 2_020));
        wait_for_failure(&client, "the peer's certificate is not valid at this time").await;
    }

    /// A client whose connections are replaced when they were unused for a moment.
    fn client(&self, tls: Option<TlsConfig>) -> Client {
        let mut config = TransportConfig::default();
        config.max_idle = Duration::from_millis(100);
        self.client_with(tls, config)
    }

    fn client_with(&self, tls: Option<TlsConfig>, mut config: TransportConfig) -> Client {
        config.connect_timeout = BUDGET;
        let builder = Client::builder().namesrv(&self.cluster.namesrv().to_string()).transport(config);
        let builder = tls.into_iter().fold(builder, ClientBuilder::tls);
        builder.build().expect("the settings are valid")
    }

    /// Creates the topic at these brokers.
    async fn create_topic(&self, client: &Client, names: &[&str]) {
        let brokers = BrokerSelection::Named(names.iter().map(|&name| name.to_owned()).collect());
        let one = NonZeroU16::new(1).expect("not zero");
        client.admin().timeout(BUDGET).create_topic(TOPIC, one, &brokers).await.expect("running brokers");
    }
}

/// Sends a message to the queue of `broker`.
async fn send(client: &Client, broker: &str) -> Result<(), SendError> {
    let producer = client.producer("encrypted").timeout(BUDGET).build().expect("the settings are valid");
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new(TOPIC, broker, 0));
    producer.send_with(Message::new(TOPIC, "body"), options).await.map(drop)
}

async fn assert_fails_at_once(client: &Client, broker: &str, reason: &str) {
    let began = Instant::now();
    let error = send(client, broker).await.expect_err(reason);
    assert!(error.to_string().contains(reason), "{reason}: {error}");
    assert!(began.elapsed() < BUDGET / 4, "{reason}: {error}");
    // A starved broker may refuse the client's certificate only after the dial, when the request has left.
    let is_refused_late =
        |attempt: &Attempt| reason.contains("of this client") && attempt.stage() == Stage::AwaitingResponse;
    if reason.contains("certificate") && !error.attempts().iter().any(is_refused_late) {
        assert_eq!(error.certainty(), Certainty::NotSent, "{error}");
    }
}

/// Sends until the broker has read its files, which it does at intervals.
async fn wait_for_failure(client: &Client, reason: &str) {
    let began = Instant::now();
    loop {
        // Longer than a connection may be unused.
        sleep(Duration::from_millis(200)).await;
        let sent = send(client, ENCRYPTED).await;
        match sent {
            Err(error) if error.to_string().contains(reason) => return,
            sent => assert!(began.elapsed() < BUDGET, "{reason}: {sent:?}"),
        }
    }
}

/// Replaces the contents of the files of `issued`.
fn replace(issued: &Issued, by: &Issued) {
    for (file, by) in [(&issued.certificate, &by.certificate), (&issued.key, &by.key)] {
        // A broker that reads half a file would not read it again.
        let complete = file.with_extension("new");
        fs::copy(by, &complete).and_then(|_| fs::rename(&complete, file)).expect("a file");
    }
}

fn properties(authority: &Authority, issued: &Issued, clients: &str) -> String {
    let root = authority.root();
    let files: [(&str, &Path); 6] = [
        ("tls.server.certPath", &issued.certificate),
        ("tls.server.keyPath", &issued.key),
        ("tls.server.trustCertPath", &root),
        ("tls.client.certPath", &issued.certificate),
        ("tls.client.keyPath", &issued.key),
        ("tls.client.trustCertPath", &root),
    ];
    let files: String = files.iter().map(|(key, file)| format!("{key}={}\n", file.display())).collect();
    let requires = clients == "require";
    format!(
        "tls.test.mode.enable=false\ntls.server.need.client.auth={clients}\ntls.server.authClient={requires}\n{files}"
    )
}

const TOPIC: &str = "encrypted";
const ENCRYPTED: &str = "broker-a";
const MUTUAL: &str = "broker-b";
const PLAIN: &str = "broker-c";
