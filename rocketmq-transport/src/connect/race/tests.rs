use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use tokio::{
    io::{AsyncReadExt, DuplexStream},
    time::sleep,
};

use super::*;
use crate::{
    connect::{ConnectError, Connector, DialOptions, Resolver, Resolving, TcpConnector},
    io::{peer::Peer, stream::WriteReport},
};

/// The outcome of dials to an address, and the milliseconds until then.
#[derive(Clone, Copy, Debug)]
enum DialOutcome {
    Connects(u64),
    Fails(u64, io::ErrorKind),
    Silent,
}

/// The resolver and dialer of a host with the addresses 10.0.0.1, 10.0.0.2 and so on.
#[derive(Debug)]
struct FakeHost {
    outcomes: Vec<DialOutcome>,
    resolving: Duration,
    /// The last byte of each address that was dialled, and the instant.
    dialled: Mutex<Vec<(u8, Instant)>>,
    /// The peer's ends of the connections.
    connected: Mutex<Vec<(u8, DuplexStream)>>,
    in_flight: AtomicUsize,
}

impl FakeHost {
    fn new(outcomes: impl IntoIterator<Item = DialOutcome>, resolving: u64) -> (Arc<Self>, TcpConnector) {
        let host = Arc::new(Self {
            outcomes: outcomes.into_iter().collect(),
            resolving: ms(resolving),
            dialled: Mutex::default(),
            connected: Mutex::default(),
            in_flight: AtomicUsize::new(0),
        });
        let connector = TcpConnector::with_resolver(Arc::clone(&host) as _).dialer(Arc::clone(&host) as _);
        (host, connector)
    }

    /// The last byte of each address that was dialled since the last call, and the milliseconds after
    /// `start`.
    fn dialled_since(&self, start: Instant) -> Vec<(u8, u128)> {
        let dialled = std::mem::take(&mut *self.dialled.lock().unwrap());
        dialled.into_iter().map(|(number, at)| (number, (at - start).as_millis())).collect()
    }
}

impl Resolver for FakeHost {
    fn resolve<'a>(&'a self, _: &'a Peer) -> Resolving<'a> {
        Box::pin(async {
            sleep(self.resolving).await;
            Ok((1..=self.outcomes.len()).map(|number| address(number as u8)).collect())
        })
    }
}

impl Dialer for FakeHost {
    fn dial(&self, address: SocketAddr) -> Connecting<'_> {
        let SocketAddr::V4(v4) = address else { panic!("{address} was not given") };
        let number = v4.ip().octets()[3];
        Box::pin(async move {
            self.dialled.lock().unwrap().push((number, Instant::now()));
            let _in_flight = CountedDial::new(&self.in_flight);
            match self.outcomes[usize::from(number) - 1] {
                DialOutcome::Connects(after) => sleep(ms(after)).await,
                DialOutcome::Fails(after, kind) => {
                    sleep(ms(after)).await;
                    return Err(kind.into());
                }
                DialOutcome::Silent => std::future::pending().await,
            }
            let (near, far) = tokio::io::duplex(64);
            self.connected.lock().unwrap().push((number, far));
            Ok(Stream { remote: Some(address), ..Stream::new(near, WriteReport::Exact) })
        })
    }
}

/// Counts a dial until its future is dropped.
struct CountedDial<'a>(&'a AtomicUsize);

impl<'a> CountedDial<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }
}

