//! The flows of one producer, its cluster, and one event. Times count from the start of the load.

use std::time::Duration;

use fastrand::Rng;

use crate::{
    schedules::{
        delivery_schedules::seeded::stream,
        overload_schedules::{schedule::HEADER_BYTES, workload::log_uniform},
    },
    support::{network::MS, values::SECOND},
};

/// The topic of broker a.
pub(super) const ORDERS: &str = "orders";
/// The topic of broker b.
pub(super) const REFUNDS: &str = "refunds";

#[derive(Clone, Debug)]
pub(super) struct Mix {
    pub(super) seed: u64,
    pub(super) shape: Shape,
    /// The timeout of the first flow is also that of the producer.
    pub(super) flows: Vec<Flow>,
    /// How long calls are made.
    pub(super) length: Duration,
    pub(super) round_trip: Duration,
    /// The bandwidth to both brokers together, in bytes a second.
    pub(super) bandwidth: Option<u32>,
    pub(super) max_in_flight: Option<u32>,
    /// How long broker b takes to respond.
    pub(super) refunds_delay: Option<Duration>,
    /// Whether the route of [`ORDERS`] also lists a broker that refuses connections.
    pub(super) has_dead_broker: bool,
    pub(super) event: Option<Event>,
    /// When the event and the bursts begin.
    pub(super) event_at: Duration,
}

