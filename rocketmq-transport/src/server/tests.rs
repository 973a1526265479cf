mod lifecycle;
mod limits;
mod requests;

use std::{
    num::NonZeroUsize,
    sync::{Mutex, atomic::AtomicUsize},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex},
    net::TcpStream,
    sync::{Notify, Semaphore},
    task::JoinHandle,
};

use super::*;
use crate::{
    codec::{
        Command, EncodeOptions, FrameLimits,
        command::{Code, Fields, Header, HeaderEncoding, Opaque, Request, Response},
        decode_frame,
    },
    io::stream::WriteReport,
};

/// A client over any stream.
struct FrameClient<S> {
    stream: S,
    input: BytesMut,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameClient<S> {
    fn new(stream: S) -> Self {
        Self { stream, input: BytesMut::new() }
    }

    async fn send(&mut self, frame: impl AsRef<[u8]>) {
        self.stream.write_all(frame.as_ref()).await.unwrap();
    }

    /// The next frame. `None` at the end of the stream.
    async fn receive(&mut self) -> Option<Command> {
        loop {
            if let Some(command) = decode_frame(&mut self.input, &FrameLimits::default()).unwrap() {
                return Some(command);
            }
            if self.stream.read_buf(&mut self.input).await.unwrap() == 0 {
                return None;
            }
        }
    }

    /// The opaque, code and body of the next response.
    async fn expect(&mut self) -> (i32, i32, Bytes) {
        let response = self.receive().await.expect("a response");
        assert!(response.is_response());
        (response.opaque().0, response.code().0, response.body_bytes())
    }
}

/// A handler controlled by the body of each request: `wait`, `panic`, `nothing`, `large`, or any other to be
/// echoed.
struct ScriptedHandler {
    started: AtomicUsize,
    running: AtomicUsize,
    /// Each permit completes one request with body `wait`.
    gate: Semaphore,
    /// For each ended connection, the number of requests still running at that time.
    ended: Mutex<Vec<usize>>,
    /// The handle of the latest client.
    client: Mutex<Option<ClientHandle>>,
    changed: Notify,
}

impl ScriptedHandler {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            started: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            gate: Semaphore::new(0),
            ended: Mutex::default(),
            client: Mutex::default(),
            changed: Notify::new(),
        })
    }

    fn started(&self) -> usize {
        self.started.load(Relaxed)
    }

    fn running(&self) -> usize {
        self.running.load(Relaxed)
    }

    fn ended(&self) -> Vec<usize> {
        self.ended.lock().unwrap().clone()
    }

    async fn until(&self, holds: impl Fn(&Self) -> bool) {
        while !holds(self) {
            self.changed.notified().await;
        }
    }
}

impl Handler for ScriptedHandler {
    async fn handle(&self, request: Command, _: SocketAddr) -> Option<Response> {
        self.started.fetch_add(1, Relaxed);
        self.running.fetch_add(1, Relaxed);
        let _running = RunningRequest(self);
        self.changed.notify_one();
        match request.body() {
            b"wait" => self.gate.acquire().await.unwrap().forget(),
            b"panic" => panic!("asked to"),
            b"nothing" => return None,
            b"large" => return Some(success(vec![0; 1 << 20])),
            _ => {}
        }
        Some(success(request.body_bytes()))
    }

    fn connected(&self, _: SocketAddr, client: ClientHandle) {
        *self.client.lock().unwrap() = Some(client);
    }

    fn disconnected(&self, _: SocketAddr) {
        self.ended.lock().unwrap().push(self.running());
        self.changed.notify_one();
    }
}

/// Counts a request until its future is dropped.
struct RunningRequest<'a>(&'a ScriptedHandler);

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Relaxed);
        self.0.changed.notify_one();
    }
}

fn success(body: impl Into<Bytes>) -> Response {
    Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: body.into() }
}

fn request(opaque: i32, body: &'static str) -> Vec<u8> {
    encoded(opaque, body, HeaderEncoding::Json)
}

fn encoded(opaque: i32, body: &'static str, encoding: HeaderEncoding) -> Vec<u8> {
    let options = EncodeOptions { encoding, ..EncodeOptions::default() };
    let request = Request { code: Code(10), header: &(), body: body.into() };
    request.encode(Opaque(opaque), options, &FrameLimits::default()).unwrap()
}

fn oneway(opaque: i32, body: &'static str) -> Vec<u8> {
    let request = Request { code: Code(10), header: &(), body: body.into() };
    request.encode_oneway(Opaque(opaque), EncodeOptions::default(), &FrameLimits::default()).unwrap()
}

/// A client over a pipe that holds `bytes`, and the cause for which the server closes the connection.
fn in_memory(
    handler: &Arc<impl Handler>,
    config: ServerConfig,
    bytes: usize,
) -> (FrameClient<DuplexStream>, JoinHandle<CloseCause>) {
    let (near, far) = duplex(bytes);
    let served = serve(Stream::new(near, WriteReport::Exact), CLIENT, Arc::clone(handler), config);
    (FrameClient::new(far), tokio::spawn(served))
}

async fn bind(handler: &Arc<ScriptedHandler>, config: ServerConfig) -> Server {
    Server::bind(([127, 0, 0, 1], 0).into(), Arc::clone(handler), config).await.unwrap()
}

/// Settings under which a drain ends with its last response, also on a busy machine.
fn patient() -> ServerConfig {
    ServerConfig { max_drain: Duration::from_secs(60), ..ServerConfig::default() }
}

async fn dial(server: &Server) -> FrameClient<TcpStream> {
    FrameClient::new(TcpStream::connect(server.local_addr()).await.unwrap())
}

const CLIENT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1)), 1);
const PIPE: usize = 64 << 10;