impl Drop for CountedDial<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], 10_911))
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Dials the host with a timeout of three seconds, and returns the address of the connection.
async fn dial(connector: &TcpConnector, avoid: Option<u8>) -> io::Result<SocketAddr> {
    let peer = "broker.example:10911".parse().unwrap();
    let mut options = DialOptions::from(RequestDeadline::after(ms(3_000)));
    options.avoid = avoid.map(address);
    Ok(connector.connect(&peer, options).await?.remote.unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_silent_address_delays_the_first_dial_by_250_ms_and_later_ones_not_at_all() {
    let (host, connector) = FakeHost::new([DialOutcome::Silent, DialOutcome::Connects(10)], 0);
    for dialled in [&[(1, 0), (2, 250)][..], &[(2, 0)]] {
        let start = Instant::now();
        assert_eq!(dial(&connector, None).await.unwrap(), address(2));
        assert_eq!(host.dialled_since(start), dialled);
        assert_eq!(start.elapsed(), ms(dialled.last().unwrap().1 as u64 + 10));
        assert_eq!(host.in_flight.load(Relaxed), 0, "the silent dial has ended");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_failure_the_next_address_is_tried_at_once() {
    let unreachable = DialOutcome::Fails(0, io::ErrorKind::NetworkUnreachable);
    let refused = DialOutcome::Fails(30, io::ErrorKind::ConnectionRefused);
    let (host, connector) =
        FakeHost::new([unreachable, refused, DialOutcome::Silent, DialOutcome::Connects(0)], 0);
    let start = Instant::now();
    assert_eq!(dial(&connector, None).await.unwrap(), address(4));
    assert_eq!(host.dialled_since(start), [(1, 0), (2, 0), (3, 30), (4, 280)]);
}

#[tokio::test(start_paused = true)]
async fn of_two_simultaneous_connections_one_is_closed() {
    let (host, connector) =
        FakeHost::new([DialOutcome::Connects(300), DialOutcome::Connects(50), DialOutcome::Silent], 0);
    let peer = "broker.example:10911".parse().unwrap();
    let options = RequestDeadline::after(ms(3_000)).into();
    let kept = connector.connect(&peer, options).await.unwrap();
    assert_eq!(kept.remote, Some(address(1)));
    let connected = std::mem::take(&mut *host.connected.lock().unwrap());
    for (number, mut far) in connected {
        let closed = until(Some(Instant::now()), far.read_u8()).await.is_some();
        assert_eq!(closed, number != 1, "address {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_timed_out_dial_has_every_address() {
    let refused = DialOutcome::Fails(0, io::ErrorKind::ConnectionRefused);
    let outcomes = [refused].into_iter().chain([DialOutcome::Silent; 13]);
    let (host, connector) = FakeHost::new(outcomes, 500);
    let start = Instant::now();
    let error = dial(&connector, None).await.unwrap_err();
    assert_eq!((error.kind(), start.elapsed()), (io::ErrorKind::TimedOut, ms(3_000)));
    assert_eq!(host.in_flight.load(Relaxed), 0);
    let text = error.to_string();
    for part in [
        "no connection to 10.0.0.1:10911: connection refused; 10.0.0.2:10911: no answer within 2500 ms;",
        "10.0.0.11:10911: no answer within 250 ms; 10.0.0.12:10911: not tried; 10.0.0.13:10911: not tried;",
        "resolving the host took 500 ms before",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_progress_of_a_dial_is_known_while_it_is_in_flight() {
    let refused = DialOutcome::Fails(0, io::ErrorKind::ConnectionRefused);
    let (_, connector) = FakeHost::new([refused, DialOutcome::Silent, DialOutcome::Silent], 100);
    let peer = "broker.example:10911".parse().unwrap();
    let options = DialOptions::from(RequestDeadline::after(ms(3_000)));
    let progress = options.progress.clone();
    let (_, ()) = tokio::join!(connector.connect(&peer, options), async {
        sleep(ms(50)).await;
        assert_eq!(progress.noted().as_deref(), Some("the host is being resolved"));
        sleep(ms(100)).await;
        assert_eq!(
            progress.noted().as_deref(),
            Some(
                "10.0.0.1:10911: connection refused; 10.0.0.2:10911: no answer yet; 10.0.0.3:10911: not tried yet"
            )
        );
    });
}

#[tokio::test(start_paused = true)]
async fn a_timeout_of_the_resolver_is_reported_as_such() {
    let (host, connector) = FakeHost::new([DialOutcome::Connects(0)], 60_000);
    let start = Instant::now();
    let error = dial(&connector, None).await.unwrap_err();
    assert_eq!((error.kind(), start.elapsed()), (io::ErrorKind::TimedOut, ms(3_000)));
    let Some(ConnectError::Resolve { source, .. }) = error.get_ref().and_then(|inner| inner.downcast_ref())
    else {
        panic!("{error:?}")
    };
    assert_eq!(source.to_string(), "the resolver gave no answer within 3000 ms");
    assert!(host.dialled_since(start).is_empty());
}

#[tokio::test(start_paused = true)]
async fn repeated_dials_try_every_one_of_a_hundred_addresses() {
    let outcomes =
        (1..=100).map(|number| if number == 70 { DialOutcome::Connects(0) } else { DialOutcome::Silent });
    let (_, connector) = FakeHost::new(outcomes, 0);
    let mut failed = 0;
    while dial(&connector, None).await.is_err() {
        failed += 1;
    }
    // Each dial tries twelve addresses in three seconds.
    assert_eq!(failed, 69 / 12);
}

#[tokio::test(start_paused = true)]
async fn the_address_to_avoid_is_tried_last() {
    let (_, connector) = FakeHost::new([DialOutcome::Connects(0); 3], 0);
    assert_eq!(dial(&connector, None).await.unwrap(), address(1));
    assert_eq!(dial(&connector, Some(1)).await.unwrap(), address(2));
    assert_eq!(dial(&connector, Some(2)).await.unwrap(), address(3));
    assert_eq!(dial(&connector, None).await.unwrap(), address(3));
}

#[tokio::test(start_paused = true)]
async fn the_oldest_dial_ends_when_too_many_are_in_flight() {
    let (host, _) = FakeHost::new([DialOutcome::Silent; 40], 0);
    let mut race = Race::new(&*host, (1..=40).map(address).collect());
    let maximum = async {
        let mut maximum = 0;
        loop {
            sleep(ms(50)).await;
            maximum = maximum.max(host.in_flight.load(Relaxed));
            if host.dialled.lock().unwrap().len() == 40 {
                return maximum;
            }
        }
    };
    let long = RequestDeadline::after(ms(600_000));
    let progress = DialProgress::default();
    tokio::select! {
        _ = race.run(long, &progress) => panic!("nobody connects"),
        maximum = maximum => assert_eq!(maximum, MAX_DIALS_IN_FLIGHT),
    }
    assert_eq!(race.into_failures()[0].error.to_string(), "no answer within 8000 ms");
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_resolver_is_reported_as_such() {
    #[derive(Debug)]
    struct PanickingResolver;
    impl Resolver for PanickingResolver {
        fn resolve<'a>(&'a self, _: &'a Peer) -> Resolving<'a> {
            panic!("no table of names");
        }
    }
    let error = dial(&TcpConnector::with_resolver(Arc::new(PanickingResolver)), None).await.unwrap_err();
    let cause = std::error::Error::source(&error).unwrap();
    assert_eq!(cause.to_string(), "the resolver panicked: no table of names");
    assert_eq!(error.to_string(), "host of broker.example:10911 could not be resolved");
}

#[tokio::test(start_paused = true)]
async fn a_lookup_that_leaves_a_dial_too_little_time_serves_the_next_dial() {
    let (_, connector) = FakeHost::new([DialOutcome::Connects(200)], 2_900);
    dial(&connector, None).await.unwrap_err();
    let start = Instant::now();
    dial(&connector, None).await.unwrap();
    assert_eq!(start.elapsed(), ms(200));
    dial(&connector, None).await.unwrap_err();
    sleep(ms(130_000)).await;
    dial(&connector, None).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn each_dial_waits_for_its_own_lookup_while_lookups_are_fast_enough() {
    let (_, connector) = FakeHost::new([DialOutcome::Connects(0)], 2_000);
    for _ in 0..3 {
        let start = Instant::now();
        dial(&connector, None).await.unwrap();
        assert_eq!(start.elapsed(), ms(2_000));
    }
}
