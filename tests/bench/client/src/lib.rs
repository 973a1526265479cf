//! The parts that all measured clients in Rust share: the options, the closed loop and the output.
//!
//! The clients of the published crates use them too, so this package depends on none of the measured crates.

use std::{
    error::Error,
    fmt, fs,
    net::SocketAddr,
    result,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

/// The result of a step of the benchmark. Its errors are printed on the terminal.
pub type Result<T, E = Box<dyn Error + Send + Sync>> = result::Result<T, E>;

/// The options of every client program, in any language.
#[derive(Clone, Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClientOptions {
    /// The server, or the name server of a broker. With several connections, the first of its addresses.
    #[arg(long)]
    pub server: SocketAddr,
    /// The broker.
    #[arg(long)]
    pub broker: Option<SocketAddr>,
    /// The load.
    #[command(flatten)]
    #[serde(flatten)]
    pub load: Load,
    /// Additional requests that never get a response.
    #[arg(long, default_value_t = 0)]
    pub pending: usize,
    /// Requests per second, each sent when it is due. By default a caller sends its next request after the
    /// response. Consumers then receive the messages that are sent at this rate, and not those that are
    /// stored.
    #[arg(long)]
    pub rate: Option<u64>,
    /// The topic of those messages, if it is not that of `bench serve stored`.
    #[arg(long)]
    pub timed_topic: Option<String>,
    /// The tag that consumers subscribe to. By default they receive all messages.
    #[arg(long)]
    pub tag: Option<String>,
    /// Milliseconds that each handler of our consumers waits. By default it yields once.
    #[arg(long)]
    pub handler_ms: Option<u64>,
    /// The process of the broker, if its processor time is to be measured.
    #[arg(long)]
    pub broker_process: Option<u32>,
    /// Milliseconds of load before the measured part.
    #[arg(long, default_value_t = 200)]
    pub warm_up_ms: u64,
    /// Milliseconds of the measured part.
    #[arg(long, default_value_t = 500)]
    pub millis: u64,
}

/// The load under which clients are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Load {
    /// Worker threads of the runtime. The main thread only waits.
    #[arg(long, default_value_t = 1)]
    pub workers: usize,
    /// Connections that the callers are spread over.
    #[arg(long, default_value_t = 1)]
    pub connections: usize,
    /// Bytes of each request's body.
    #[arg(long, default_value_t = 128)]
    pub body: usize,
    /// Requests in flight.
    #[arg(long, default_value_t = 256)]
    pub in_flight: usize,
}

impl Load {
    /// The load of one connection.
    #[must_use]
    pub const fn new(in_flight: usize, body: usize, workers: usize) -> Self {
        Self { workers, connections: 1, body, in_flight }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workers, connections, body, in_flight } = self;
        write!(f, "{in_flight} in flight, {body} bytes, workers: {workers}, connections: {connections}")
    }
}

/// The output of a client: one line of JSON. Counts and times are those of the measured part.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Measurement {
    /// Requests that got their response.
    pub requests: u64,
    /// Duration of the measured part.
    pub wall_ns: u64,
    /// Processor time of the whole process, user and system.
    pub cpu_ns: u64,
    /// Median time from a request to its response.
    pub p50_ns: u64,
    /// 99th percentile of that time.
    pub p99_ns: u64,
    /// 90th percentile of the time from a send to its handler, in the grid.
    pub p90_ns: Option<u64>,
    /// Threads of the process at the end.
    pub threads: u64,
    /// Peak of the process's resident memory.
    pub peak_rss_bytes: u64,
    /// Writes to sockets, if they were counted.
    pub writes: Option<u64>,
    /// Allocations and reallocations, if they were counted.
    pub allocations: Option<u64>,
    /// Heap bytes per request without a response, its task included and its body excluded, if they were
    /// counted.
    pub heap_per_pending: Option<f64>,
    /// Wake-ups of threads that wait for sockets, if they were counted from outside.
    pub wakes: Option<u64>,
    /// Calls of `futex`, if they were counted from outside.
    pub futexes: Option<u64>,
    /// Time from the start of the process to the first response, taken by the process that starts the client.
    pub first_ns: Option<u64>,
    /// The part of `cpu_ns` that the JIT compiler of a JVM took.
    pub jit_ns: Option<u64>,
    /// Processor time of the broker, if its process was given.
    pub broker_cpu_ns: Option<u64>,
}

/// Counters of the process, which only the counting program has.
#[derive(Clone, Copy, Debug)]
pub struct ProcessCounters {
    /// Allocations and reallocations.
    pub allocations: u64,
    /// Allocated bytes that are not freed yet.
    pub live_bytes: i64,
    /// Writes to sockets.
    pub writes: u64,
}

/// Reads the counters of the process.
pub type CounterProbe = fn() -> ProcessCounters;

/// One of the tasks that keep requests in flight.
pub trait LoadCaller: Send + 'static {
    /// Sends a request and waits for its response.
    fn call(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// The time to record for the last call in place of its duration, if there is another one.
    fn time(&self) -> Option<Duration> {
        None
    }
}

