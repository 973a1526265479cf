//! Java's processes. Each serves all rounds and loads of a section, so that its code is compiled only once.

use std::{
    collections::{HashMap, HashSet},
    fs,
    time::{Duration, Instant},
};

use crate::{
    ClientOptions, Measurement, Result,
    process::{ClientProcess, cpu_ns, stat_cpu_ns},
    program::{ClientProgram, option_words},
};

/// The running JVMs, by the name of their client.
pub(crate) struct Jvms {
    running: HashMap<String, Jvm>,
    warm_up_limit: Duration,
}

struct Jvm {
    process: ClientProcess,
    /// The roles that it has been warmed up in.
    roles: HashSet<&'static str>,
}

impl Jvms {
    pub(crate) fn new(warm_up_limit: Duration) -> Self {
        Self { running: HashMap::new(), warm_up_limit }
    }

    /// Runs a Java client under a load until the code for it is compiled. Starts its JVM if there is none.
    pub(crate) fn warm_up(&mut self, program: &ClientProgram, options: &ClientOptions) -> Result<()> {
        let Some(role) = program.java_role else { return Ok(()) };
        let mut jvm = match self.running.remove(&program.name) {
            Some(jvm) => jvm,
            None => Jvm { process: ClientProcess::start(&mut program.command())?, roles: HashSet::new() },
        };
        // Another role shares most of its code with the first, and another load nearly all.
        let (limit, settled_runs, millis) = match (jvm.roles.is_empty(), jvm.roles.insert(role)) {
            (true, _) => (self.warm_up_limit, SETTLED_RUNS, 2_000),
            (false, true) => (self.warm_up_limit / 3, SETTLED_RUNS, 1_000),
            (false, false) => (self.warm_up_limit / 10, 1, 1_000),
        };
        let command = command(role, &ClientOptions { warm_up_ms: 0, millis, ..options.clone() })?;
        warm_up(&program.name, limit, settled_runs, || jvm.process.measure(&command))?;
        self.running.insert(program.name.clone(), jvm);
        Ok(())
    }

    /// Runs a client once: in its JVM, or in a new process if it has none. A JVM that fails is replaced for the next run.
    pub(crate) fn run(&mut self, program: &ClientProgram, options: &ClientOptions) -> Result<Measurement> {
        let Some(role) = program.java_role else { return program.run(options) };
        if !self.running.contains_key(&program.name) {
            self.warm_up(program, options)?;
        }
        let (name, mut jvm) = self.running.remove_entry(&program.name).ok_or("no JVM")?;
        let measurement = jvm.process.measure(&command(role, options)?)?;
        self.running.insert(name, jvm);
        Ok(measurement)
    }
}

fn command(role: &str, options: &ClientOptions) -> Result<String> {
    Ok(format!("{role} {}", option_words(options)?.join(" ")))
}

/// Repeats `run` until the JIT compiler has been nearly idle for `settled_runs` in a row, or `limit` has passed.
pub(crate) fn warm_up(
    name: &str,
    limit: Duration,
    settled_runs: usize,
    mut run: impl FnMut() -> Result<Measurement>,
) -> Result<()> {
    let (start, mut settled, mut shares) = (Instant::now(), 0, Vec::new());
    while shares.is_empty() || settled < settled_runs && start.elapsed() < limit {
        let share = run()?.jit_share.ok_or("the JVM has no compiler threads of HotSpot")?;
        settled = if share <= SETTLED_SHARE { settled + 1 } else { 0 };
        shares.push(share * 100.0);
    }
    let end = if settled < settled_runs { "has reached the limit of its warm-up" } else { "is warm" };
    eprintln!("  {name} {end} after {} s; JIT % of CPU: {shares:.0?}", start.elapsed().as_secs());
    Ok(())
}

/// The processor time of a process so far.
#[derive(Clone, Copy)]
pub(crate) struct CpuTime {
    all_ns: u64,
    /// That of the JIT compiler's threads, if there are any.
    jit_ns: Option<u64>,
}

impl CpuTime {
    pub(crate) fn of(process: u32) -> Result<Self> {
        let mut jit_ns = None;
        for thread in fs::read_dir(format!("/proc/{process}/task"))? {
            // A thread may end meanwhile.
            let stat = fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
            if stat.contains(" CompilerThre") {
                *jit_ns.get_or_insert(0) += stat_cpu_ns(&stat)?;
            }
        }
        Ok(Self { all_ns: cpu_ns(process)?, jit_ns })
    }

    pub(crate) fn jit_share_since(self, before: Self) -> Option<f64> {
        let jit_ns = self.jit_ns?.saturating_sub(before.jit_ns.unwrap_or(0));
        Some(jit_ns as f64 / (self.all_ns - before.all_ns).max(1) as f64)
    }
}

/// The compiler's part of the processor time in a run of a warm JVM, at most.
const SETTLED_SHARE: f64 = 0.03;
pub(crate) const SETTLED_RUNS: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warm_up_ends_when_the_compiler_stays_idle_or_at_its_limit() {
        for (limit, left) in [(Duration::MAX, 1), (Duration::ZERO, 5)] {
            let mut shares = [0.6, 0.01, 0.2, 0.02, 0.0, 0.0].into_iter();
            let run = || Ok(Measurement { jit_share: shares.next(), ..Measurement::default() });
            warm_up("java", limit, 2, run).unwrap();
            assert_eq!(shares.len(), left);
        }
    }
}
