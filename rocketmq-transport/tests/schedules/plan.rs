//! A schedule: the actions of the callers, the peers, the signer and the owner of a transport. Times are in
//! milliseconds.

use std::{io, time::Duration};

use fastrand::Rng;
use rocketmq_transport::{Admission, Class, Limit, RetirePolicy, TransportConfig, WriteReport};

use crate::rng::Choose as _;

#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    pub(crate) peers: Vec<PeerPlan>,
    pub(crate) requests: Vec<RequestPlan>,
    pub(crate) settings: Settings,
    pub(crate) shutdown: Shutdown,
}

/// The settings in which schedules differ.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) retire: RetirePolicy,
    /// The number of requests of each budget level. The limit of bytes follows from it.
    pub(crate) limit: u64,
    pub(crate) max_idle: u64,
    pub(crate) max_drain: u64,
    pub(crate) max_tombstones: usize,
    /// The number of requests of a connection.
    pub(crate) opaques: u64,
    pub(crate) first_opaque: i32,
    pub(crate) pipe_bytes: usize,
}

/// How the transport ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    /// Closed after everything has ended that ends by itself.
    Closed,
    /// Closed at a fixed time, with requests in flight.
    ClosedAt { at: u64, limit: u64 },
    /// All handles are dropped, the last one by the last request.
    Dropped,
}

/// The actions of the caller and of the peer for one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestPlan {
    pub(crate) peer: usize,
    pub(crate) at: u64,
    pub(crate) kind: RequestKind,
    pub(crate) class: Class,
    pub(crate) body: usize,
    /// `None` is a request without a deadline.
    pub(crate) budget: Option<u64>,
    /// After the start of the request.
    pub(crate) start_by: Option<u64>,
    pub(crate) admission: Admission,
    /// After the start of the request.
    pub(crate) dropped: Option<u64>,
    pub(crate) signing: SigningPlan,
    pub(crate) response: ResponsePlan,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Call,
    Oneway,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SigningPlan {
    AtOnce,
    After(u64),
    Fails,
    FailsAfter(u64),
}

/// When the peer responds to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponsePlan {
    After(u64),
    Never,
    Twice(u64),
    /// After a response with an unknown opaque.
    UnknownOpaqueFirst(u64),
}

