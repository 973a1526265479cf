//! Where the addresses of the name servers are from.

use rocketmq_client::EmbeddedBroker;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use crate::{
    fixtures::closed_port,
    process::{ProcessOutput, command, rmq},
};

#[tokio::test]
async fn the_environment_has_the_default_name_servers() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let run = async |args: &str, variable: &str| -> ProcessOutput {
        command(args.split_whitespace()).env("NAMESRV_ADDR", variable).output().await.unwrap().into()
    };
    let namesrv = broker.namesrv().to_string();
    let listed = run("topic list", &namesrv).await;
    assert_eq!((listed.code, listed.out.as_str()), (Some(0), "t\n"), "{listed:?}");
    assert_eq!(run(&format!("topic list --namesrv {namesrv}"), "nobody:1").await.code, Some(0));
    assert_eq!(run("topic list", &format!("http://{namesrv}")).await.code, Some(0));
    assert_eq!(run(&format!("topic list --namesrv http://{namesrv}/"), "").await.code, Some(0));
    assert_eq!(run("produce --embedded", "nobody").await.code, Some(0));
    let invalid = run("topic list", "nobody").await;
    assert_eq!(invalid.code, Some(2), "{invalid:?}");
    assert!(invalid.err.contains("a name server cannot be used: \"nobody\" is not host:port"), "{invalid:?}");
}

#[tokio::test]
async fn a_url_returns_the_name_servers() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let web = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let line = format!("topic list --namesrv-url http://{}/list", web.local_addr().unwrap());
    let serve = async {
        let (mut stream, _) = web.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1_024]).await.unwrap() > 0);
        let response = format!("HTTP/1.0 200 OK\r\n\r\n{}\n", broker.namesrv());
        stream.write_all(response.as_bytes()).await.unwrap();
    };
    let (listed, ()) = tokio::join!(rmq(&line), serve);
    assert_eq!((listed.code, listed.out.as_str()), (Some(0), "t\n"), "{listed:?}");
}

#[tokio::test]
async fn a_url_needs_no_path_and_a_valid_port() {
    let (_socket, closed) = closed_port();
    for (url, code, error) in
        [(format!("{closed}?unit=a"), 1, "no name server"), ("127.0.0.1:99999".into(), 2, "port")]
    {
        let ended = rmq(&format!("topic list --namesrv-url http://{url} --timeout 1s")).await;
        assert!(ended.code == Some(code) && ended.err.contains(error), "{ended:?}");
    }
}
