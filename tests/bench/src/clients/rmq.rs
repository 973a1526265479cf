//! The command line, in a process of its own.

use std::{
    io::Read,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use rocketmq_bench_client::{announce_first_response, measure, process_cpu_ns, threads_and_peak};
use rustix::process::{Pid, Signal, kill_process};

use super::consumer::new_group;
use crate::{ClientOptions, Load, Measurement, Result, messages, program::rmq_path, wire::TOPIC};

/// Runs `rmq produce`. It is interrupted after the measured part, and then prints how much it sent.
///
/// Its start and its warm-up are measured too, which is about a hundredth of a run of one second.
pub(super) fn produce(options: &ClientOptions) -> Result<Measurement> {
    let Load { body, in_flight, .. } = options.load;
    let child =
        start(options, &format!("produce --size {body} --concurrency {in_flight} --count {}", u64::MAX))?;
    thread::sleep(Duration::from_millis(options.warm_up_ms + options.millis));
    let (cpu_ns, (threads, peak_rss_bytes)) =
        (process_cpu_ns(child.id())?, threads_and_peak(&child.id().to_string())?);
    kill_process(Pid::from_child(&child), Signal::INT)?;
    let output = String::from_utf8(child.wait_with_output()?.stdout)?;
    let sent = read_summary(&output).ok_or_else(|| format!("no summary: {output:?}"))?;
    Ok(Measurement { cpu_ns, threads, peak_rss_bytes, ..sent })
}

/// Runs `rmq consume` with a new group, and counts the messages that it writes to a pipe.
pub(super) fn consume(options: &ClientOptions, mode: &str) -> Result<Measurement> {
    let mut child =
        start(options, &format!("consume --mode {mode} --group {} --from earliest", new_group()))?;
    let mut output = child.stdout.take().ok_or("no output")?;
    output.read_exact(&mut [0]).map_err(|_| "rmq has ended without a message")?;
    announce_first_response();
    let bytes = AtomicU64::new(1);
    // Each message is its body and a line feed.
    let count = || bytes.load(Ordering::Relaxed) / (options.load.body as u64 + 1);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut buffer = vec![0; PIPE_BYTES];
            while let Ok(read @ 1..) = output.read(&mut buffer) {
                bytes.fetch_add(read as u64, Ordering::Relaxed);
            }
        });
        let measurement = measure_consumer(options, child.id(), count);
        child.kill()?;
        child.wait()?;
        measurement
    })
}

/// Measures `process` in place of this one.
fn measure_consumer(options: &ClientOptions, process: u32, count: impl Fn() -> u64) -> Result<Measurement> {
    let (mut before, mut after) = (Ok(0), Ok(0));
    let measurement = measure(options, None, &count, |time| {
        before = process_cpu_ns(process);
        messages::wait_while_backlog_lasts(options, time, &count);
        after = process_cpu_ns(process);
    })?;
    let (threads, peak_rss_bytes) = threads_and_peak(&process.to_string())?;
    Ok(Measurement { cpu_ns: after? - before?, threads, peak_rss_bytes, ..measurement })
}

fn start(options: &ClientOptions, arguments: &str) -> Result<Child> {
    let program = rmq_path();
    let child = Command::new(&program)
        .args(arguments.split(' '))
        .args(["--topic", TOPIC, "--namesrv", &options.server.to_string()])
        .env("TOKIO_WORKER_THREADS", options.load.workers.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    Ok(child.map_err(|error| format!("{}: {error}", program.display()))?)
}

fn read_summary(text: &str) -> Option<Measurement> {
    let mut words = text.split_whitespace();
    let requests = words.next()?.parse().ok()?;
    let mut after = |word| words.by_ref().skip_while(|found| *found != word).nth(1)?.parse::<f64>().ok();
    let [wall_ns, p50_ns, p99_ns] =
        [after("in")? * 1e9, after("p50")? * 1e6, after("p99")? * 1e6].map(|nanos| nanos.round() as u64);
    Some(Measurement { requests, wall_ns, p50_ns, p99_ns, ..Measurement::default() })
}

/// The capacity of a pipe on Linux.
const PIPE_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_of_the_program_is_read() {
        let text = "120 of 120 messages stored (122880 bytes) in 1.200 s, 100 messages/s\n\
                    latency ms: p50 0.105  p90 0.200  p99 0.350  p99.9 0.900  max 1.100\n\
                    interrupted; 7 messages were not sent\n";
        let Measurement { requests, wall_ns, p50_ns, p99_ns, .. } = read_summary(text).expect("a summary");
        assert_eq!((requests, wall_ns, p50_ns, p99_ns), (120, 1_200_000_000, 105_000, 350_000));
    }
}