/// What a mix is made to show. It selects the rule that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Small sends with a short deadline share a link with tasks that upload large bodies.
    Uploads,
    /// A burst of large bodies goes to a healthy broker, while another topic's broker is slow.
    SlowTopic,
    /// The broker pauses once, and `max_in_flight` allows more than the load.
    Pause,
    /// A burst waits for `max_in_flight`, beside a steady load.
    Burst,
    DeadConnection,
    /// Messages are submitted to a healthy broker, and to one that is down or slow.
    StuckTopic,
    /// One-way sends exceed the link's capacity, beside a few ordinary sends.
    OnewayOverload,
    /// `max_in_flight` allows only two thirds of the load, and then responses become much slower.
    Slowdown,
    /// A load below the capacity meets a fault that ends.
    Recovery,
    /// The producer shuts down during a fault, with half of its timeout as the bound.
    Shutdown,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// Broker a reads requests, but processes none for this long.
    Pause(Duration),
    /// The servers do not even read for this long, so the sockets fill up.
    Suspension(Duration),
    /// All connections are closed, and new ones are refused for this long.
    Outage(Duration),
    /// The open connections carry nothing any more, and are not closed. New connections work.
    DeadConnection,
    RefundsDown,
    /// Broker a takes this long to respond from now on.
    Slowdown(Duration),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Flow {
    pub(super) method: Method,
    pub(super) topic: &'static str,
    pub(super) body_bytes: usize,
    pub(super) timeout: Duration,
    pub(super) pace: Pace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Send,
    Oneway,
    /// With `is_one_loop`, a call is made only after the previous `submit` has returned.
    Submit {
        is_one_loop: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// One call begins in each interval, whether or not earlier ones have finished.
    Every(Duration),
    /// This many calls begin together, once.
    Burst(usize),
    /// Each of these tasks awaits one send after another.
    Tasks(usize),
    /// This many calls begin together in each interval. A round that takes longer delays the next.
    Rounds(usize, Duration),
}

impl Flow {
    /// Small sends with the default timeout, one in each `interval`.
    pub(super) const fn small(interval: Duration) -> Self {
        let timeout = Duration::from_secs(3);
        Self { method: Method::Send, topic: ORDERS, body_bytes: 100, timeout, pace: Pace::Every(interval) }
    }

    /// When the calls, or the tasks, begin.
    pub(super) fn times(&self, mix: &Mix) -> Vec<Duration> {
        match self.pace {
            Pace::Every(interval) => {
                (0..).map(|number: u32| number * interval).take_while(|at| *at < mix.length).collect()
            }
            Pace::Burst(calls) => vec![mix.event_at; calls],
            Pace::Tasks(tasks) => vec![Duration::ZERO; tasks],
            Pace::Rounds(..) => vec![Duration::ZERO],
        }
    }
}

impl Mix {
    pub(super) fn scripted(shape: Shape, flows: impl Into<Vec<Flow>>) -> Self {
        Self {
            seed: 0,
            shape,
            flows: flows.into(),
            length: 10 * SECOND,
            round_trip: 2 * MS,
            bandwidth: None,
            max_in_flight: None,
            refunds_delay: None,
            has_dead_broker: false,
            event: None,
            event_at: SECOND,
        }
    }

    /// Any eight consecutive seeds have all shapes. Sizes and times follow from a timeout of 100 ms to 60 s.
    pub(super) fn random(seed: u64) -> Self {
        use Shape::{Burst, DeadConnection, OnewayOverload, Pause, SlowTopic, Slowdown, StuckTopic, Uploads};
        let shapes = [Uploads, SlowTopic, Pause, Burst, DeadConnection, StuckTopic, OnewayOverload, Slowdown];
        let shape = shapes[seed as usize % shapes.len()];
        let rng = &mut stream(seed, "mix");
        let timeout = log_uniform(rng, 100.0..60_000.0) as u32 * MS;
        let small = Flow { timeout, ..Flow::small(timeout / 30) };
        let mix = Self {
            seed,
            length: 4 * timeout,
            // The link delays each direction by whole milliseconds.
            round_trip: (timeout.as_millis() as f64 * log_uniform(rng, 0.002..0.025)).ceil() as u32 * 2 * MS,
            event_at: timeout * 3 / 2,
            ..Self::scripted(shape, [small])
        };
        match shape {
            Uploads | SlowTopic | OnewayOverload => mix.with_full_link(rng),
            Pause | Burst | Slowdown => mix.with_permits(rng),
            Shape::Recovery | Shape::Shutdown => unreachable!("another series draws these"),
            DeadConnection => {
                let flow = Flow { body_bytes: log_uniform(rng, 2e3..2e5) as usize, ..small };
                let length = mix.length + 5 * SECOND.min(10 * timeout);
                Self { flows: vec![flow], event: Some(Event::DeadConnection), length, ..mix }
            }
            StuckTopic => {
                let healthy = Flow { method: Method::Submit { is_one_loop: rng.bool() }, ..small };
                // The second flow needs two to ten times the initial window.
                let bytes = 32_768.0 * timeout.as_secs_f64() * log_uniform(rng, 2.0..10.0) / 30.0;
                let flows = vec![healthy, Flow { topic: REFUNDS, body_bytes: bytes as usize, ..healthy }];
                if rng.bool() {
                    Self { flows, event: Some(Event::RefundsDown), ..mix }
                } else {
                    Self { flows, refunds_delay: Some(share(rng, timeout)), ..mix }
                }
            }
        }
    }

    /// Adds a flow of large bodies that fills the link.
    fn with_full_link(mut self, rng: &mut Rng) -> Self {
        let small = self.flows[0];
        let bytes_per_timeout = log_uniform(rng, 1e6..8e6);
        self.bandwidth = Some((bytes_per_timeout / small.timeout.as_secs_f64()) as u32);
        let bodies = rng.u32(10..60);
        let body_bytes = bytes_per_timeout as usize / bodies as usize - HEADER_BYTES as usize;
        let large = Flow { body_bytes, ..small };
        let large = match self.shape {
            Shape::Uploads => {
                let tasks = rng.u32(1..=3);
                // A small send waits for one body of each task.
                let wait = small.timeout * tasks / bodies + self.round_trip;
                self.flows[0].timeout = wait.mul_f64(log_uniform(rng, 1.1..4.0)).max(100 * MS);
                Flow { pace: Pace::Tasks(tasks as usize), ..large }
            }
            Shape::SlowTopic => {
                self.flows[0].topic = REFUNDS;
                self.refunds_delay = Some(share(rng, small.timeout));
                let burst = share(rng, small.timeout).div_duration_f64(small.timeout / bodies);
                Flow { pace: Pace::Burst(burst as usize), ..large }
            }
            _ => {
                self.length *= 2;
                Flow { method: Method::Oneway, pace: Pace::Every(small.timeout / bodies * 2 / 3), ..large }
            }
        };
        self.flows.push(large);
        self
    }

    /// Limits the sends in flight, and chooses a load for that capacity.
    fn with_permits(mut self, rng: &mut Rng) -> Self {
        let small = self.flows[0];
        // The upper bounds keep a run short.
        let permits = log_uniform(rng, 1.0..if self.shape == Shape::Slowdown { 5.0 } else { 17.0 }) as u32;
        self.max_in_flight = Some(permits);
        self.round_trip = self.round_trip.max(small.timeout.as_millis() as u32 / 60 * 2 * MS);
        let at_capacity = self.round_trip / permits;
        let load = match self.shape {
            Shape::Pause => {
                self.event = Some(Event::Pause(share(rng, small.timeout)));
                0.3 + 0.6 * rng.f64()
            }
            Shape::Burst => {
                let burst = share(rng, small.timeout).div_duration_f64(at_capacity);
                self.flows.push(Flow { pace: Pace::Burst(burst as usize), ..small });
                0.05 + 0.5 * rng.f64()
            }
            _ => {
                self.event = Some(Event::Slowdown(small.timeout.mul_f64(0.1 + 0.6 * rng.f64())));
                // The wait queue is full by then.
                self.event_at = 3 * small.timeout;
                self.length = 14 * small.timeout;
                1.5
            }
        };
        self.flows[0].pace = Pace::Every(at_capacity.div_f64(load));
        self
    }

    /// Names the kind of mix in the list of `tests/scripts/compare`.
    pub(super) fn label(&self) -> String {
        let Flow { method, timeout, .. } = self.flows[0];
        let event = self.event.map_or_else(String::new, |event| format!(", {event:.1?}"));
        format!("{:?}, {method:?} within {timeout:.1?}{event}", self.shape)
    }

    /// The same load with deadlines so distant that no send gives way.
    pub(super) fn with_distant_deadlines(&self) -> Self {
        let flows = self.flows.iter().map(|flow| Flow { timeout: 1_000 * flow.timeout, ..*flow });
        Self { flows: flows.collect(), ..self.clone() }
    }
}

/// Draws a time between 30 % and 95 % of `timeout`.
fn share(rng: &mut Rng, timeout: Duration) -> Duration {
    timeout.mul_f64(0.3 + 0.65 * rng.f64())
}
