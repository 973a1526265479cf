//! `--config`: the connection from the settings file of a service.

use std::fs;

use rocketmq_client::EmbeddedBroker;
use tempfile::tempdir;

use crate::process::{ProcessOutput, command};

/// Lists the topics with a settings file of this name and content.
async fn list(name: &str, content: impl AsRef<[u8]>, more: &str) -> ProcessOutput {
    let folder = tempdir().expect("a folder");
    fs::write(folder.path().join(name), content).expect("a file");
    let words = ["topic", "list", "--config", name].into_iter().chain(more.split_whitespace());
    command(words).current_dir(&folder).output().await.expect("the program starts").into()
}

#[tokio::test]
async fn each_format_is_read_from_its_section_and_options_win() {
    let broker =
        EmbeddedBroker::builder().topic("shop%orders", 1).topic("bank%fees", 1).start().await.unwrap();
    let namesrv = broker.namesrv();
    let toml = format!("released = 2026-12-01\n[app.mq]\nnamesrv = \"{namesrv}\"\nnamespace = \"shop\"\n");
    let yaml = format!(
        "\u{feff}8080: web\r\nbase: &base\r\n  namespace: shop\r\nmq:\r\n  <<: *base\r\n  namesrv: [{namesrv}]\r\n"
    );
    let json = format!(r#"{{"namesrv": "{namesrv}", "namespace": "shop"}}"#);
    let both = format!(r#"{{"a": {json}, "b": {{"namesrv": "{namesrv}", "namespace": "bank"}}}}"#);
    let outdated = r#"{"client": {"namesrv_url": "http://127.0.0.1:1/", "namespace": "shop"}}"#.to_owned();
    let off = format!("namesrv: {namesrv}\nnamespace: shop\nnamespace_v2: false\ntrace_topic: false\ntls:\n");
    for (name, content, more, topic) in [
        ("a.yaml", &off, "", "orders"),
        ("a.toml", &toml, "", "orders"),
        ("a.YML", &yaml, "", "orders"),
        ("a.json", &json, "", "orders"),
        ("a.json", &json, "--config-section . --namespace bank", "fees"),
        ("a.json", &both, "--config-section b", "fees"),
        ("a.json", &outdated, &format!("--namesrv {namesrv}"), "orders"),
    ] {
        let listed = list(name, content, more).await;
        let topics = Vec::from_iter(["orders", "fees"].into_iter().filter(|it| listed.out.contains(it)));
        assert_eq!((listed.code, topics), (Some(0), vec![topic]), "{content}: {listed:?}");
    }
    let utf16 = Vec::from_iter(format!("\u{feff}{toml}").encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(list("a.toml", utf16, "").await.code, Some(0));
}

#[tokio::test]
async fn a_file_that_is_not_understood_names_the_key_and_never_a_secret() {
    let long = "#".repeat((1 << 20) + 1);
    for (name, content, more, expected) in [
        ("a.toml", "[mq]\nnamesrv = 'a:1'\nsecret_key = \"31337\n", "", "not valid TOML in line 3"),
        ("a.yaml", "mq:\n  namesrv: a:1\n  secret_key: *31337\n", "", "not valid YAML in line 3"),
        ("a.json", "{\n\"secret_key\": 31337x}", "", "not valid JSON in line 2"),
        (
            "a.yaml",
            "mq: {namesrv: 'a:1', secret_key: 31337}",
            "",
            "`mq.secret_key`: unknown key, expected one of `namesrv`",
        ),
        ("a.yaml", "mq: {namesrv: 'a:1', secret_key:31337}", "", "`mq.secret_key`: unknown key"),
        (
            "a.yaml",
            "namesrv: a:1\ncredentials: {access_key: a, secret_key: 31337}",
            "",
            "`credentials`: invalid credentials",
        ),
        (
            "a.yaml",
            "namesrv: a:1\ncredentials: {access_key: a, k31337}",
            "",
            "`credentials`: invalid credentials",
        ),
        ("a.yaml", "namesrv_url: 31337.5", "", "`namesrv_url`: expected a URL"),
        ("a.yaml", "namesrv: a:1\nnamespace: 0x31337", "", "`namespace`: expected a namespace"),
        (
            "a.yaml",
            "namesrv: a:1\ntransport: {connect_timeout: [31337]}",
            "",
            "`transport.connect_timeout`: expected",
        ),
        (
            "a.yaml",
            "namesrv: a:1\ntls: {client_key: a.pem}",
            "",
            "`tls`: `client_certificate` and `client_key` need each other",
        ),
        ("a.yaml", "a: {namesrv: 'a:1'}\nb: {namesrv: 'b:1'}", "", "choose one with --config-section: a, b"),
        ("a.yaml", "a: {namesrv: 'a:1'}", "--config-section a.namesrv", "it has no section `a.namesrv`"),
        ("a.yaml", "", "", "no section has `namesrv`"),
        ("a.ini", "namesrv=a:1", "", "has to end with .toml"),
        ("a.toml", &long, "", "longer than 1 MiB"),
    ] {
        let ended = list(name, content, more).await;
        assert!(ended.code == Some(2) && ended.err.starts_with(&format!("error: {name}: ")), "{ended:?}");
        assert!(ended.err.contains(expected) && !ended.err.contains("31337"), "{expected}: {ended:?}");
    }
}
