//! A client that sends frames of any content.

use bytes::{Bytes, BytesMut};
use rocketmq_transport::{
    Code, Command, EncodeOptions, FrameLimits, Header, HeaderEncoding, Opaque, Peer, Request, decode_frame,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::protocol::{code, produce::send::SendRequest, route::RouteRequest};

/// A connection to a name server or broker.
pub(super) struct TestClient {
    pub(super) stream: TcpStream,
    pub(super) input: BytesMut,
    /// Requests from the broker that arrived before a response.
    pub(super) notifications: Vec<Command>,
    pub(super) options: EncodeOptions,
}

impl TestClient {
    pub(super) async fn connect(peer: &Peer) -> Self {
        let stream = TcpStream::connect(peer.as_str()).await.unwrap();
        let options = EncodeOptions { encoding: HeaderEncoding::Json, version: 479 };
        Self { stream, input: BytesMut::new(), notifications: Vec::new(), options }
    }

    /// Sends a request and waits for its response.
    pub(super) async fn call(&mut self, code: Code, header: &dyn Header, body: impl Into<Bytes>) -> Command {
        let request = Request { code, header, body: body.into() };
        let frame = request.encode(Opaque(7), self.options, &FrameLimits::default()).unwrap();
        self.stream.write_all(&frame).await.unwrap();
        loop {
            let received = self.read().await;
            if received.is_response() {
                assert_eq!(received.opaque(), Opaque(7));
                return received;
            }
            self.notifications.push(received);
        }
    }

    /// The next request from the broker.
    pub(super) async fn notification(&mut self) -> Command {
        match self.notifications.pop() {
            Some(notification) => notification,
            None => self.read().await,
        }
    }

    /// Sends all requests in one write, with the opaques 0, 1 and so on and the body `b`.
    pub(super) async fn send_all<'a>(&mut self, requests: impl IntoIterator<Item = (Code, &'a dyn Header)>) {
        let mut frames = Vec::new();
        for (opaque, (code, header)) in (0..).zip(requests) {
            let request = Request { code, header, body: "b".into() };
            frames.extend(request.encode(Opaque(opaque), self.options, &FrameLimits::default()).unwrap());
        }
        self.stream.write_all(&frames).await.unwrap();
    }

    /// The next request or response from the broker.
    pub(super) async fn read(&mut self) -> Command {
        loop {
            if let Some(command) = decode_frame(&mut self.input, &FrameLimits::default()).unwrap() {
                return command;
            }
            assert_ne!(self.stream.read_buf(&mut self.input).await.unwrap(), 0, "the broker has closed");
        }
    }

    pub(super) async fn route(&mut self, topic: &str) -> Command {
        self.call(code::GET_ROUTEINFO_BY_TOPIC, &RouteRequest { topic: topic.into() }, "").await
    }

    pub(super) async fn send(&mut self, message: &SendRequest<'_>, body: &'static str) -> Command {
        self.call(code::SEND_MESSAGE_V2, message, body).await
    }
}
