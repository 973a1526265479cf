//! Runs the sections, saves their pages, and fails if a threshold is not met.

use std::{
    fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};

use crate::{
    Result, codec,
    comparison::{Comparison, Part, Rounds},
    foreign::{self, Foreign},
    grid, groups,
    jvm::Jvms,
    messages, network, pinned, plan, plot, report,
    server::Backend,
    servers::Servers,
    thresholds::{self, Check, Threshold},
    tools, trouble,
};

/// The sections of the benchmark, each with a page of figures. They run in this order, in which they can
/// share servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Section {
    Transport,
    Tls,
    Groups,
    Producers,
    Consumers,
    Pinned,
    Network,
    Grid,
    Idle,
    Trouble,
    Tools,
}

impl Section {
    fn file(self) -> String {
        format!("{self:?}.md").to_lowercase()
    }

    fn has_thresholds(self) -> bool {
        matches!(self, Self::Groups | Self::Grid | Self::Idle | Self::Trouble)
            || !thresholds::of(self).is_empty()
    }
}

#[derive(Debug, Default, Args)]
pub(crate) struct RunOptions {
    /// The sections. All by default. Those other than transport and tls need a JDK, Maven and a few minutes.
    sections: Vec<Section>,
    /// Measures only the thresholds, unless other sections, parts or clients are named. Leaves out Go and the
    /// published crates.
    #[arg(long)]
    quick: bool,
    /// Leaves out the published crates, which take long to build. The run still counts as full.
    #[arg(long)]
    no_published: bool,
    /// Runs only these comparisons, failure scenarios, jobs of the tools, or columns and variants of the
    /// grid, such as backlog,old or hot4,orderedbatches. Groups and idle have none.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    parts: Vec<String>,
    /// Runs only these clients or rows of the grid, such as group-consumer,java or pull,pop-ordered. Not for
    /// groups, idle, trouble and tools.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    clients: Vec<String>,
    /// The most rounds of each comparison.
    #[arg(long)]
    rounds: Option<NonZeroUsize>,
    /// The longest warm-up of a new JVM, and of the broker for each comparison, in seconds: 30 by default,
    /// and 20 with --quick.
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u64>,
}

impl RunOptions {
    fn sections(&self) -> impl Iterator<Item = Section> {
        let all = Section::value_variants().iter().copied();
        all.filter(|section| {
            if self.sections.is_empty() {
                section.has_thresholds() || !self.wants_only_thresholds()
            } else {
                self.sections.contains(section)
            }
        })
    }

    fn wants_only_thresholds(&self) -> bool {
        self.quick && !self.is_selective()
    }

    /// Whether the run measures everything in full, so that its figures may replace those of the
    /// documentation.
    fn is_full(&self) -> bool {
        let is_shortened =
            self.quick || self.is_selective() || self.rounds.is_some() || self.warm_up.is_some();
        !is_shortened && self.sections().count() == Section::value_variants().len()
    }

    fn is_selective(&self) -> bool {
        !self.parts.is_empty() || !self.clients.is_empty()
    }

    /// The comparisons of a section, with the chosen parts and clients.
    fn plan(&self, section: Section, foreign: &Foreign) -> Vec<Comparison> {
        let mut comparisons = plan::of(section, foreign);
        // A section without thresholds was asked for by name, so it keeps its comparisons.
        if self.wants_only_thresholds() && section.has_thresholds() {
            thresholds::retain_needed(&thresholds::of(section), &mut comparisons);
        }
        comparisons.retain_mut(|comparison| {
            comparison.clients.retain(|client| {
                is_chosen(&self.clients, &client.program.name) || is_chosen(&self.clients, &client.name)
            });
            is_chosen(&self.parts, &comparison.part.name()) && !comparison.clients.is_empty()
        });
        comparisons
    }

    fn grid_selection(&self) -> grid::Selection {
        grid::Selection::new(|part| is_chosen(&self.parts, part), |client| is_chosen(&self.clients, client))
    }

