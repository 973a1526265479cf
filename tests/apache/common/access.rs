//! Brokers that require a signature and check permissions.

mod broker_settings;
mod group;
mod manual;
#[cfg(feature = "slow")]
mod moving;
mod pop;
mod rotation;

use std::{collections::BTreeSet, net::SocketAddr, num::NonZeroU16, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_client::{
    BrokerSelection, Client, Message, MessageFilter, Producer, QueuePosition, ReceiveError, SendErrorKind,
    SendOptions, TransactionState,
};
use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec, wait_for};
use rocketmq_transport::{
    AclSigner, CallOptions, Certainty, Code, Fields, Header, Request, RequestDeadline, Transport,
    TransportConfig,
};

use crate::{
    admin::doctor::assert_access_findings,
    group::settings::next as next_delivery,
    pop::basics::{from_start, next, refusal},
    pull::basics as pull,
    support::{
        explain::LoggedProducer,
        setup::{BUDGET, producer, serving_consumers, start, started, wait_until_idle},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn version_five_refuses_unauthorised_sends_and_consumers_at_once() {
    let cluster = start(ClusterSpec { brokers: with_access_control(version_five), ..ClusterSpec::default() });
    for broker in cluster.brokers() {
        call_as("root", broker, CREATE_USER, ("username", "alice"), ALICE).await;
        let acl = r#"{"subject":"User:alice","policies":[{"policyType":"CUSTOM","entries":[
            {"resource":"Topic:open","actions":["PUB","SUB"],"decision":"ALLOW"},
            {"resource":"Group:unfenced","actions":["SUB"],"decision":"ALLOW"},
            {"resource":"Group:fenced","actions":["SUB","GET"],"decision":"ALLOW"},
            {"resource":"Group:fenced%handover","actions":["SUB"],"decision":"ALLOW"},
            {"resource":"Topic:retried","actions":["PUB","SUB"],"decision":"ALLOW"},
            {"resource":"Group:entitled","actions":["SUB"],"decision":"ALLOW"},
            {"resource":"Group:entitled_retried","actions":["SUB"],"decision":"ALLOW"},
            {"resource":"Topic:lost","actions":["SUB"],"decision":"ALLOW"},
            {"resource":"Group:rewound","actions":["SUB"],"decision":"ALLOW"},
            {"resource":"Group:missing","actions":["SUB"],"decision":"ALLOW"},
            {"resource":"Group:readers","actions":["SUB"],"decision":"ALLOW"}]}]}"#;
        call_as("root", broker, CREATE_ACL, ("subject", "User:alice"), acl).await;
    }
    assert_stored(&cluster, ("root", "rootsecret"), "closed").await;
    let newcomer = r#"{"username":"newcomer","password":"newsecret","userType":"Super"}"#;
    call_as("root", cluster.brokers()[0], CREATE_USER, ("username", "newcomer"), newcomer).await;
    assert_sends_reach_the_broker_with_the_user(&cluster).await;
    assert_stored(&cluster, ("alice", "alicesecret"), "open").await;
    assert_only_a_known_checker_starts(&cluster, ("alice", "alicesecret")).await;
    // The signature includes the fields for a namespace.
    let signer = AclSigner::new("root", "rootsecret").expect("neither is empty");
    let producer = started(producer(cluster.namesrv()).namespace_v2("tenant").signer(Arc::new(signer))).await;
    producer.send(Message::new("closed", "body")).await.unwrap_or_else(|error| panic!("{error}"));
    for (who, topic, remark) in [
        (Some(("root", "guess")), "closed", "check signature failed."),
        (Some(("alice", "guess")), "open", "check signature failed."),
        (Some(("nobody", "secret")), "open", "User:nobody is not found."),
        (Some(("alice", "alicesecret")), "closed", "User:alice has no permission to access Topic:closed"),
        (None, "open", "username cannot be null."),
    ] {
        assert_refused(&cluster, who, topic, (16, remark)).await;
    }
    let client = client_of(&cluster, ("alice", "alicesecret"));
    assert_creates_no_topic(&client, "User:alice has no permission to access Topic:new").await;
    let consumer = |group| from_start(&client, group, "open").build().expect("the settings are valid");
    next(&consumer("readers")).await.ack().await.unwrap_or_else(|error| panic!("{error}"));
    // This user may not ask the members of the group, so the second consumer reads without an answer.
    let (first, second) = (consumer("entitled"), client_of(&cluster, ("alice", "alicesecret")));
    first.start().await.unwrap_or_else(|error| panic!("{error}"));
    let second = from_start(&second, "entitled", "open").build().expect("the settings are valid");
    next(&second).await.ack().await.unwrap_or_else(|error| panic!("{error}"));
    drop((first, second));
    let error = refusal(&consumer("others")).await;
    let remark = "User:alice has no permission to access Group:others";
    assert!(matches!(error, ReceiveError::Refused(_)) && error.to_string().contains(remark), "{error}");
    group::on_one_thread(pop::assert_right_for_retries(&cluster, ("alice", "alicesecret")));
    pop::assert_no_look_as_the_group(&cluster, ("alice", "alicesecret")).await;
    assert_lost_messages_need_no_further_right(&cluster).await;
    group::on_one_thread(assert_members_of_version_five(&cluster));
    assert_access_findings(&cluster, "root", "alice", &["forbidden"; 2]).await;
    assert_logs_are_explained(&cluster, "root", "alice").await;
}

