//! Files that cannot be used, and files that change.

use std::{fs, sync::Arc};

use rocketmq_transport::{TcpConnector, TlsConfig, TlsConfigError, TlsConnector, test_support::Authority};

use super::{connector, exchange, server::Server, trusting};

fn error(config: TlsConfig) -> TlsConfigError {
    TlsConnector::new(config, Arc::new(TcpConnector::new())).expect_err("settings that cannot be used")
}

#[test]
fn each_file_that_cannot_be_used_is_named_with_its_fault() {
    let authority = Authority::new();
    let file = |name: &str, content: &str| {
        let file = authority.file(name);
        fs::write(&file, content).unwrap();
        file
    };
    let [own, other] = ["own", "other"].map(|host| authority.issue(&[host]));
    let (empty, text) = (file("empty", ""), file("text", "no PEM"));
    let torn = file("torn", "-----BEGIN CERTIFICATE-----\nAAAA\n");
    let locked =
        file("locked", "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n");
    let huge = file("huge", &" ".repeat((16 << 20) + 1));
    let missing = authority.file("missing");
    let folder = missing.parent().expect("a folder").to_owned();
    let roots = |file| error(TlsConfig::new().root_certificates(file));
    let certificate = |file| error(TlsConfig::new().client_certificate(file, &own.key));
    let key = |file| error(TlsConfig::new().client_certificate(&own.certificate, file));
    for (error, fault) in [
        (roots(&missing), "missing cannot be read: No such file"),
        (roots(&empty), "empty has no certificate"),
        (roots(&text), "text has no certificate"),
        (roots(&torn), "a certificate in "),
        (roots(&own.key), "has no certificate"),
        (roots(&huge), "huge cannot be read: it is larger than 16 MiB"),
        (roots(&folder), "cannot be read: Is a directory"),
        (certificate(&missing), "<client_certificate> cannot be read: No such file"),
        (certificate(&empty), "empty has no certificate"),
        (certificate(&text), "text has no certificate"),
        (certificate(&torn), "a certificate in "),
        (key(&missing), "<client_key> cannot be read: No such file"),
        (key(&empty), "empty has no private key"),
        (key(&text), "text has no private key"),
        (key(&own.certificate), "has no private key"),
        (key(&locked), "has a password"),
        (key(&other.key), "does not belong to the certificate"),
        (error(TlsConfig::new().server_name("not a name")), "\"not a name\" is neither"),
    ] {
        assert!(error.to_string().contains(fault), "{fault}: {error}");
    }
}

#[test]
fn a_key_never_appears_in_debug_output() {
    let authority = Authority::new();
    let issued = authority.issue(&["client"]);
    let key = fs::read_to_string(&issued.key).unwrap();
    let config = trusting(&authority).client_certificate(issued.certificate, &issued.key);
    let output = format!("{:#?}", connector(config));
    for line in key.lines().filter(|line| !line.starts_with("--")) {
        assert!(!output.contains(line), "{output}");
    }
}

#[tokio::test]
async fn renewed_certificates_are_used_without_a_restart_and_unusable_ones_are_not() {
    let (old, new) = (Authority::new(), Authority::new());
    let servers = [Server::start(&old).await, Server::start(&new).await];
    let root = old.file("current.pem");
    fs::copy(old.root(), &root).unwrap();
    let connector = connector(TlsConfig::new().root_certificates(&root));
    let accepts = async |server| exchange(&connector, server).await.is_ok();
    assert_eq!((accepts(&servers[0]).await, accepts(&servers[1]).await), (true, false));
    fs::copy(new.root(), &root).unwrap();
    assert!(accepts(&servers[1]).await);
    fs::write(&root, "half a file").unwrap();
    assert!(accepts(&servers[1]).await);
}
