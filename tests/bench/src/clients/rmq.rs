//! The command line, in a process of its own. It is interrupted after the measured part, and then prints how much it sent.
//!
//! Its start and its warm-up are measured too, which is about a hundredth of a run of one second.

use std::{
    env, fs,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use rocketmq_bench_client::threads_and_peak;
use rustix::process::{Pid, Signal, kill_process};

use crate::{ClientOptions, Measurement, Result, wire::TOPIC};

/// Runs `rmq produce` for the warm-up and the measured part.
pub(super) fn measure(options: &ClientOptions) -> Result<Measurement> {
    let program = env::current_exe()?.with_file_name("rmq");
    let load = options.load;
    let child = Command::new(&program)
        .args(["produce", "--topic", TOPIC, "--namesrv", &options.server.to_string()])
        .args(["--size", &load.body.to_string(), "--concurrency", &load.in_flight.to_string()])
        .args(["--count", &u64::MAX.to_string()])
        .env("TOKIO_WORKER_THREADS", load.workers.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| format!("{}: {error}", program.display()))?;
    thread::sleep(Duration::from_millis(options.warm_up_ms + options.millis));
    let process = child.id().to_string();
    let (cpu_ns, (threads, peak_rss_bytes)) = (cpu_ns(&process)?, threads_and_peak(&process)?);
    kill_process(Pid::from_raw(child.id().cast_signed()).ok_or("no process")?, Signal::INT)?;
    let output = String::from_utf8(child.wait_with_output()?.stdout)?;
    let sent = read_summary(&output).ok_or_else(|| format!("no summary: {output:?}"))?;
    Ok(Measurement { cpu_ns, threads, peak_rss_bytes, ..sent })
}

/// Processor time of all threads so far, in steps of ten milliseconds.
fn cpu_ns(process: &str) -> Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The second field is the name of the program, in brackets; the 14th and 15th are user and system time.
    let (_, fields) = stat.rsplit_once(')').ok_or("an unknown format of /proc")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(ticks * NANOS_PER_TICK)
}

fn read_summary(text: &str) -> Option<Measurement> {
    let mut words = text.split_whitespace();
    let requests = words.next()?.parse().ok()?;
    let mut after = |word| words.by_ref().skip_while(|found| *found != word).nth(1)?.parse::<f64>().ok();
    let [wall_ns, p50_ns, p99_ns] =
        [after("in")? * 1e9, after("p50")? * 1e6, after("p99")? * 1e6].map(|nanos| nanos.round() as u64);
    Some(Measurement { requests, wall_ns, p50_ns, p99_ns, ..Measurement::default() })
}

/// `/proc` counts in hundredths of a second on every machine.
const NANOS_PER_TICK: u64 = 10_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_of_the_program_is_read() {
        let text = "120 of 120 messages stored (122880 bytes) in 1.200 s, 100 messages/s\n\
                    latency ms: p50 0.105  p90 0.200  p99 0.350  p99.9 0.900  max 1.100\n\
                    interrupted; 7 messages were not begun\n";
        let Measurement { requests, wall_ns, p50_ns, p99_ns, .. } = read_summary(text).expect("a summary");
        assert_eq!((requests, wall_ns, p50_ns, p99_ns), (120, 1_200_000_000, 105_000, 350_000));
    }
}