/// Such a broker names another internal topic in its checks, to which the account may not send.
#[tokio::test(flavor = "multi_thread")]
async fn a_checker_with_the_right_on_its_topic_commits_transactions_that_are_kept_in_rocksdb() {
    let broker = version_five(BrokerSpec::new("broker-a"))
        .with("transRocksDBEnable", "true")
        .with("transWriteOriginTransHalfEnable", "false")
        .with("transactionCheckInterval", "1000")
        .with("transactionTimeOut", "1000");
    let cluster = start(ClusterSpec { brokers: vec![broker], ..ClusterSpec::default() });
    call_as("root", cluster.brokers()[0], CREATE_USER, ("username", "alice"), ALICE).await;
    let acl = r#"{"subject":"User:alice","policies":[{"policyType":"CUSTOM","entries":[
        {"resource":"Topic:open","actions":["PUB"],"decision":"ALLOW"}]}]}"#;
    call_as("root", cluster.brokers()[0], CREATE_ACL, ("subject", "User:alice"), acl).await;
    let producer = client_of(&cluster, ("alice", "alicesecret")).producer("shop").timeout(BUDGET);
    let producer = producer.transaction_checker(async |_| TransactionState::Commit).build().unwrap();
    for _ in 0..5 {
        drop(producer.begin_transaction(Message::new("open", "body"), SendOptions::default()).await.unwrap());
    }
    let reader = pull::from_start(&client_of(&cluster, ("root", "rootsecret")), "open").wait_for_topic();
    let (reader, mut ids) = (reader.build().unwrap(), BTreeSet::new());
    while ids.len() < 5 {
        ids.insert(pull::next(&reader).await.message_id().to_owned());
    }
}

/// The queue of a running member loses all its messages, and three new ones take their offsets.
async fn assert_lost_messages_need_no_further_right(cluster: &Cluster) {
    let producer = producer_of(cluster, Some(("root", "rootsecret"))).await;
    let send = async |body: &'static str, queue| {
        let mut options = SendOptions::default();
        options.queue = queue;
        producer
            .send_with(Message::new("lost", body), options)
            .await
            .unwrap_or_else(|error| panic!("{error}"))
    };
    let queue = send("old", None).await.queue().clone();
    for _ in 0..4 {
        send("old", Some(queue.clone())).await;
    }
    let member = client_of(cluster, ("alice", "alicesecret")).group_consumer("rewound");
    let member = member.subscribe("lost", MessageFilter::All).wait_for_topic().start(QueuePosition::Earliest);
    let member = member.poll_time(Duration::from_secs(1)).build().expect("the settings are valid");
    let receive = async |count, body: &str| {
        for offset in 0..count {
            let delivery = next_delivery(&member).await;
            assert_eq!((delivery.queue_offset(), &delivery.body()[..]), (offset, body.as_bytes()));
            delivery.ack();
        }
    };
    receive(5, "old").await;
    let broker = cluster.brokers()[usize::from(queue.broker() == "broker-b")];
    call_as("root", broker, DELETE_TOPIC_IN_BROKER, ("topic", "lost"), "").await;
    for _ in 0..3 {
        send("new", Some(queue.clone())).await;
    }
    receive(3, "new").await;
    member.shutdown(BUDGET).await;
}

