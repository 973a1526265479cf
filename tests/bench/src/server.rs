//! The servers that clients are measured at, each in a process of its own.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener},
    thread,
};

use clap::ValueEnum;
use memchr::memmem::Finder;
use rocketmq_client::EmbeddedBroker;
use rocketmq_transport::test_support::{Authority, TlsServer};
use rustls::StreamOwned;
use tokio::runtime::Builder;

use crate::{
    Result,
    broker::Broker,
    grid, messages,
    network::Scenario,
    wire::{TOPIC, TOPIC_QUEUES, decimal, read},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Backend {
    /// Responds to every frame with success, and reads nothing but its opaque.
    Neutral,
    /// The embedded name server and broker.
    Embedded,
    /// The name server and the broker of Apache, which need a JDK and Maven.
    Apache,
    /// The same with messages for consumers.
    Stored,
    /// The same behind a relay with a round trip of 10 ms.
    Relayed,
    /// The grid's two brokers with all backlogs, and a proxy. A line of input, such as 50, sets the round
    /// trip to the brokers in milliseconds.
    Grid,
}

/// Serves until standard input ends, so that the server ends with the process that started it, however that
/// ends.
pub(crate) fn serve(backend: Backend) -> Result<()> {
    match backend {
        Backend::Neutral => serve_neutral(),
        Backend::Embedded => serve_embedded(),
        Backend::Apache => serve_apache(&Broker::start(backend)?),
        Backend::Stored | Backend::Relayed => serve_messages(backend),
        Backend::Grid => grid::serve(),
    }
}

/// Prints the addresses of a server that is ready, and waits for the end of standard input.
fn announce(addresses: &[String]) -> Result<()> {
    println!("{}", addresses.join(" "));
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

/// Stores messages first, and sends others meanwhile.
fn serve_messages(backend: Backend) -> Result<()> {
    let broker = Broker::start(backend)?;
    broker.fill(TOPIC, TOPIC_QUEUES, messages::STORED)?;
    if backend == Backend::Relayed {
        broker.set_scenario(Scenario::Backlog)?;
    }
    broker.with_timed_topic(|_| serve_apache(&broker))
}

fn serve_apache(broker: &Broker) -> Result<()> {
    announce(&Vec::from_iter(broker.addresses().iter().map(ToString::to_string)))
}

fn serve_embedded() -> Result<()> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let broker = runtime.block_on(EmbeddedBroker::builder().topic(TOPIC, TOPIC_QUEUES).start())?;
    let (_, peer) = broker.brokers().next().ok_or("no broker")?;
    announce(&[broker.namesrv().to_string(), peer.to_string()])?;
    runtime.block_on(broker.close());
    Ok(())
}

/// Listens on [`MAX_CONNECTIONS`] loopback addresses with the same port, and on one more for TLS, with a
/// thread for each connection.
fn serve_neutral() -> Result<()> {
    let first = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = first.local_addr()?;
    let other = |place| Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + place as u32);
    let others = (1..MAX_CONNECTIONS).map(|place| TcpListener::bind((other(place), address.port())));
    for listener in [Ok(first)].into_iter().chain(others) {
        let listener = listener?;
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                thread::spawn(move || {
                    stream.set_nodelay(true)?;
                    respond_to_all(stream)
                });
            }
        });
    }
    let encrypted = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let encrypted_address = encrypted.local_addr()?;
    let tls = TlsServer::new(&Authority::new().issue(&["127.0.0.1"]), None);
    thread::spawn(move || {
        for stream in encrypted.incoming().flatten() {
            let connection = tls.connection();
            thread::spawn(move || {
                stream.set_nodelay(true)?;
                respond_to_all(StreamOwned::new(connection, stream))
            });
        }
    });
    announce(&[address.to_string(), encrypted_address.to_string()])
}

/// Writes the responses to all frames of a read together.
fn respond_to_all(mut stream: impl Read + Write) -> io::Result<()> {
    let finder = Finder::new(read::OPAQUE);
    let mut input = vec![0; CHUNK];
    let mut filled = 0;
    let mut output = Vec::with_capacity(CHUNK);
    loop {
        let read = stream.read(&mut input[filled..])?;
        if read == 0 {
            return Ok(());
        }
        filled += read;
        let mut start = 0;
        while let Some(len) = read::frame_len(&input[start..filled]) {
            respond(&input[start..start + len], &finder, &mut output);
            start += len;
        }
        input.copy_within(start..filled, 0);
        filled -= start;
        if filled == input.len() {
            input.resize(2 * filled, 0);
        }
        stream.write_all(&output)?;
        output.clear();
    }
}

/// Appends the response to `frame`, unless its code is that of requests without one.
fn respond(frame: &[u8], finder: &Finder<'_>, output: &mut Vec<u8>) {
    let Ok(opaque) = read::opaque(frame, finder) else { return };
    if frame[8..].starts_with(NO_RESPONSE_HEADER) {
        return;
    }
    let start = output.len();
    output.extend_from_slice(&[0; 8]);
    output.extend_from_slice(BEFORE_OPAQUE);
    decimal::write(output, opaque.cast_signed().into());
    output.extend_from_slice(AFTER_OPAQUE);
    let header_len = (output.len() - start - 8) as u32;
    output[start..start + 4].copy_from_slice(&(header_len + 4).to_be_bytes());
    output[start + 4..start + 8].copy_from_slice(&header_len.to_be_bytes());
}

/// The most connections that a client is measured with.
pub(crate) const MAX_CONNECTIONS: usize = 64;
/// Bytes to read at once.
const CHUNK: usize = 1 << 20;
/// The code comes first in the header.
const NO_RESPONSE_HEADER: &[u8] = b"{\"code\":39310,";
const BEFORE_OPAQUE: &[u8] = b"{\"code\":0,\"flag\":1,\"language\":\"JAVA\",\"opaque\":";
/// With the encoding, as brokers send it: rocketmq-transport 1.0.0 accepts no response without it.
const AFTER_OPAQUE: &[u8] = b",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":479}";

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use rocketmq_transport::{Code, EncodeOptions, FrameLimits, Opaque, Request, decode_frame};

    use super::*;
    use crate::wire::{NO_RESPONSE, SEND, SendHeader};

    fn response_to(code: Code) -> Vec<u8> {
        let request = Request { code, header: &SendHeader::numbered(0), body: Bytes::from_static(b"body") };
        let frame = request.encode(Opaque(-77), EncodeOptions::default(), &FrameLimits::default());
        let mut output = Vec::new();
        respond(&frame.expect("a small frame"), &Finder::new(read::OPAQUE), &mut output);
        output
    }

    #[test]
    fn a_request_gets_success_under_its_opaque_unless_its_code_forbids_it() {
        let response = decode_frame(&mut BytesMut::from(&response_to(SEND)[..]), &FrameLimits::default());
        let response = response.expect("a valid frame").expect("a complete frame");
        assert!(response.is_response());
        assert_eq!((response.code(), response.opaque()), (Code::SUCCESS, Opaque(-77)));
        assert!(response_to(NO_RESPONSE).is_empty());
    }
}
