//! The environment of a transport: dials, connections and a signer that follow the schedule and keep a log.

use std::{
    future, io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Poll,
    time::Duration,
};

use rocketmq_transport::{
    Connecting, Connector, DialOptions, Peer, Request, SignError, Signature, Signer, Signing, Stream,
    test_support::PipeEnd,
};
use tokio::time::{Instant, sleep};

use crate::{
    observed_pipe::ObservedPipe,
    peer::serve,
    plan::{CutKind, DialPlan, Schedule, SigningPlan},
};

#[derive(Debug)]
pub(crate) struct Environment {
    schedule: Arc<Schedule>,
    log: Mutex<EnvironmentLog>,
}

#[derive(Debug, Default)]
pub(crate) struct EnvironmentLog {
    pub(crate) dials: Vec<DialLog>,
    /// In the order of their generations.
    pub(crate) connections: Vec<Arc<Mutex<ConnectionLog>>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DialLog {
    pub(crate) peer: usize,
    pub(crate) began: Instant,
    pub(crate) ended: Option<(Instant, DialResult)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialResult {
    Connected,
    Failed,
    /// By the transport.
    Dropped,
}

#[derive(Clone, Debug)]
pub(crate) struct ConnectionLog {
    pub(crate) peer: usize,
    pub(crate) opened: Instant,
    /// All bytes that the transport has sent.
    pub(crate) sent: Vec<u8>,
    /// The number of sent bytes after each write.
    pub(crate) sent_at: Vec<(usize, Instant)>,
    /// The number of sent and offered bytes after each write. A stream whose write count is not exact may
    /// have sent what it was offered.
    pub(crate) offered_at: Vec<(usize, Instant)>,
    /// The numbers of the requests that the peer has decoded.
    pub(crate) decoded: Vec<usize>,
    /// The requests to which the peer has responded, and when the last byte of the response was on its way.
    pub(crate) responses: Vec<(usize, Instant)>,
    pub(crate) cut: Option<(CutKind, Instant)>,
    /// When the transport dropped the connection.
    pub(crate) dropped_at: Option<Instant>,
}

impl Environment {
    pub(crate) fn new(schedule: &Arc<Schedule>) -> Arc<Self> {
        Arc::new(Self { schedule: Arc::clone(schedule), log: Mutex::default() })
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, EnvironmentLog> {
        lock(&self.log)
    }

    fn open(&self, peer: usize) -> Stream {
        let (end, far) = PipeEnd::pair(self.schedule.settings.pipe_bytes);
        let log = Arc::new(Mutex::new(ConnectionLog {
            peer,
            opened: Instant::now(),
            sent: Vec::new(),
            sent_at: Vec::new(),
            offered_at: Vec::new(),
            decoded: Vec::new(),
            responses: Vec::new(),
            cut: None,
            dropped_at: None,
        }));
        let mut all = self.log();
        let earlier = all.connections.iter().filter(|other| lock(other).peer == peer).count();
        all.connections.push(Arc::clone(&log));
        tokio::spawn(serve(Arc::clone(&self.schedule), earlier, far, Arc::clone(&log)));
        let log = WriteLog(log);
        let on_write = move |slices: &[io::IoSlice<'_>], written: &Poll<io::Result<usize>>| {
            log.add(slices, written);
        };
        Stream::new(ObservedPipe { end, on_write }, self.schedule.peers[peer].write_report)
    }
}

/// Logs what a connection sends, and when it is dropped.
struct WriteLog(Arc<Mutex<ConnectionLog>>);

impl WriteLog {
    fn add(&self, slices: &[io::IoSlice<'_>], written: &Poll<io::Result<usize>>) {
        let mut log = lock(&self.0);
        let offered = log.sent.len() + slices.iter().map(|slice| slice.len()).sum::<usize>();
        if log.offered_at.last().is_none_or(|(earlier, _)| *earlier < offered) {
            log.offered_at.push((offered, Instant::now()));
        }
        if let Poll::Ready(Ok(accepted)) = written {
            log.sent.extend(slices.iter().flat_map(|slice| slice.iter()).take(*accepted));
            let sent = log.sent.len();
            log.sent_at.push((sent, Instant::now()));
        }
    }
}

impl Drop for WriteLog {
    fn drop(&mut self) {
        lock(&self.0).dropped_at = Some(Instant::now());
    }
}

pub(crate) fn peer_name(peer: usize) -> Peer {
    format!("peer-{peer}.example:10911").parse().expect("an address")
}

impl Connector for Environment {
    fn connect<'a>(&'a self, peer: &'a Peer, _: DialOptions) -> Connecting<'a> {
        let mut peers = 0..self.schedule.peers.len();
        let peer = peers.find(|index| peer_name(*index) == *peer).expect("a known peer");
        let mut log = self.log();
        let earlier = log.dials.iter().filter(|dial| dial.peer == peer).count();
        let place = log.dials.len();
        log.dials.push(DialLog { peer, began: Instant::now(), ended: None });
        drop(log);
        let dials = &self.schedule.peers[peer].dials;
        let plan = dials[earlier.min(dials.len() - 1)];
        let mut guard = DialGuard { environment: self, place, result: DialResult::Dropped };
        Box::pin(async move {
            match plan {
                DialPlan::Connects => {}
                DialPlan::ConnectsAfter(wait) => sleep(Duration::from_millis(wait)).await,
                DialPlan::Fails(kind) => {
                    guard.set(DialResult::Failed);
                    return Err(kind.into());
                }
                DialPlan::Hangs => future::pending().await,
            }
            guard.set(DialResult::Connected);
            Ok(self.open(peer))
        })
    }
}

/// Logs the result of a dial when it ends or is dropped.
struct DialGuard<'a> {
    environment: &'a Environment,
    place: usize,
    result: DialResult,
}

impl DialGuard<'_> {
    /// An assignment to the field would leave the guard outside of the future.
    fn set(&mut self, result: DialResult) {
        self.result = result;
    }
}

impl Drop for DialGuard<'_> {
    fn drop(&mut self) {
        self.environment.log().dials[self.place].ended = Some((Instant::now(), self.result));
    }
}

#[derive(Debug)]
pub(crate) struct ScheduledSigner(pub(crate) Arc<Schedule>);

impl Signer for ScheduledSigner {
    fn max_header_bytes(&self) -> usize {
        20
    }

    fn sign<'a>(&'a self, request: &'a Request<'a>) -> Signing<'a> {
        let signed = || Ok(vec![("Signature".into(), "scheduled".to_owned())]);
        let failed = || Err(Arc::new(io::Error::other("scheduled")) as SignError);
        let later = |wait, signed: Result<Signature, SignError>| {
            Signing::Pending(Box::pin(async move {
                sleep(Duration::from_millis(wait)).await;
                signed
            }))
        };
        match self.0.requests[number(&request.body)].signing {
            SigningPlan::AtOnce => Signing::Ready(signed()),
            SigningPlan::After(wait) => later(wait, signed()),
            SigningPlan::Fails => Signing::Ready(failed()),
            SigningPlan::FailsAfter(wait) => later(wait, failed()),
        }
    }
}

/// The body of a request: its number in four bytes, then the last byte of the number up to `length`.
pub(crate) fn body(number: usize, length: usize) -> Vec<u8> {
    let mut body = vec![number as u8; length];
    body[..4].copy_from_slice(&(number as u32).to_be_bytes());
    body
}

/// The number of the request in the body of a request or of its response.
pub(crate) fn number(body: &[u8]) -> usize {
    u32::from_be_bytes(body[..4].try_into().expect("four bytes")) as usize
}

pub(crate) fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