async fn assert_members_of_version_five(cluster: &Cluster) {
    let alice = || client_of(cluster, ("alice", "alicesecret"));
    assert_eq!(group::refused_locks(alice(), "fenced").await, [""; 0]);
    let refused = group::refused_locks(alice(), "unfenced").await.concat();
    assert!(refused.contains("no permission to access Group:unfenced%handover"), "{refused}");
    let error = group::refusal(alice(), "others").await;
    assert!(error.contains("no permission to access Group:others"), "{error}");
    stop_creating_groups(cluster, "root").await;
    let error = group::refusal(alice(), "missing").await;
    assert!(error.contains("group missing"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn version_four_refuses_unauthorised_sends_at_once() {
    let mut brokers = with_access_control(version_four);
    let newcomer = "  - accessKey: newcomer\n    secretKey: newsecret\n    admin: true\n";
    brokers[0] = brokers[0].clone().with_file("conf/plain_acl.yml", [ACCOUNTS, newcomer].concat());
    let cluster = start(ClusterSpec { version: "4.9.7".to_owned(), brokers, ..ClusterSpec::default() });
    assert_stored(&cluster, ("rootuser", "rootsecret"), "closed").await;
    assert_sends_reach_the_broker_with_the_user(&cluster).await;
    assert_stored(&cluster, ("alice01", "alicesecret"), "open").await;
    assert_only_a_known_checker_starts(&cluster, ("alice01", "alicesecret")).await;
    for (who, topic, remark) in [
        (Some(("alice01", "guess")), "open", "Check signature failed for accessKey=alice01"),
        (Some(("nobody01", "secret")), "open", "No acl config for nobody01"),
        (Some(("alice01", "alicesecret")), "closed", "No default permission for topic:closed"),
        (None, "open", "No accessKey is configured"),
    ] {
        let remark = format!("org.apache.rocketmq.acl.common.AclException: {remark}");
        assert_refused(&cluster, who, topic, (1, &remark)).await;
    }
    let clients =
        [("rootuser", "rootsecret"), ("alice01", "alicesecret")].map(|who| client_of(&cluster, who));
    group::assert_reset_by_time_is_followed(&clients[0], &clients[1]).await;
    let client = client_of(&cluster, ("alice01", "alicesecret"));
    assert_creates_no_topic(&client, "Need admin permission for request code=17").await;
    group::on_one_thread(async {
        let alice = || client_of(&cluster, ("alice01", "alicesecret"));
        assert_eq!(group::refused_locks(alice(), "fenced").await, [""; 0]);
        stop_creating_groups(&cluster, "rootuser").await;
        // Version 4 stores the start offset anyway, so the doctor is asked about another group.
        let error = group::refusal(alice(), "absent").await;
        assert!(error.contains("group [absent] does not exist"), "{error}");
    });
    // The permission to send can only be tested by sending.
    assert_access_findings(&cluster, "rootuser", "alice01", &[]).await;
    assert_logs_are_explained(&cluster, "rootuser", "alice01").await;
}

/// Checks `rmq explain` for each refusal. It leaves the brokers read-only.
async fn assert_logs_are_explained(cluster: &Cluster, root: &str, alice: &str) {
    let log = |who| LoggedProducer::signed(cluster, "closed", who).send_last();
    log(None).assert_explained(&["credentials"], "credentials");
    log(Some((root, "guess"))).assert_explained(&["credentials"], "credentials");
    log(Some(("nobody01", "secret"))).assert_explained(&["credentials", "unknown-user"], "credentials");
    log(Some((alice, "alicesecret"))).assert_explained(&["no-permission"], "permission");
    for broker in cluster.brokers() {
        call_as(root, broker, UPDATE_BROKER_CONFIG, ("", ""), "brokerPermission=4").await;
    }
    // The brokers store messages until the name server has the new permission.
    let refused =
        || Some(log(Some((root, "rootsecret")))).filter(|log| log.has_failed).ok_or("stored".to_owned());
    let log = wait_for("a refused send", 3 * BUDGET, refused).unwrap_or_else(|error| panic!("{error}"));
    log.assert_explained(&["topic-closed"], "all its brokers are closed");
}

async fn stop_creating_groups(cluster: &Cluster, root: &str) {
    for broker in cluster.brokers() {
        call_as(root, broker, UPDATE_BROKER_CONFIG, ("", ""), "autoCreateSubscriptionGroup=false").await;
    }
}

/// User name and secret.
type Credentials<'a> = (&'a str, &'a str);

fn client_of(cluster: &Cluster, (name, secret): Credentials<'_>) -> Client {
    let signer = AclSigner::new(name, secret).expect("neither is empty");
    let client = Client::builder().namesrv(&cluster.namesrv().to_string()).signer(Arc::new(signer));
    client.build().expect("the settings are valid")
}

/// Starts a producer with a transaction checker, with the right secret and with a wrong one.
async fn assert_only_a_known_checker_starts(cluster: &Cluster, (name, secret): Credentials<'_>) {
    let start = async |secret| {
        let producer =
            client_of(cluster, (name, secret)).producer("checking").topics(["open"]).timeout(BUDGET);
        let producer = producer.transaction_checker(async |_| TransactionState::Unknown);
        producer.build().expect("the settings are valid").start().await
    };
    start(secret).await.unwrap_or_else(|error| panic!("{error}"));
    let error = start("guess").await.expect_err("no broker can ask the checker");
    assert!(error.to_string().contains("signature failed"), "{error}");
}

/// Creates a topic, which both brokers must refuse.
async fn assert_creates_no_topic(client: &Client, remark: &str) {
    let (admin, one) = (client.admin().timeout(BUDGET), NonZeroU16::new(1).expect("not zero"));
    let error = admin.create_topic("new", one, &BrokerSelection::All).await.expect_err(remark).to_string();
    assert!(error.starts_with("2 of 2 brokers have not created the topic"), "{error}");
    assert_eq!(error.matches(remark).count(), 2, "{error}");
}

/// Sends until both brokers have stored a message.
async fn assert_stored(cluster: &Cluster, who: Credentials<'_>, topic: &str) {
    let producer = producer_of(cluster, Some(who)).await;
    let mut brokers = Vec::new();
    for _ in 0..8 {
        let receipt =
            producer.send(Message::new(topic, "body")).await.unwrap_or_else(|error| panic!("{error}"));
        brokers.push(receipt.broker().to_owned());
    }
    brokers.sort();
    brokers.dedup();
    assert_eq!(brokers, ["broker-a", "broker-b"]);
}

/// Only broker-a knows the user.
async fn assert_sends_reach_the_broker_with_the_user(cluster: &Cluster) {
    cluster.wait_for_route("closed", |_| true).unwrap_or_else(|error| panic!("{error}"));
    let producer = producer_of(cluster, Some(("newcomer", "newsecret"))).await;
    let mut refusals = 0;
    for _ in 0..16 {
        let receipt =
            producer.send(Message::new("closed", "body")).await.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(receipt.broker(), "broker-a");
        refusals += receipt.attempts().len() - 1;
    }
    assert!(refusals > 0, "some sends begin at broker-b");
}

/// Sends a message, which each broker must refuse once.
async fn assert_refused(
    cluster: &Cluster,
    who: Option<Credentials<'_>>,
    topic: &str,
    (status, text): (i32, &str),
) {
    let producer = producer_of(cluster, who).await;
    let message = Message::new(topic, "body").with_tag("标签").with_keys(["k1", "k2"]);
    let error = producer.send(message).await.expect_err(text);
    let SendErrorKind::Answer { code, remark } = error.kind() else { panic!("{error}") };
    assert!(code.0 == status && remark.starts_with(text), "{error}");
    let [first, attempt] = error.attempts() else { panic!("{error}") };
    assert_ne!(first.broker(), attempt.broker());
    assert_eq!((error.certainty(), attempt.certainty()), (Certainty::Refused, Some(Certainty::Refused)));
    let (_, secret) = who.unwrap_or(("", "no secret"));
    assert!(!format!("{error} {error:?} {error:#?}").contains(secret));
    wait_until_idle(&producer);
}

async fn producer_of(cluster: &Cluster, who: Option<Credentials<'_>>) -> Producer {
    let mut builder = producer(cluster.namesrv());
    if let Some((name, secret)) = who {
        builder = builder.signer(Arc::new(AclSigner::new(name, secret).expect("neither is empty")));
    }
    started(builder).await
}

/// Sends a signed administrative request to the broker.
async fn call_as(root: &str, broker: SocketAddr, code: Code, field: (&str, &str), body: &'static str) {
    let signer = AclSigner::new(root, "rootsecret").expect("neither is empty");
    let transport = Transport::builder(TransportConfig::default()).signer(Arc::new(signer));
    let transport = transport.build().expect("the settings are valid");
    let request =
        Request { code, header: &Field(field.0, field.1), body: Bytes::from_static(body.as_bytes()) };
    let options = CallOptions::from(RequestDeadline::after(BUDGET));
    let answer = transport.call(&broker.into(), request, options).await.expect("a running broker").response;
    assert_eq!(answer.code(), Code::SUCCESS, "{:?}", answer.remark());
    transport.close(Duration::ZERO).await;
}

/// A header with one field.
struct Field<'a>(&'a str, &'a str);

impl Header for Field<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str(self.0, self.1);
    }
}

fn with_access_control(settings: fn(BrokerSpec) -> BrokerSpec) -> Vec<BrokerSpec> {
    ["broker-a", "broker-b"].map(|name| settings(serving_consumers(name))).into()
}

fn version_five(broker: BrokerSpec) -> BrokerSpec {
    let provider = "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider";
    let policies = "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider";
    broker
        .with("authenticationEnabled", "true")
        .with("authenticationMetadataProvider", provider)
        .with("initAuthenticationUser", r#"{"username":"root","password":"rootsecret"}"#)
        .with("innerClientAuthenticationCredentials", r#"{"accessKey":"inner","secretKey":"innersecret"}"#)
        .with("authorizationEnabled", "true")
        .with("authorizationMetadataProvider", policies)
}

fn version_four(broker: BrokerSpec) -> BrokerSpec {
    broker.with("aclEnable", "true").with_file("conf/plain_acl.yml", ACCOUNTS)
}

const ALICE: &str =
    r#"{"username":"alice","password":"alicesecret","userType":"Normal","userStatus":"enable"}"#;
const ACCOUNTS: &str = "globalWhiteRemoteAddresses:
accounts:
  - accessKey: rootuser
    secretKey: rootsecret
    whiteRemoteAddress:
    admin: true
  - accessKey: alice01
    secretKey: alicesecret
    whiteRemoteAddress:
    admin: false
    defaultTopicPerm: DENY
    defaultGroupPerm: DENY
    topicPerms:
      - open=PUB|SUB
    groupPerms:
      - fenced=SUB
      - missing=SUB
      - absent=SUB
      - timed=SUB
";

// Names from Apache's `RequestCode`.
const UPDATE_BROKER_CONFIG: Code = Code(25);
const DELETE_TOPIC_IN_BROKER: Code = Code(215);
const CREATE_USER: Code = Code(3001);
const CREATE_ACL: Code = Code(3006);
