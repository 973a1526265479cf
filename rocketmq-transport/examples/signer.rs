//! A signer that waits for a token, and a server that checks it. The wait is part of the request's deadline.

use std::{
    error::Error,
    fmt,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use rocketmq_transport::{
    Certainty, Code, Command, Peer, Request, RequestDeadline, Response, Server, ServerConfig, SignError,
    Signer, Signing, Transport, TransportConfig,
};
use tokio::sync::watch;

const ECHO: Code = Code(9000);
const NO_PERMISSION: Code = Code(16);

/// Adds the current token to each request. Another task fetches and renews it.
struct TokenSigner {
    /// Empty until the first token has arrived.
    token: watch::Receiver<String>,
}

impl Signer for TokenSigner {
    fn max_header_bytes(&self) -> usize {
        256
    }

    fn sign<'a>(&'a self, _: &'a Request<'a>) -> Signing<'a> {
        let mut receiver = self.token.clone();
        Signing::Pending(Box::pin(async move {
            let token = receiver.wait_for(|token| !token.is_empty()).await;
            let token = token.map_err(|error| -> SignError { Arc::new(error) })?;
            Ok(vec![("Token".into(), token.clone())])
        }))
    }
}

// A derived `Debug` would show the token.
impl fmt::Debug for TokenSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenSigner").finish_non_exhaustive()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = Server::bind(([127, 0, 0, 1], 0).into(), Arc::new(echo), ServerConfig::default()).await?;
    let peer = Peer::from(server.local_addr());
    let (renewals, token) = watch::channel(String::new());
    let signer = Arc::new(TokenSigner { token });
    let transport = Transport::builder(TransportConfig::default()).signer(signer).build()?;
    let request = Request::new(ECHO, &()).with_body("two apples");

    let unsigned = transport.call(&peer, request.clone(), Duration::from_millis(100)).await;
    let error = unsigned.expect_err("there is no token yet");
    assert_eq!(error.certainty(), Certainty::NotSent);
    println!("{error}");

    // The next two calls share one deadline.
    let deadline = RequestDeadline::until(Instant::now() + Duration::from_secs(30));

    renewals.send("outdated".to_owned())?;
    let refused = transport.call(&peer, request.clone(), deadline).await?.response;
    assert_eq!(refused.code(), NO_PERMISSION);
    assert_eq!(refused.remark().as_deref(), Some("unknown token"));

    renewals.send("sesame".to_owned())?;
    let accepted = transport.call(&peer, request, deadline).await?.response;
    assert_eq!(accepted.code(), Code::SUCCESS);
    assert_eq!(accepted.field("user").as_deref(), Some("shop"));
    assert_eq!(accepted.body(), b"two apples");
    println!("the server has accepted the second token");
    Ok(())
}

async fn echo(request: Command, _: SocketAddr) -> Option<Response> {
    if request.field("Token").as_deref() != Some("sesame") {
        return Some(Response::new(NO_PERMISSION).with_remark("unknown token"));
    }
    Some(Response::success().with_header([("user", "shop")]).with_body(request.body_bytes()))
}

#[test]
fn it_runs() -> Result<(), Box<dyn Error>> {
    main()
}