/// Runs `callers` in a closed loop. Each sends its next request after the response to the one before.
///
/// It blocks its thread, which must be the one that drives the runtime with `block_on`.
///
/// # Errors
///
/// The first call that fails.
pub async fn closed_loop<C: LoadCaller>(
    options: &ClientOptions,
    probe: Option<CounterProbe>,
    mut callers: Vec<C>,
) -> Result<Measurement> {
    callers.first_mut().ok_or("no callers")?.call().await?;
    announce_first_response();
    let phase = Arc::new(Phase::default());
    let tasks = Vec::from_iter(callers.into_iter().map(|caller| {
        let responses = Arc::new(Responses::default());
        (Arc::clone(&responses), tokio::spawn(call_until_stopped(caller, Arc::clone(&phase), responses)))
    }));
    let responses = || tasks.iter().map(|(responses, _)| responses.0.load(Ordering::Relaxed)).sum();
    let measurement = measure(options, probe, responses, |time| {
        thread::sleep(time);
        phase.is_warm.store(true, Ordering::Relaxed);
    })?;
    phase.is_over.store(true, Ordering::Relaxed);
    let mut times = Vec::new();
    for (_, task) in tasks {
        times.extend(timeout(LAST_CALL, task).await.map_err(|_| "the last calls do not end")???);
    }
    Ok(measurement.with_times(times))
}

/// Prints an empty line, by which the process that started this one knows the time of the first response.
pub fn announce_first_response() {
    println!();
}

/// Measures the second of two periods of load, which `run` keeps up for the given time. The first is the
/// warm-up.
pub fn measure(
    options: &ClientOptions,
    probe: Option<CounterProbe>,
    responses: impl Fn() -> u64,
    mut run: impl FnMut(Duration),
) -> Result<Measurement> {
    let read = || (responses(), cpu_ns(), probe.map(|probe| probe()), Instant::now());
    let broker_cpu = || options.broker_process.map(process_cpu_ns).transpose();
    run(Duration::from_millis(options.warm_up_ms));
    let broker_cpu_before = broker_cpu()?;
    let (responses_before, cpu_before, counters_before, start) = read();
    run(Duration::from_millis(options.millis));
    let (responses, cpu, counters, end) = read();
    let counted = |counter: fn(ProcessCounters) -> u64| Some(counter(counters?) - counter(counters_before?));
    let (threads, peak_rss_bytes) = threads_and_peak("self")?;
    Ok(Measurement {
        requests: responses - responses_before,
        wall_ns: (end - start).as_nanos() as u64,
        cpu_ns: cpu - cpu_before,
        broker_cpu_ns: broker_cpu()?.zip(broker_cpu_before).map(|(after, before)| after - before),
        threads,
        peak_rss_bytes,
        writes: counted(|counters| counters.writes),
        allocations: counted(|counters| counters.allocations),
        ..Measurement::default()
    })
}

impl Measurement {
    /// Adds the percentiles of `times`, in nanoseconds.
    #[must_use]
    pub fn with_times(self, mut times: Vec<u64>) -> Self {
        times.sort_unstable();
        let percentile = |percent| times.get(times.len() * percent / 100).copied().unwrap_or_default();
        Self { p50_ns: percentile(50), p99_ns: percentile(99), ..self }
    }
}

/// The number of threads and the peak of resident memory, in bytes, of a process in `/proc`.
pub fn threads_and_peak(process: &str) -> Result<(u64, u64)> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let number = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
        value.and_then(|value| value.parse::<u64>().ok()).ok_or("an unknown format of /proc")
    };
    Ok((number("Threads:")?, number("VmHWM:")? << 10))
}

/// Processor time of all threads, as `getrusage` gives it, but not rounded to microseconds.
#[must_use]
pub fn cpu_ns() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// Processor time of all threads of another process, in steps of ten milliseconds.
pub fn process_cpu_ns(process: u32) -> Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The second field is the name of the program, in brackets; the 14th and 15th are user and system time.
    let (_, fields) = stat.rsplit_once(')').ok_or("an unknown format of /proc")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(ticks * NANOS_PER_TICK)
}

#[derive(Default)]
struct Phase {
    is_warm: AtomicBool,
    is_over: AtomicBool,
}

/// The responses of one caller, in a cache line of their own so that callers do not slow each other down.
#[derive(Default)]
#[repr(align(128))]
struct Responses(AtomicU64);

/// Returns the times of a part of the requests.
async fn call_until_stopped<C: LoadCaller>(
    mut caller: C,
    phase: Arc<Phase>,
    responses: Arc<Responses>,
) -> Result<Vec<u64>> {
    let mut times = Vec::with_capacity(EXPECTED_TIMES);
    for count in 1_u64.. {
        let start = count.is_multiple_of(TIMED).then(Instant::now);
        caller.call().await?;
        responses.0.store(count, Ordering::Relaxed);
        if let Some(time) = caller.time().or_else(|| Some(start?.elapsed()))
            && phase.is_warm.load(Ordering::Relaxed)
        {
            times.push(time.as_nanos() as u64);
        }
        if phase.is_over.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(times)
}

/// One request in this many is timed, so that reading the clock costs little.
pub const TIMED: u64 = 7;
/// The time limit for the calls in flight at the end.
const LAST_CALL: Duration = Duration::from_secs(10);
/// `/proc` counts in hundredths of a second on every machine.
const NANOS_PER_TICK: u64 = 10_000_000;
/// Initial capacity for the times of one caller among many.
const EXPECTED_TIMES: usize = 256;
