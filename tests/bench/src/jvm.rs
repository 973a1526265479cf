//! Java's processes. Each serves all rounds and loads of a section, so that its code is compiled only once.

use std::{
    collections::HashMap,
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use rocketmq_bench_client::process_cpu_ns;

use crate::{
    ClientOptions, Measurement, Result, cores,
    metric::JIT,
    process::ClientProcess,
    program::{ClientProgram, option_words},
};

/// The running JVMs, by the name of their client.
pub(crate) struct Jvms {
    running: HashMap<String, Jvm>,
    warm_up_limit: Duration,
    /// The core to which all clients are pinned.
    core: Option<usize>,
}

struct Jvm {
    process: ClientProcess,
    /// The role, the server and the core of its last warm-up.
    client: Option<(&'static str, SocketAddr, Option<usize>)>,
}

impl Jvms {
    pub(crate) fn new(warm_up_limit: Duration) -> Self {
        Self { running: HashMap::new(), warm_up_limit, core: None }
    }

    /// Moves the running JVMs to `core`. Later clients start there, in any language.
    pub(crate) fn pin_clients(&mut self, core: usize) -> Result<()> {
        self.core = Some(core);
        self.running.values().try_for_each(|jvm| cores::pin(jvm.process.id(), core))
    }

    fn placed(&self, program: &ClientProgram) -> ClientProgram {
        self.core.map_or_else(|| program.clone(), |core| cores::pinned(program, core))
    }

    /// Runs a Java client under a load until the code for it is compiled. Starts its JVM if there is none.
    pub(crate) fn warm_up(&mut self, program: &ClientProgram, options: &ClientOptions) -> Result<()> {
        let Some(role) = program.java_role else { return Ok(()) };
        let mut jvm = match self.running.remove(&program.name) {
            Some(jvm) => jvm,
            None => Jvm { process: ClientProcess::start(&mut self.placed(program).command())?, client: None },
        };
        // Another role, connection or core needs little new code, and another load hardly any.
        let client = (role, options.server, self.core);
        let (limit, settled_runs, millis) = match jvm.client.replace(client) {
            None => (self.warm_up_limit, SETTLED_RUNS, 1_500),
            Some(last) if last != client => (self.warm_up_limit / 4, SETTLED_RUNS, 1_000),
            Some(_) => (self.warm_up_limit / 10, 1, 1_000),
        };
        let command = command(role, &ClientOptions { warm_up_ms: 0, millis, ..options.clone() })?;
        warm_up(&program.name, limit, settled_runs, || jvm.process.measure(&command))?;
        self.running.insert(program.name.clone(), jvm);
        Ok(())
    }

    /// Repeats `round` until the broker with this process id has compiled the code for its load.
    pub(crate) fn warm_up_broker(&self, process: u32, round: impl Fn() -> Result<()>) -> Result<()> {
        if self.warm_up_limit.is_zero() {
            return Ok(());
        }
        warm_up("the broker", self.warm_up_limit, 1, || {
            let cpu_before = process_cpu_ns(process)?;
            let jit_before = compiler_ns(process)?;
            round()?;
            let cpu_ns = process_cpu_ns(process)? - cpu_before;
            let jit_ns = compiler_ns(process)?.saturating_sub(jit_before);
            Ok(Measurement { cpu_ns, jit_ns: Some(jit_ns), ..Measurement::default() })
        })
    }

    /// Runs a client once: in its JVM, or in a new process if it has none. A JVM that fails is replaced for
    /// the next run.
    pub(crate) fn run(&mut self, program: &ClientProgram, options: &ClientOptions) -> Result<Measurement> {
        let Some(role) = program.java_role else { return self.placed(program).run(options) };
        if !self.running.contains_key(&program.name) {
            self.warm_up(program, options)?;
        }
        let (name, mut jvm) = self.running.remove_entry(&program.name).ok_or("no JVM")?;
        let measurement = jvm.process.measure(&command(role, options)?)?;
        self.running.insert(name, jvm);
        Ok(measurement)
    }
}

/// The processor time of a JVM's compiler threads.
fn compiler_ns(process: u32) -> Result<u64> {
    let mut total = 0;
    for thread in fs::read_dir(format!("/proc/{process}/task"))? {
        let thread = thread?.path();
        // Other threads may end meanwhile.
        let name = fs::read_to_string(thread.join("comm")).unwrap_or_default();
        // Linux cuts names such as "C2 CompilerThread0" at 15 bytes.
        if name.contains(" CompilerThre") {
            let times = fs::read_to_string(thread.join("schedstat"))?;
            total += times.split(' ').next().unwrap_or_default().parse::<u64>()?;
        }
    }
    Ok(total)
}

fn command(role: &str, options: &ClientOptions) -> Result<String> {
    Ok(format!("{role} {}", option_words(options)?.join(" ")))
}

/// Repeats `run` until the JIT compiler has been nearly idle for `settled_runs` in a row, or `limit` has
/// passed.
pub(crate) fn warm_up(
    name: &str,
    limit: Duration,
    settled_runs: usize,
    mut run: impl FnMut() -> Result<Measurement>,
) -> Result<()> {
    let (start, mut settled, mut shares) = (Instant::now(), 0, Vec::new());
    while shares.is_empty() || settled < settled_runs && start.elapsed() < limit {
        let share = (JIT.of)(&run()?).ok_or("no time of the JIT compiler")?;
        settled = if share <= SETTLED_PERCENT { settled + 1 } else { 0 };
        shares.push(share);
    }
    let end = if settled < settled_runs { "has reached the limit of its warm-up" } else { "is warm" };
    eprintln!("  {name} {end} after {} s; JIT % of CPU: {shares:.0?}", start.elapsed().as_secs());
    Ok(())
}

/// Options with which a JVM is warm sooner. On two cores it would have one optimizing compiler thread, which
/// gets little time beside those of the client and the broker. The threads must last, since their processor
/// time is read.
pub(crate) const OPTIONS: [&str; 2] = ["-XX:CICompilerCount=6", "-XX:-UseDynamicNumberOfCompilerThreads"];
/// The same with all tiers of the compiler, of which the brokers of the tests have only the first.
pub(crate) const BROKER_OPTIONS: [&str; 3] = [OPTIONS[0], OPTIONS[1], "-XX:TieredStopAtLevel=4"];
/// The compiler's part of the processor time in a run of a warm JVM, at most. It is above half while the hot
/// code is compiled.
const SETTLED_PERCENT: f64 = 10.0;
pub(crate) const SETTLED_RUNS: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warm_up_ends_when_the_compiler_stays_idle_or_at_its_limit() {
        for (limit, left) in [(Duration::MAX, 1), (Duration::ZERO, 5)] {
            let mut shares = [60, 1, 20, 2, 0, 0].into_iter();
            let run = || Ok(Measurement { cpu_ns: 100, jit_ns: shares.next(), ..Measurement::default() });
            warm_up("java", limit, 2, run).unwrap();
            assert_eq!(shares.len(), left);
        }
    }
}
