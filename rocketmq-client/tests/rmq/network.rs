//! `--map` and `--socks5`: brokers that cannot be reached at the address that they announce.

use std::net::SocketAddr;

use rocketmq_transport::test_support::serve_socks5;
use serde_json::Value;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

use crate::{
    fixtures::closed_port,
    process::{ProcessOutput, RunningProcess, command, rmq},
};

/// A running `rmq broker`, the address of its name server, and the one that the broker announces.
async fn broker() -> (RunningProcess, String, String) {
    let mut broker = RunningProcess::start("broker --topic t:1");
    let namesrv = broker.out.next_line().await.expect("a line").expect("the address");
    let route = rmq(&format!("route --namesrv {namesrv} --topic t --output json")).await;
    let route: Value = serde_json::from_str(&route.out).expect("an object");
    let announced = route["brokers"][0]["master"].as_str().expect("an address").to_owned();
    (broker, namesrv, announced)
}

/// Forwards one connection after the other from a port of `[::1]` to `target`, as port forwarding does.
async fn forward(target: String) -> SocketAddr {
    let listener = TcpListener::bind("[::1]:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = TcpStream::connect(&target).await.expect("a broker");
            tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
        }
    });
    address
}

#[tokio::test]
async fn a_mapped_broker_is_reached_through_a_forwarded_port() {
    let (_broker, namesrv, announced) = broker().await;
    let forwarded = forward(announced.clone()).await;
    let namesrv = forward(namesrv).await;
    let map = format!("--map {announced}={forwarded}");
    for line in [
        format!("produce --namesrv {namesrv} --topic t {map} --output json"),
        format!("offsets --namesrv {namesrv} --topic t {map}"),
        format!(
            "consume --namesrv {namesrv} --topic t --group g --from earliest --count 1 --idle-timeout 20 {map}"
        ),
        format!("topic create --namesrv {namesrv} --topic other {map}"),
    ] {
        let ended = rmq(&line).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    }
    let (_socket, closed) = closed_port();
    let map = format!("--map {announced}={closed}");
    let ended = rmq(&format!("produce --namesrv {namesrv} --topic t --when-unreachable fail {map}")).await;
    assert_eq!(ended.code, Some(1), "the broker is only known at {closed}: {ended:?}");
    assert!(ended.err.contains(&closed.to_string()) && !ended.err.contains(&announced), "{ended:?}");
}

#[tokio::test]
async fn a_proxy_resolves_the_name_server_and_reaches_the_broker() {
    let (_broker, namesrv, announced) = broker().await;
    let listener = TcpListener::bind("[::1]:0").await.expect("a free port");
    let proxy = listener.local_addr().expect("an address");
    let (known, broker) = (namesrv.clone(), announced.clone());
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let wanted = serve_socks5(&mut near, Some(("user", "secret")), 0)
                .await
                .expect("a client with credentials");
            let target = if wanted == "names.internal:9876" { known.clone() } else { wanted };
            assert!(target == known || target == broker, "{target}");
            let mut far = TcpStream::connect(target).await.expect("a server");
            tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
        }
    });
    let proxied = format!("--namesrv names.internal:9876 --topic t --socks5 user@{proxy}");
    for line in [format!("produce {proxied} -vvv"), format!("offsets {proxied} -vvv")] {
        let ended = command(line.split(' ')).env("RMQ_SOCKS5_PASSWORD", "secret\r").output().await;
        let ended = ProcessOutput::from(ended.unwrap());
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        assert!(!ended.err.contains("secret"), "{ended:?}");
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn an_invalid_map_or_proxy_is_named_without_the_password() {
    for (arguments, error) in [
        ("--map a:1=b", r#""a:1=b" in the address map has a port on one side only"#),
        (
            "--map a=b --map a=c",
            r#""a=c" in the address map replaces an address that another entry replaces, too"#,
        ),
        ("--socks5 user:secret@127.0.0.1:1", "--socks5 takes no password"),
        ("--socks5 secret@127.0.0.1:1", "needs the password in RMQ_SOCKS5_PASSWORD"),
        ("--socks5 user:secret:proxy:1", "--socks5 is written as [USER@]HOST:PORT: "),
        ("--socks5 proxy", "--socks5 is written as [USER@]HOST:PORT: the port is missing"),
    ] {
        for command in ["produce", "offsets", "route"] {
            let ended = rmq(&format!("{command} --namesrv ns:1 --topic t {arguments}")).await;
            assert_eq!((ended.code, ended.out.as_str()), (Some(2), ""), "{arguments}: {ended:?}");
            assert!(ended.err.contains(error) && !ended.err.contains("secret"), "{ended:?}");
        }
    }
}