    /// Refuses a name that selects nothing. Otherwise a typo would leave out the thresholds, and the run
    /// would pass.
    fn check_names<'a>(&self, planned: impl IntoIterator<Item = &'a Comparison>) -> Result<()> {
        let mut known = Vec::new();
        if self.sections().any(|section| section == Section::Trouble) {
            known.extend(trouble::load_names().map(str::to_owned));
        }
        if self.sections().any(|section| section == Section::Tools) {
            known.extend(tools::job_names().map(str::to_owned));
        }
        if self.sections().any(|section| section == Section::Grid) {
            known.extend(self.grid_selection().names());
        }
        for comparison in planned {
            known.push(comparison.part.name());
            for client in &comparison.clients {
                known.extend([client.name.clone(), client.program.name.clone()]);
            }
        }
        for name in self.parts.iter().chain(&self.clients) {
            if !known.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                return Err(format!("`{name}` selects nothing in this run").into());
            }
        }
        Ok(())
    }

    fn check(&self, threshold: &Threshold, rounds: &[Rounds]) -> Check {
        let has_clients = threshold.clients().all(|client| is_chosen(&self.clients, client));
        let mut check = threshold.check(rounds);
        // The options decide this, and not the plan, which also lacks the clients that could not be built.
        check.is_left_out = !has_clients || !is_chosen(&self.parts, &threshold.part.name());
        check
    }

    /// The clients of other projects that the run may need.
    fn foreign(&self) -> Foreign {
        let may_need =
            |prefix| self.clients.is_empty() || self.clients.iter().any(|name| name.starts_with(prefix));
        if self.quick || !may_need("go") && !may_need("published") {
            Foreign::java_only()
        } else if self.no_published || !may_need("published") {
            Foreign::without_published()
        } else {
            Foreign::default()
        }
    }

    fn max_rounds(&self, if_quick: usize) -> usize {
        self.rounds.map_or(if self.quick { if_quick } else { usize::MAX }, usize::from)
    }

    fn warm_up_limit(&self) -> Duration {
        Duration::from_secs(self.warm_up.unwrap_or(if self.quick { 20 } else { 30 }))
    }
}

/// An empty list chooses everything.
fn is_chosen(chosen: &[String], name: &str) -> bool {
    chosen.is_empty() || chosen.iter().any(|chosen| chosen.eq_ignore_ascii_case(name))
}

/// Measures the sections, and saves the page of each as it ends. A failure does not stop the later ones.
pub(crate) fn run(options: RunOptions) -> Result<()> {
    let (stamp, building) = (report::stamp(), Instant::now());
    let foreign = options.foreign();
    let plans = Vec::from_iter(options.sections().map(|section| (section, options.plan(section, &foreign))));
    options.check_names(plans.iter().flat_map(|(_, comparisons)| comparisons))?;
    eprintln!("bench: built the other clients in {} s", building.elapsed().as_secs());
    let mut suite = Suite::new(options);
    let folder = suite.folder();
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let mut verdicts = format!("# Thresholds\n\n{stamp}\n");
    for (section, comparisons) in plans {
        let earlier = suite.failures.len();
        let Some((tables, checks)) = suite.measure_or_repeat(section, &comparisons) else { continue };
        let page = report::page(section, &stamp, &tables, &suite.failures[earlier..]);
        verdicts += &suite.judge(section, &checks);
        fs::write(folder.join(section.file()), &page)?;
        fs::write(folder.join("targets.md"), &verdicts)?;
        println!("{page}");
    }
    println!("{verdicts}");
    suite.progress(&format!("the pages and the verdicts are in {}", folder.canonicalize()?.display()));
    if suite.options.is_full() {
        publish(&folder, &foreign::root().join("tests/bench/results"), &foreign.failed_builds())?;
        suite.progress("the pages are copied to tests/bench/results");
    }
    suite.finish()
}

/// Copies all pages and pictures, or nothing if one is missing or lacks a client that could not be built.
fn publish(from: &Path, to: &Path, failed_builds: &[&str]) -> Result<()> {
    if let Some(client) = failed_builds.first() {
        return Err(format!("the documentation is unchanged, because {client} could not be built").into());
    }
    if let Some(missing) = published_files().find(|file| !from.join(file).exists()) {
        return Err(format!("the documentation is unchanged, because {missing} is missing").into());
    }
    Ok(published_files().try_for_each(|file| fs::copy(from.join(&file), to.join(&file)).map(drop))?)
}

