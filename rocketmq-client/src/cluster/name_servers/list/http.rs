//! Fetching a list of name servers over HTTP.

use std::{error::Error, io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::{
    Request, StatusCode,
    client::conn::http1::{SendRequest, handshake},
    header::{HOST, LOCATION},
};
use hyper_util::rt::TokioIo;
use rocketmq_transport::{Connector, DialOptions, Excerpt, Peer, PeerError, RequestDeadline, text};
use tokio::time::Instant;

use super::url::ListUrl;
use crate::{error::operation::OperationError, runtime::time::until};

/// Why fetching the list failed.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("no connection")]
    Connect(#[source] io::Error),
    #[error("the HTTP exchange failed")]
    Exchange(#[source] hyper::Error),
    #[error("the status is {0}")]
    Status(StatusCode),
    #[error("the status is {status}, to {location}, and redirects are not followed")]
    Redirect { status: StatusCode, location: String },
    #[error("the response ended early")]
    Cut(#[source] Box<dyn Error + Send + Sync>),
    #[error("the response is longer than {MAX_BYTES} bytes")]
    TooLong,
    #[error("the response has no address")]
    Empty,
    #[error("the response is not a list of addresses")]
    Invalid(#[source] PeerError),
}

/// Fetches the list at `url`. Never empty.
pub(super) async fn fetch(url: &ListUrl, connector: &dyn Connector) -> Result<Vec<Peer>, OperationError> {
    let began = Instant::now();
    let deadline = RequestDeadline::from(began, TIMEOUT);
    match until(deadline.at(), get(url, connector, deadline)).await {
        Some(fetched) => {
            fetched.map_err(|error| OperationError::NoNameServerList { reason: Arc::new(error) })
        }
        None => Err(OperationError::Silent { elapsed: began.elapsed() }),
    }
}

async fn get(
    url: &ListUrl,
    connector: &dyn Connector,
    deadline: RequestDeadline,
) -> Result<Vec<Peer>, FetchError> {
    let stream = connector.connect(url.peer(), DialOptions::from(deadline)).await;
    let stream = TokioIo::new(stream.map_err(FetchError::Connect)?);
    let (sender, connection) = handshake(stream).await.map_err(FetchError::Exchange)?;
    let mut exchange = pin!(exchange(url, sender));
    let body = tokio::select! {
        biased;
        body = &mut exchange => body,
        // The rest of the response is buffered.
        _ = connection => exchange.await,
    }?;
    let list = text::decode_lossy(&body);
    let peers = text::entries(&list).map(text::without_http).map(str::parse);
    let peers = peers.collect::<Result<Vec<Peer>, _>>().map_err(FetchError::Invalid)?;
    if peers.is_empty() { Err(FetchError::Empty) } else { Ok(peers) }
}

/// Sends the request and receives the body of the response.
async fn exchange(url: &ListUrl, mut sender: SendRequest<Empty<Bytes>>) -> Result<Bytes, FetchError> {
    let request = Request::get(url.path()).header(HOST, url.host()).body(Empty::new());
    let request = request.expect("the parts of a valid URL are valid");
    let response = sender.send_request(request).await.map_err(FetchError::Exchange)?;
    let status = response.status();
    if let Some(location) = response.headers().get(LOCATION).filter(|_| status.is_redirection()) {
        let location = Excerpt::name(String::from_utf8_lossy(location.as_bytes())).to_string();
        return Err(FetchError::Redirect { status, location });
    }
    if status != StatusCode::OK {
        return Err(FetchError::Status(status));
    }
    let body = Limited::new(response.into_body(), MAX_BYTES).collect().await;
    let body = body.map_err(|error| match error.downcast::<LengthLimitError>() {
        Ok(_) => FetchError::TooLong,
        Err(error) => FetchError::Cut(error),
    })?;
    Ok(body.to_bytes())
}

/// The timeout of one fetch (`DefaultTopAddressing`).
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum length of a response.
const MAX_BYTES: usize = 64 << 10;
