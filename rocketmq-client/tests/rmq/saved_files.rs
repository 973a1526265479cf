//! Files and variables as Windows and editors save them.

use std::fs;

use rocketmq_client::EmbeddedBroker;
use rocketmq_transport::{
    AclSigner,
    test_support::{Authority, TlsServer},
};
use tempfile::tempdir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use crate::{
    fixtures::file_in,
    process::{command, rmq, rmq_with_input},
    stub_broker::StubBroker,
};

fn saved(text: &str) -> [Vec<u8>; 6] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [
        text.replace('\n', "\r\n").into(),
        format!("\n{}", text.replace('\n', "\r\r\n\n")).into(),
        text.trim_end().into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into(),
    ]
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn lines_are_sent_as_those_of_the_clean_file() {
    let long = "苹果🍎".repeat(2_000);
    for (option, text, bodies) in [
        ("", &*format!("上\n b \n{long}\n"), &["上", " b ", &long][..]),
        ("--base64", "YQ== \n \nYg==\n", &["a", "b"]),
        ("--input json", "{\"body\":\"ä\\r\"}\n \n", &["ä\r"]),
    ] {
        for (variant, input) in saved(text).iter().enumerate() {
            let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
            let line =
                format!("produce --namesrv {} --topic t --concurrency 1 --file - {option}", broker.namesrv());
            let ended = rmq_with_input(&line, input).await;
            assert_eq!((ended.code, &*ended.err), (Some(0), ""), "{option} {variant}");
            let stored: Vec<_> = broker.stored("t").into_iter().map(|message| message.body).collect();
            assert!(stored == bodies, "{option} {variant}");
        }
    }
}

#[tokio::test]
async fn a_line_end_does_not_count_towards_the_limit() {
    let input = [&vec![b'x'; 4 << 20][..], b"\r\n"].concat();
    let ended = rmq_with_input("produce --embedded --file -", &input).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn damaged_or_doubtful_text_is_reported_unless_it_is_raw() {
    for (input, code, said) in [
        (&b"\xff\xfea\0\n\0b"[..], 1, "line 2: it has the byte order mark of UTF-16"),
        (b"\xff\xfe\0\xd8a\0", 1, "not valid UTF-16"),
        (b"\xff\xfe\0\0a\0\0\0", 1, "UTF-32"),
        (b"a\0b\0", 0, "UTF-16 without a byte order mark"),
        (b"a\rb\r", 0, "carriage returns without line feeds"),
        (br#"{"msg_id":"1","body":"a"}"#, 0, "--input json"),
    ] {
        let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
        let line = format!("produce --namesrv {} --concurrency 1 --file -", broker.namesrv());
        let ended = rmq_with_input(&format!("{line} --topic other"), input).await;
        assert!(ended.code == Some(code) && ended.err.contains(said), "{ended:?}");
        assert_eq!(rmq_with_input(&format!("{line} --topic t --raw"), input).await.err, "");
        let stored: Vec<_> = broker.stored("t").iter().map(|message| message.body.to_vec()).collect();
        assert_eq!(stored.join(&b'\n'), input);
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_secret_key_signs_as_the_clean_one() {
    let (server, broker) = StubBroker::start(Some(AclSigner::new("me", "hu sh").unwrap())).await;
    broker.allowed.add_permits(100);
    let folder = tempdir().expect("a temporary folder");
    let path = file_in(&folder, "secret");
    let line = format!("produce --namesrv {} --topic t --access-key me", server.local_addr());
    for content in saved("hu sh \n") {
        fs::write(&path, &content).unwrap();
        let ended = rmq(&format!("{line} --secret-key-file {path}")).await;
        assert_eq!(ended.code, Some(0), "{content:?}: {ended:?}");
    }
    let ended = command(line.split(' ')).env("RMQ_SECRET_KEY", "\u{feff}hu sh\r").output().await.unwrap();
    assert!(ended.status.success(), "{ended:?}");
    fs::write(&path, "me\nhu sh\n").unwrap();
    let ended = rmq(&format!("{line} --secret-key-file {path}")).await;
    assert!(ended.code == Some(2) && ended.err.contains("one line"), "{ended:?}");
}

#[tokio::test]
async fn certificates_and_keys_are_read_also_indented_or_concatenated() {
    let (authority, other) = (Authority::new(), Authority::new());
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let server = TlsServer::new(&authority.issue(&["127.0.0.1"]), Some(&authority));
    let relay = server.relay(broker.namesrv().as_str().parse().unwrap()).await.unwrap();
    let client = authority.issue(&["client"]);
    let files = [authority.root(), client.certificate, client.key];
    let [ca, certificate, key] = files.each_ref().map(|file| file.display());
    let line =
        format!("route --namesrv {relay} --topic t --tls-ca {ca} --tls-cert {certificate} --tls-key {key}");
    let mut texts = files.each_ref().map(|file| fs::read_to_string(file).unwrap().replace('\n', " \n\t"));
    texts[0] = format!("{}\u{feff}{}", fs::read_to_string(other.root()).unwrap().trim_end(), texts[0]);
    for variant in 0..saved("").len() {
        for (file, text) in files.iter().zip(&texts) {
            fs::write(file, &saved(text)[variant]).unwrap();
        }
        let ended = rmq(&line).await;
        assert_eq!(ended.code, Some(0), "{variant}: {ended:?}");
    }
}

#[tokio::test]
async fn a_served_list_of_name_servers_is_read() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let web = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let line = format!("topic list --namesrv-url http://{}/list", web.local_addr().unwrap());
    for list in saved(&format!("{}; \n", broker.namesrv())) {
        let serve = async {
            let (mut stream, _) = web.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1_024]).await.unwrap() > 0);
            stream.write_all(&[b"HTTP/1.0 200 OK\r\n\r\n", &list[..]].concat()).await.unwrap();
        };
        let (ended, ()) = tokio::join!(rmq(&line), serve);
        assert_eq!(ended.code, Some(0), "{list:?}: {ended:?}");
    }
}

#[tokio::test]
async fn edited_broadcast_offsets_are_read() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let target = format!("--namesrv {} --topic t", broker.namesrv());
    rmq_with_input(&format!("produce {target} --file - --concurrency 1"), b"a\nb\n").await;
    let folder = tempdir().expect("a temporary folder");
    let path = file_in(&folder, "offsets");
    let text =
        r#"{"version":1,"group":"g","offsets":[{"topic":"t","broker":"broker-0","queue":0,"offset":1}]}"#;
    let [.., utf_16, _] = saved(text);
    fs::write(&path, utf_16).unwrap();
    let ended =
        rmq(&format!("consume {target} --group g --mode group --broadcast {path} --from earliest --count 1"))
            .await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "b\n"), "{ended:?}");
}
