//! Asks a name server for a topic's route.
//!
//! The example starts its own name server unless `NAMESRV_ADDR` is set.

use std::{env, error::Error, net::SocketAddr, sync::Arc, time::Duration};

use rocketmq_transport::{
    Code, Command, Peer, Request, Response, Server, ServerConfig, Transport, TransportConfig,
};

const GET_ROUTEINFO_BY_TOPIC: Code = Code(105);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server =
        Server::bind(([127, 0, 0, 1], 0).into(), Arc::new(name_server), ServerConfig::default()).await?;
    let address = env::var("NAMESRV_ADDR").ok().filter(|_| !cfg!(test));
    let peer: Peer = address.unwrap_or_else(|| server.local_addr().to_string()).parse()?;

    let transport = Transport::new(TransportConfig::default())?;
    // This topic exists on every broker that creates topics on demand.
    let request = Request::new(GET_ROUTEINFO_BY_TOPIC, &[("topic", "TBW102")]);
    let completed = transport.call(&peer, request, Duration::from_secs(30)).await?;

    // A call returns `Ok` for any response, so check the status.
    let response = &completed.response;
    if response.code() != Code::SUCCESS {
        return Err(format!("the name server has answered {}", response.code()).into());
    }
    println!("{}", String::from_utf8_lossy(response.body()));
    println!("stages: {}", completed.clock);
    Ok(())
}

async fn name_server(request: Command, _: SocketAddr) -> Option<Response> {
    if request.code() != GET_ROUTEINFO_BY_TOPIC || request.field("topic").as_deref() != Some("TBW102") {
        return Some(Response::not_supported(request.code()));
    }
    let route = r#"{"brokerDatas":[{"brokerName":"broker-a","brokerAddrs":{"0":"10.0.0.7:10911"}}]}"#;
    Some(Response::success().with_body(route))
}

#[test]
fn it_runs() -> Result<(), Box<dyn Error>> {
    main()
}
