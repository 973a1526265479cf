//! A TCP relay that models the network between clients and a broker. It delays both directions, and can drop
//! bytes and count requests. A [`FrameFilter`] can control each frame individually.

mod balancer;
mod frames;

use std::{
    collections::BTreeMap,
    io::{self, BufWriter, Read, Write},
    mem,
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
        mpsc::{self, Receiver},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use bytes::BytesMut;
use rocketmq_transport::{FrameLimits, decode_frame};
use socket2::SockRef;

pub use self::{
    balancer::Balancer,
    frames::{FrameFate, FrameFilter},
};

/// Forwards connections to a broker. Dropping it closes them, and new ones are refused.
///
/// Each direction of a connection has a thread that reads and one that writes, so the delay does not limit
/// the throughput.
#[derive(Debug)]
pub struct Relay {
    shared: Arc<RelayShared>,
    address: SocketAddr,
    acceptor: Option<JoinHandle<()>>,
}

/// One direction of all connections.
#[derive(Clone, Copy, Debug)]
pub enum Direction {
    /// From the clients to the broker.
    Requests,
    /// From the broker to the clients.
    Responses,
}

impl Relay {
    /// The relay address for `broker`: the same port on another loopback address, where no outgoing
    /// connection can take it while the relay is closed.
    #[must_use]
    pub fn address(broker: SocketAddr) -> SocketAddr {
        (IP, broker.port()).into()
    }

    /// Listens at the [`address`](Self::address) for `broker`. Each direction is delayed by half of
    /// `round_trip`.
    ///
    /// # Errors
    ///
    /// The address is in use.
    pub fn open(broker: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        Self::listen(TcpListener::bind(Self::address(broker))?, &[broker], round_trip, None)
    }

    /// Listens at the port of `server` on `ip`, a loopback address, and gives each frame to `filter`. The
    /// filter takes the place of [`cut`](Self::cut) and [`count_requests`](Self::count_requests), which have
    /// no effect on this relay.
    ///
    /// # Errors
    ///
    /// The address is in use.
    pub fn open_filtered(
        ip: Ipv4Addr,
        server: SocketAddr,
        round_trip: Duration,
        filter: Arc<dyn FrameFilter>,
    ) -> io::Result<Self> {
        Self::listen(TcpListener::bind((ip, server.port()))?, &[server], round_trip, Some(filter))
    }

    /// Opens a filtered relay at any `address`, without a delay. This is needed for the proxy and version 4,
    /// which bind their port on all addresses.
    ///
    /// # Errors
    ///
    /// The address is in use.
    pub fn open_at(
        address: SocketAddr,
        server: SocketAddr,
        filter: Arc<dyn FrameFilter>,
    ) -> io::Result<Self> {
        Self::listen(TcpListener::bind(address)?, &[server], Duration::ZERO, Some(filter))
    }

    fn listen(
        listener: TcpListener,
        servers: &[SocketAddr],
        round_trip: Duration,
        filter: Option<Arc<dyn FrameFilter>>,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        if let Some(bytes) = filter.as_ref().and_then(|filter| filter.receive_buffer()) {
            // Set the size on the listener, from which connections inherit it. An accepted connection has
            // already advertised its window.
            SockRef::from(&listener).set_recv_buffer_size(bytes)?;
        }
        let shared = Arc::new(RelayShared {
            servers: servers.to_vec(),
            next_server: AtomicUsize::new(0),
            max_connections: AtomicUsize::new(usize::MAX),
            filter,
            delay_ns: AtomicU64::new(0),
            bytes_left: [usize::MAX; 2].map(AtomicUsize::new),
            request_counts: Mutex::new(None),
            connections: Mutex::new(Some(Vec::new())),
        });
        let mut relay = Self { shared: Arc::clone(&shared), address, acceptor: None };
        relay.set_round_trip(round_trip);
        relay.acceptor = Some(thread::spawn(move || {
            for client in listener.incoming().take_while(|_| shared.connections().is_some()).flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.serve(client));
            }
        }));
        Ok(relay)
    }

    /// Changes the delay of all bytes that arrive from now on.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.shared.delay_ns.store((round_trip / 2).as_nanos() as u64, Relaxed);
    }

    /// Counts the requests that clients send on connections that open from now on.
    pub fn count_requests(&self) {
        self.shared.request_counts().get_or_insert_default();
    }

    /// The [counted](Self::count_requests) requests since the last call, by their code.
    #[must_use]
    pub fn take_request_counts(&self) -> BTreeMap<i32, u64> {
        self.take_counts(|(_, code)| code)
    }

    /// The counted requests since the last call, by the consumer group that their connection last named. The
    /// name is empty if the connection has named no group.
    #[must_use]
    pub fn take_request_counts_by_group(&self) -> BTreeMap<String, u64> {
        self.take_counts(|(group, _)| group)
    }

    fn take_counts<K: Ord>(&self, key: impl Fn((String, i32)) -> K) -> BTreeMap<K, u64> {
        let counts = self.shared.request_counts().as_mut().map(mem::take).unwrap_or_default();
        let mut sums = BTreeMap::new();
        for (of, count) in counts {
            *sums.entry(key(of)).or_default() += count;
        }
        sums
    }

    /// Discards everything in `direction` after `bytes` more.
    pub fn cut(&self, direction: Direction, bytes: usize) {
        self.shared.bytes_left[direction as usize].store(bytes, Relaxed);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let connections = self.shared.connections().take().unwrap_or_default();
        connections.iter().filter_map(Weak::upgrade).for_each(|sockets| close(&sockets));
        // Connect once to wake the acceptor. The address is free when its thread has exited.
        if let (Ok(_waker), Some(acceptor)) = (TcpStream::connect(self.address), self.acceptor.take()) {
            _ = acceptor.join();
        }
    }
}