fn published_files() -> impl Iterator<Item = String> {
    Section::value_variants()
        .iter()
        .map(|section| section.file())
        .chain([PLOT, GRID_PICTURE, TROUBLE_PICTURE].map(str::to_owned))
}

struct Suite {
    options: RunOptions,
    servers: Servers,
    start: Instant,
    failures: Vec<String>,
}

impl Suite {
    fn new(options: RunOptions) -> Self {
        Self { options, servers: Servers::default(), start: Instant::now(), failures: Vec::new() }
    }

    fn folder(&self) -> PathBuf {
        foreign::output().join(if self.options.is_full() { "full" } else { "partial" })
    }

    /// A section that fails is tried once more, with new servers.
    fn measure_or_repeat(&mut self, section: Section, plan: &[Comparison]) -> Option<(String, Vec<Check>)> {
        for _ in 0..2 {
            match self.measure(section, plan.to_vec()) {
                Ok(measured) => return Some(measured),
                Err(error) => eprintln!("bench: {section:?}: {error}"),
            }
            self.failures.push(format!("{section:?}: an attempt at the whole section"));
            self.servers.stop();
        }
        None
    }

    /// Returns the tables of a section and the checks of its thresholds, both from the same rounds.
    fn measure(&mut self, section: Section, plan: Vec<Comparison>) -> Result<(String, Vec<Check>)> {
        self.progress(&format!("{section:?}"));
        let rounds = self.compare(plan)?;
        let checks =
            thresholds::of(section).iter().map(|threshold| self.options.check(threshold, &rounds)).collect();
        Ok(match section {
            Section::Transport => {
                let codec = codec::compare()?;
                // The plot needs all loads and clients.
                if !self.options.quick && !self.options.is_selective() {
                    plot::draw(&rounds, &self.folder().join(PLOT))?;
                }
                (report::transport(&rounds, &codec), checks)
            }
            Section::Tls => (report::tls(&rounds), checks),
            Section::Producers => (report::producers(&rounds), checks),
            Section::Consumers => (report::consumers(&rounds), checks),
            Section::Pinned => {
                // No other section may get the pinned broker.
                self.servers.stop();
                (pinned::text(&rounds), checks)
            }
            Section::Network => (network::text(&rounds), checks),
            Section::Grid => {
                self.servers.stop();
                let picture = self.folder().join(GRID_PICTURE);
                let selection = self.options.grid_selection();
                grid::measure(&selection, self.options.max_rounds(1), self.options.warm_up_limit(), &picture)?
            }
            Section::Idle => {
                self.servers.stop();
                groups::idle::measure()?
            }
            Section::Trouble => {
                self.servers.stop();
                let picture = self.folder().join(TROUBLE_PICTURE);
                trouble::measure(|load| is_chosen(&self.options.parts, load), &picture)?
            }
            Section::Tools => {
                self.servers.stop();
                let is_chosen = |job: &str| is_chosen(&self.options.parts, job);
                (tools::measure(is_chosen, self.options.max_rounds(1), &mut self.failures)?, checks)
            }
            Section::Groups => {
                let broker = self.servers.get(Backend::Apache)?.broker()?;
                groups::measure(broker, self.options.max_rounds(1), self.options.warm_up_limit())?
            }
        })
    }

    /// Runs the comparisons in order.
    fn compare(&mut self, comparisons: Vec<Comparison>) -> Result<Vec<Rounds>> {
        let (mut jvms, mut done) = (Jvms::new(self.options.warm_up_limit()), Vec::new());
        let count = comparisons.len();
        for mut comparison in comparisons {
            comparison.rounds = comparison.rounds.min(self.options.max_rounds(5));
            self.progress(&format!("{} of {count}: {comparison}", done.len() + 1));
            let rate = (comparison.part == Part::Receipts).then_some(messages::RATE);
            if comparison.part.is_pinned() {
                // It needs processes that can warm up on all cores, and have no work left from other loads.
                self.servers.stop();
                jvms = Jvms::new(self.options.warm_up_limit());
            }
            let server = self.servers.prepare(&comparison)?;
            done.push(comparison.run(server, &mut jvms, rate, &mut self.failures)?);
        }
        Ok(done)
    }

