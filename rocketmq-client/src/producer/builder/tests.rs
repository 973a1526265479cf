//! Validation of the producer's settings.

use super::*;
use crate::producer::Producer;

fn builder(group: &str) -> ProducerBuilder {
    Producer::builder(group).namesrv("127.0.0.1:9876")
}

fn batching(set: impl Fn(&mut AutoBatch)) -> ProducerBuilder {
    let mut batch = AutoBatch::default();
    set(&mut batch);
    builder("g").auto_batch(batch)
}

#[test]
fn each_wrong_setting_has_its_own_error() {
    let mut config = TransportConfig::default();
    config.max_tombstones = 0;
    for (builder, expected) in [
        (builder(" "), "the producer group is blank"),
        (builder(&"g".repeat(121)), "the producer group has 121 characters, at most 120 are allowed"),
        (builder("a.b"), "the producer group contains '.'; letters, digits, %, |, _ and - are allowed"),
        (builder("DEFAULT_PRODUCER"), "the producer group DEFAULT_PRODUCER is reserved"),
        (builder("g").namesrv(" ; ,"), "no name server is configured"),
        (builder("g").name_servers([]), "no name server is configured"),
        (
            builder("g").namesrv("a:1;b"),
            "a name server cannot be used: \"b\" is not host:port: the port is missing",
        ),
        (builder("g").address_map("a:1=b"), "\"a:1=b\" in the address map has a port on one side only"),
        (builder("g").topics(["ok", ""]), "a topic cannot be used: the topic is blank"),
        (builder("g").timeout(Duration::ZERO), "timeout must be longer than zero"),
        (builder("g").attempts(0), "attempts must be at least 1"),
        (builder("g").attempt_timeout(Duration::ZERO), "attempt_timeout must be longer than zero"),
        (builder("g").max_message_size(0), "max_message_size must be at least 1"),
        (builder("g").max_message_size(16 << 20), "max_message_size must be less than max_frame_bytes"),
        (batching(|batch| batch.max_messages = 0), "max_messages must be at least 1"),
        (batching(|batch| batch.max_bytes = 0), "max_bytes must be at least 1"),
        (batching(|batch| batch.max_delay = Duration::from_secs(3)), "max_delay must be less than timeout"),
        (builder("g").transport(config), "max_tombstones must be at least 1"),
    ] {
        assert_eq!(builder.build().unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_setting_of_the_client_is_refused_on_a_producer_of_an_existing_client() {
    let mut settings = ClientSettings::default();
    settings.parse_name_servers("127.0.0.1:9876");
    let client = Arc::new(ClientCore::new(settings).unwrap());
    let builder = || ProducerBuilder::of_client("g".into(), client.clone());
    assert!(builder().build().is_ok());
    let error = builder().transport(TransportConfig::default()).namesrv("a:1").build().unwrap_err();
    assert_eq!(error, BuildError::ClientSetting { setting: "transport" });
    assert_eq!(error.to_string(), "transport is a client setting: set it on the client's builder");
}