#[derive(Debug)]
struct RelayShared {
    /// Connections go to these in turn, skipping those that refuse.
    servers: Vec<SocketAddr>,
    next_server: AtomicUsize,
    /// Further connections are closed at once.
    max_connections: AtomicUsize,
    filter: Option<Arc<dyn FrameFilter>>,
    /// The delay of one direction.
    delay_ns: AtomicU64,
    /// The bytes that still pass in each [`Direction`].
    bytes_left: [AtomicUsize; 2],
    /// `None` unless requests are counted.
    request_counts: Mutex<Option<RequestCounts>>,
    /// `None` once the relay is closed.
    connections: Mutex<Option<Vec<Weak<Sockets>>>>,
}

/// By consumer group and request code.
type RequestCounts = BTreeMap<(String, i32), u64>;
/// The sockets that each [`Direction`] reads from: the client's, and the broker's.
type Sockets = [TcpStream; 2];
/// The bytes of one read, and when they are due.
type Chunk = (Instant, Vec<u8>);

impl RelayShared {
    fn serve(&self, client: TcpStream) -> io::Result<()> {
        let mut servers = self.servers.clone();
        servers.rotate_left(self.next_server.fetch_add(1, Relaxed) % self.servers.len());
        let sockets = Arc::new([client, TcpStream::connect(&servers[..])?]);
        sockets.iter().try_for_each(|socket| socket.set_nodelay(true))?;
        match &mut *self.connections() {
            Some(connections) => {
                connections.retain(|connection| connection.strong_count() > 0);
                if connections.len() >= self.max_connections.load(Relaxed) {
                    return Ok(());
                }
                connections.push(Arc::downgrade(&sockets));
            }
            None => return Ok(()),
        }
        if let Some(filter) = &self.filter {
            frames::forward(self, &**filter, &sockets);
            return Ok(());
        }
        thread::scope(|scope| {
            scope.spawn(|| self.forward(&sockets, Direction::Requests));
            self.forward(&sockets, Direction::Responses);
        });
        Ok(())
    }

    /// Forwards one direction until its stream ends or fails.
    fn forward(&self, sockets: &Sockets, direction: Direction) {
        let place = direction as usize;
        let (mut from, to) = (&sockets[place], &sockets[1 - place]);
        thread::scope(|scope| {
            let (sender, chunks) = mpsc::sync_channel(MAX_CHUNKS);
            scope.spawn(move || write_when_due(&chunks, to).unwrap_or_else(|_| close(sockets)));
            let mut buffer = vec![0; READ_BYTES];
            let is_counted = matches!(direction, Direction::Requests) && self.request_counts().is_some();
            let (mut uncounted, mut group) = (BytesMut::new(), String::new());
            while let Ok(read @ 1..) = from.read(&mut buffer) {
                if is_counted {
                    uncounted.extend_from_slice(&buffer[..read]);
                    self.count_frames(&mut uncounted, &mut group);
                }
                let due = self.due();
                let allowed =
                    self.bytes_left[place].update(Relaxed, Relaxed, |left| left.saturating_sub(read));
                if sender.send((due, buffer[..read.min(allowed)].to_vec())).is_err() {
                    break;
                }
            }
        });
    }