    /// Records the checks that fail the run, and returns the verdicts in Markdown.
    fn judge(&mut self, section: Section, checks: &[Check]) -> String {
        self.failures.extend(checks.iter().filter_map(Check::failure));
        if checks.is_empty() {
            format!("\n## {section:?}\n\nThis section has no thresholds.\n")
        } else {
            format!("\n## {section:?}\n\n{}", thresholds::table(checks))
        }
    }

    fn progress(&self, step: &str) {
        eprintln!("{:>4} s: {step}", self.start.elapsed().as_secs());
    }

    fn finish(self) -> Result<()> {
        if self.failures.is_empty() {
            Ok(())
        } else {
            Err(format!("failed:\n{}", self.failures.join("\n")).into())
        }
    }
}

const PLOT: &str = "throughput.svg";
const GRID_PICTURE: &str = "grid.svg";
const TROUBLE_PICTURE: &str = "trouble.svg";

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Command, Measurement, loads::MOST};

    fn options(arguments: &str) -> RunOptions {
        let words = ["bench", "run"].into_iter().chain(arguments.split_whitespace());
        let Command::Run(options) = Command::parse_from(words) else { panic!("another command") };
        options
    }

    #[test]
    fn a_run_fails_if_a_chosen_threshold_is_missed_or_not_measured() {
        for (arguments, allocations, passes) in [
            ("", Some(1), true),
            ("", Some(9), false),
            ("--quick", Some(9), false),
            ("--quick", None, false),
            ("--parts counts --clients ours", Some(9), false),
            ("--parts counts --clients ours", None, false),
            ("--parts heap", None, true),
            ("--clients raw", None, true),
        ] {
            let rounds = Rounds {
                part: Part::Counts,
                load: MOST,
                clients: vec!["ours".to_owned()],
                measurements: vec![vec![Some(Measurement {
                    requests: 1,
                    allocations,
                    ..Measurement::default()
                })]],
            };
            let mut suite = Suite::new(options(arguments));
            let check = suite.options.check(&thresholds::of(Section::Transport)[2], &[rounds]);
            suite.judge(Section::Transport, &[check]);
            assert_eq!(suite.finish().is_ok(), passes, "{arguments}: {allocations:?}");
        }
    }

    #[test]
    fn a_name_that_selects_nothing_is_refused() {
        for (arguments, is_valid) in [
            ("--quick --parts near --clients java", true),
            ("--parts old,backlg", false),
            ("--clients jav", false),
            ("trouble --parts link", true),
            ("network --parts link", false),
            ("grid --parts hot4,orderedbatches --clients pop,group-ordered", true),
            ("grid --parts orderedbatches --clients pop", false),
            ("network --parts hot4", false),
            ("network grid --parts tunedbroker,wide", true),
            ("grid --parts wide --clients pop", false),
            ("tools --parts reset", true),
        ] {
            let options = options(arguments);
            let plan = options.plan(Section::Network, &Foreign::with_unbuilt_java());
            assert_eq!(options.check_names(&plan).is_ok(), is_valid, "{arguments}");
        }
    }

    #[test]
    fn only_a_run_of_everything_is_full() {
        for arguments in
            ["", "producers", "--quick", "--rounds 1", "--warm-up 0", "--parts old", "--clients java"]
        {
            assert_eq!(options(arguments).is_full(), arguments.is_empty(), "{arguments}");
        }
    }

    #[test]
    fn all_pages_are_published_or_none() {
        let folder = tempfile::tempdir().unwrap();
        let from = folder.path();
        let to = from.join("results");
        fs::create_dir_all(&to).unwrap();
        for file in published_files() {
            publish(from, &to, &[]).unwrap_err();
            assert_eq!(fs::read_dir(&to).unwrap().count(), 0);
            fs::write(from.join(&file), &file).unwrap();
        }
        let refusal = publish(from, &to, &["a peer"]).unwrap_err().to_string();
        assert!(refusal.ends_with("a peer could not be built"), "{refusal}");
        assert_eq!(fs::read_dir(&to).unwrap().count(), 0);
        publish(from, &to, &[]).unwrap();
        for page in fs::read_dir(foreign::root().join("tests/bench/results")).unwrap() {
            let file = page.unwrap().file_name();
            assert_eq!(file, *fs::read_to_string(to.join(&file)).unwrap());
        }
    }
}