/// The actions of a peer on all its connections.
#[derive(Clone, Debug)]
pub(crate) struct PeerPlan {
    pub(crate) reading: ReadPlan,
    /// The result of each dial. The last one is that of all further dials.
    pub(crate) dials: Vec<DialPlan>,
    /// How the peer ends each connection. It does not end further ones.
    pub(crate) cuts: Vec<Option<Cut>>,
    pub(crate) write_report: WriteReport,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadPlan {
    AtOnce,
    /// A pause after each read.
    Chunks {
        bytes: usize,
        pause: u64,
    },
    /// One pause after a time.
    Stops {
        after: u64,
        pause: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialPlan {
    Connects,
    ConnectsAfter(u64),
    Fails(io::ErrorKind),
    Hangs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) time: CutTime,
    pub(crate) kind: CutKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutTime {
    /// After the connection was opened.
    After(u64),
    /// After the peer has read this many bytes.
    Read(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutKind {
    Fin,
    Reset,
    /// The peer ends its own direction and continues to read.
    HalfClose,
    /// The peer sends bytes that are not a frame.
    Garbage,
}

impl Schedule {
    /// A schedule with everything that can happen.
    pub(crate) fn random(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let peers: Vec<_> = (0..rng.u64(1..4)).map(|_| PeerPlan::random(&mut rng)).collect();
        let limit = rng.pick(&[2, 5, 1_000, 1_000]);
        let mut requests: Vec<_> = (0..rng.u64(2..20))
            .map(|_| {
                let peer = rng.usize(..peers.len());
                RequestPlan { peer, ..RequestPlan::random(&mut rng, limit) }
            })
            .collect();
        let settings = Settings { limit, ..Settings::random(&mut rng) };
        let shutdown = match rng.u64(0..6) {
            0 => Shutdown::ClosedAt { at: rng.u64(0..HORIZON), limit: rng.pick(&[0, 50, 1_000]) },
            1 => Shutdown::Dropped,
            _ => Shutdown::Closed,
        };
        if shutdown == Shutdown::Dropped {
            // Nothing else ends a request without a deadline.
            let endless = requests.iter_mut().filter(|request| request.budget.is_none());
            endless.for_each(|request| request.dropped = Some(request.dropped.unwrap_or(2_000)));
        }
        Self { peers, requests, settings, shutdown }
    }

    /// Healthy peers, large budgets, and requests that do not depend on each other. The first one can end in
    /// any way.
    pub(crate) fn isolated(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let peers: Vec<_> = (0..rng.u64(1..3)).map(|_| PeerPlan::healthy()).collect();
        let requests = (0..rng.u64(3..14))
            .map(|_| RequestPlan {
                peer: rng.usize(..peers.len()),
                at: rng.u64(0..200),
                body: rng.pick(&[4, 400, 9_000]),
                ..RequestPlan::random(&mut rng, 1_000).without_ties()
            })
            .collect();
        let settings = Settings { limit: 1_000, max_idle: FAR, max_drain: FAR, ..Settings::random(&mut rng) };
        Self { peers, requests, settings, shutdown: Shutdown::Closed }
    }

    /// Healthy peers and many requests that are abandoned. The others wait long, and must get their responses
    /// although connections are retired.
    pub(crate) fn with_abandoned_requests(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let requests = (0..rng.u64(20..80))
            .map(|number| {
                let mut plan = RequestPlan::random(&mut rng, 1_000).plain();
                (plan.at, plan.admission) = (rng.u64(0..HORIZON), Admission::Refuse);
                match rng.u64(0..8) {
                    _ if number == 0 => plan.response = ResponsePlan::After(1_400),
                    0 => plan.response = ResponsePlan::After(rng.u64(500..1_400)),
                    1 | 2 => {}
                    3 | 4 => (plan.budget, plan.response) = (Some(rng.u64(1..50)), ResponsePlan::Never),
                    _ => (plan.dropped, plan.response) = (Some(rng.u64(1..50)), ResponsePlan::After(300)),
                }
                plan
            })
            .collect();
        let (max_tombstones, opaques) = (rng.pick(&[1, 3]), rng.pick(&[3, 10, 1 << 32]));
        let settings = Settings { limit: 1_000, max_idle: FAR, max_drain: FAR, ..Settings::random(&mut rng) };
        let settings = Settings { max_tombstones, opaques, ..settings };
        Self { peers: vec![PeerPlan::healthy()], requests, settings, shutdown: Shutdown::Closed }
    }

    pub(crate) fn config(&self) -> TransportConfig {
        let ms = Duration::from_millis;
        let mut config = TransportConfig::default();
        let Settings { limit, retire, max_idle, max_drain, max_tombstones, opaques, first_opaque, .. } =
            self.settings;
        let level = |requests| Limit { requests, bytes: requests * BYTES_PER_REQUEST };
        config.client_limit = level(limit * 2);
        config.peer_limit = level(limit + 1);
        (config.data_limit, config.long_poll_limit) = (level(limit), level(limit));
        config.control_limit = level(limit);
        (config.retire, config.max_idle, config.first_opaque) = (retire, ms(max_idle), first_opaque);
        (config.connect_timeout, config.min_silence) = (ms(CONNECT_TIMEOUT), ms(100));
        (config.min_backoff, config.max_backoff) = (ms(10), ms(80));
        (config.late_window, config.max_drain) = (ms(500), ms(max_drain));
        (config.max_tombstones, config.opaques_per_connection) = (max_tombstones, opaques);
        (config.max_write_stall, config.max_frame_write) = (ms(300), ms(600));
        config
    }
}

impl Settings {
    fn random(rng: &mut Rng) -> Self {
        Self {
            retire: rng.pick(&[RetirePolicy::OnSilence, RetirePolicy::OnTimeout]),
            limit: 0,
            max_idle: rng.pick(&[150, FAR]),
            max_drain: 800,
            max_tombstones: rng.pick(&[1, 3, 4_096]),
            opaques: 1 << 32,
            first_opaque: rng.pick(&[0, -1, i32::MAX]),
            pipe_bytes: rng.pick(&[64, 1_000, 1 << 20]),
        }
    }
}

impl RequestPlan {
    fn random(rng: &mut Rng, limit: u64) -> Self {
        let starts = |rng: &mut Rng| rng.pick(&[0, 1, 20, 100]);
        Self {
            peer: 0,
            at: rng.pick(&[0, 0, 1, 2]) * rng.u64(0..HORIZON / 2),
            kind: rng.pick(&[RequestKind::Call, RequestKind::Call, RequestKind::Call, RequestKind::Oneway]),
            class: rng.pick(&[Class::Data, Class::Data, Class::Control, Class::LongPoll]),
            body: rng.pick(&[4, 50, 400, 9_000, limit as usize * BYTES_PER_REQUEST as usize]).min(40_000),
            budget: rng.pick(&[Some(0), Some(5), Some(50), Some(250), Some(600), Some(1_500), None]),
            start_by: if rng.one_in(4) { Some(starts(rng)) } else { None },
            admission: rng.pick(&[Admission::Refuse, Admission::Wait]),
            dropped: if rng.one_in(5) { Some(starts(rng) * rng.u64(1..5)) } else { None },
            signing: match rng.u64(0..12) {
                0 => SigningPlan::After(rng.u64(1..100)),
                1 => SigningPlan::Fails,
                2 => SigningPlan::FailsAfter(rng.u64(1..100)),
                _ => SigningPlan::AtOnce,
            },
            response: match rng.u64(0..9) {
                0 | 1 => ResponsePlan::After(rng.u64(1..400)),
                2 => ResponsePlan::Never,
                3 => ResponsePlan::Twice(rng.u64(0..100)),
                4 => ResponsePlan::UnknownOpaqueFirst(rng.u64(0..100)),
                _ => ResponsePlan::After(0),
            },
        }
    }

    /// The same without two events at the same time, whose order would depend on earlier events.
    fn without_ties(self) -> Self {
        let (third, ninth) = (|wait: u64| 10 * wait + 3, |wait: u64| 10 * wait.min(100) + 9);
        Self {
            start_by: self.start_by.map(ninth),
            dropped: self.dropped.map(ninth),
            signing: match self.signing {
                SigningPlan::After(wait) => SigningPlan::After(third(wait / 10)),
                SigningPlan::FailsAfter(wait) => SigningPlan::FailsAfter(third(wait / 10)),
                at_once => at_once,
            },
            response: match self.response {
                ResponsePlan::After(wait) => ResponsePlan::After(third(wait / 20)),
                response => response,
            },
            ..self
        }
    }

    /// The same as a call with a response at once.
    pub(crate) fn plain(self) -> Self {
        Self {
            kind: RequestKind::Call,
            budget: Some(1_500),
            start_by: None,
            dropped: None,
            signing: SigningPlan::AtOnce,
            response: ResponsePlan::After(0),
            ..self
        }
    }
}

impl PeerPlan {
    /// Connects, reads and responds at once, and does not end connections.
    pub(crate) fn healthy() -> Self {
        Self {
            reading: ReadPlan::AtOnce,
            dials: vec![DialPlan::Connects],
            cuts: Vec::new(),
            write_report: WriteReport::Exact,
        }
    }

    fn random(rng: &mut Rng) -> Self {
        if rng.one_in(3) {
            return Self::healthy();
        }
        let reading = match rng.u64(0..5) {
            0 => ReadPlan::Chunks { bytes: rng.pick(&[1, 30, 500]), pause: rng.pick(&[0, 1, 10]) },
            1 => ReadPlan::Stops { after: rng.u64(0..500), pause: rng.pick(&[100, 250, 2_000]) },
            _ => ReadPlan::AtOnce,
        };
        let dial = |rng: &mut Rng| match rng.u64(0..8) {
            0 => DialPlan::ConnectsAfter(rng.u64(1..CONNECT_TIMEOUT - 10)),
            1 => {
                DialPlan::Fails(rng.pick(&[io::ErrorKind::ConnectionRefused, io::ErrorKind::HostUnreachable]))
            }
            2 => DialPlan::Hangs,
            _ => DialPlan::Connects,
        };
        let cut = |rng: &mut Rng| {
            let time = match rng.u64(0..2) {
                0 => CutTime::After(rng.u64(0..500)),
                _ => CutTime::Read(rng.usize(..2_000)),
            };
            let kind = rng.pick(&[CutKind::Fin, CutKind::Reset, CutKind::HalfClose, CutKind::Garbage]);
            rng.one_in(2).then_some(Cut { time, kind })
        };
        Self {
            reading,
            dials: (0..rng.u64(1..5)).map(|_| dial(rng)).collect(),
            cuts: (0..rng.u64(0..4)).map(|_| cut(rng)).collect(),
            write_report: rng.pick(&[WriteReport::Exact, WriteReport::Exact, WriteReport::Offered]),
        }
    }

    /// Whether no action of the peer takes time or fails.
    pub(crate) fn is_healthy(&self) -> bool {
        let Self { reading, dials, cuts, .. } = self;
        *reading == ReadPlan::AtOnce
            && dials.iter().all(|dial| *dial == DialPlan::Connects)
            && cuts.iter().all(Option::is_none)
    }
}

/// No request starts later.
const HORIZON: u64 = 600;
/// Later than the end of every schedule.
const FAR: u64 = 100_000;
/// The time limit of a dial.
pub(crate) const CONNECT_TIMEOUT: u64 = 200;
/// The bytes of each budget level per request, so that a large body uses the budget of many requests.
const BYTES_PER_REQUEST: u64 = 4_000;