    /// When bytes that arrive now are to be written.
    fn due(&self) -> Instant {
        Instant::now() + Duration::from_nanos(self.delay_ns.load(Relaxed))
    }

    /// Removes the complete frames from `bytes`, and counts the requests among them.
    fn count_frames(&self, bytes: &mut BytesMut, group: &mut String) {
        while let Ok(Some(command)) = decode_frame(bytes, &FrameLimits::default()) {
            if !command.is_response() {
                if let Some(named) = command.field("consumerGroup") {
                    *group = named.into_owned();
                }
                let key = (group.clone(), command.code().0);
                *self.request_counts().get_or_insert_default().entry(key).or_default() += 1;
            }
        }
    }

    fn request_counts(&self) -> MutexGuard<'_, Option<RequestCounts>> {
        self.request_counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connections(&self) -> MutexGuard<'_, Option<Vec<Weak<Sockets>>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Small chunks that are due together share a write.
fn write_when_due(chunks: &Receiver<Chunk>, socket: &TcpStream) -> io::Result<()> {
    let mut output = BufWriter::new(socket);
    while let Ok(first) = chunks.recv() {
        for (due, bytes) in [first].into_iter().chain(chunks.try_iter()) {
            if due > Instant::now() {
                output.flush()?;
                thread::sleep(due.saturating_duration_since(Instant::now()));
            }
            output.write_all(&bytes)?;
        }
        output.flush()?;
    }
    socket.shutdown(Shutdown::Write)
}

/// Shuts both sockets down, which also wakes the threads that are blocked on them.
fn close(sockets: &Sockets) {
    for socket in sockets {
        // It fails if the peer has closed the connection already.
        _ = socket.shutdown(Shutdown::Both);
    }
}

/// The address at which relays without a filter listen.
pub(crate) const IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const READ_BYTES: usize = 256 << 10;
/// The maximum number of queued reads per direction. Far fewer arrive within one delay, so only a peer that
/// stops reading causes backpressure.
const MAX_CHUNKS: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_across_reads_and_responses_are_not() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = server.local_addr().unwrap();
        let relay = Relay::open(address, Duration::ZERO).unwrap();
        relay.count_requests();
        let mut client = TcpStream::connect(Relay::address(address)).unwrap();
        let (mut accepted, _) = server.accept().unwrap();
        // The flag 1 marks a response, and 2 a one-way request.
        let frames = [(11, 0), (0, 1), (15, 2), (11, 0)].map(|(code, flag)| {
            let header =
                format!(r#"{{"code":{code},"flag":{flag},"language":"JAVA","opaque":1,"version":0}}"#);
            let length = header.len() as u32;
            [&(length + 4).to_be_bytes(), &length.to_be_bytes(), header.as_bytes()].concat()
        });
        for chunk in frames.concat().chunks_mut(100) {
            client.write_all(chunk).unwrap();
            accepted.read_exact(chunk).unwrap();
        }
        assert_eq!(relay.take_request_counts(), [(11, 2), (15, 1)].into());
        assert_eq!(relay.take_request_counts(), [].into());
    }

    #[test]
    fn bytes_are_delayed_then_cut_and_the_drop_frees_the_address() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (address, round_trip) = (server.local_addr().unwrap(), Duration::from_millis(20));
        let relay = Relay::open(address, round_trip).unwrap();
        let mut client = TcpStream::connect(Relay::address(address)).unwrap();
        let (echo, _) = server.accept().unwrap();
        thread::spawn(move || io::copy(&mut &echo, &mut &echo));

        relay.cut(Direction::Responses, 2);
        let start = Instant::now();
        client.write_all(b"ping").unwrap();
        client.read_exact(&mut [0; 2]).unwrap();
        assert!(start.elapsed() >= round_trip);

        drop(relay);
        assert_eq!(client.read(&mut [0; 2]).unwrap(), 0);
        Relay::open(address, round_trip).unwrap();
    }
}
