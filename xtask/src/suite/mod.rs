//! `cargo xtask test`: selects stages, installs what they need, and runs those that have not passed with the same inputs.
mod build;
mod inputs;
mod record;

use crate::arguments::Arguments;
use crate::command::run;
use crate::paths::cache;
use crate::stages::{Context, Lane, STAGES, Stage, Tier};
use crate::workspace::cargo_test;
use crate::{TaskResult, tools};
use build::Build;
use inputs::Tree;
use record::{Record, Records, Verdict};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// A stage with all that its result depends on.
struct Job {
    stage: &'static Stage,
    build: Build,
    build_name: String,
    fingerprint: String,
}

impl Job {
    fn record(&self) -> Option<Record> {
        records().get(self.stage.name, &self.fingerprint)
    }

    fn is_proven(&self) -> bool {
        self.record().is_some_and(|record| record.verdict == Verdict::Passed)
    }

    /// Runs the stage unless its tools could not be `installed`, and records the result.
    fn run(&self, installed: &TaskResult) -> Result<Verdict, String> {
        let name = self.stage.name;
        let binary = installed.clone().and_then(|()| match self.build {
            Build::Dist => self.build.compile(),
            _ => Ok(self.build.binary()),
        });
        let start = Instant::now();
        let result = binary.and_then(|binary| match (self.stage.obstacle)() {
            Some(why) => {
                eprintln!("stage {name} cannot run here: {why}");
                Ok(Verdict::Skipped)
            }
            None => (self.stage.run)(&Context { binary, arguments: Arguments::default() }).map(|()| Verdict::Passed),
        });
        let record =
            Record { verdict: *result.as_ref().unwrap_or(&Verdict::Failed), seconds: start.elapsed().as_secs() };
        eprintln!("stage {name}: {} after {} s", record.verdict.word(), record.seconds);
        if Tree::read()?.fingerprint(name, &self.build_name) == self.fingerprint {
            records().put(name, &self.fingerprint, record)?;
        } else {
            eprintln!("stage {name}: not recorded, because its files changed meanwhile");
        }
        result.map_err(|why| format!("{name}: {why}"))
    }
}

/// Runs the named stages, or all of the tier. Without `--again`, it leaves out those that are proven.
///
/// # Errors
/// The stages that failed or could not run, or a name that no stage has.
pub fn test(arguments: &Arguments) -> TaskResult {
    let is_due = |job: &Job| arguments.has("--again") || !job.is_proven();
    let (due, proven): (Vec<Job>, Vec<Job>) = jobs(arguments)?.into_iter().partition(is_due);
    for job in &proven {
        eprintln!("stage {}: passed before, with the same inputs", job.stage.name);
    }
    // Installing mostly waits for the network, so it runs while the compiler does.
    let (installed, compiled) =
        both(|| due.iter().map(|job| tools::install(job.stage.needs)).collect::<Vec<_>>(), || compile(&due));
    compiled?;
    let run_lane = |lane: Lane| {
        let selected = due.iter().zip(&installed).filter(|(job, _)| job.stage.lane == lane);
        in_parallel(lane.width(), selected, |(job, installed)| job.run(installed))
    };
    let (source, lint) = both(|| run_lane(Lane::Source), || run_lane(Lane::Lint));
    let results = [source, lint, run_lane(Lane::System), run_lane(Lane::Alone)].concat();
    let count = |verdict: Verdict| results.iter().filter(|result| **result == Ok(verdict)).count();
    let passed = proven.len() + count(Verdict::Passed);
    let skipped = count(Verdict::Skipped);
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    println!("stages: {passed} passed, {} failed, {skipped} skipped", failures.len());
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Prints the recorded result of each stage for the present files.
///
/// # Errors
/// If a stage has not passed.
pub fn proven(arguments: &Arguments) -> TaskResult {
    let jobs = jobs(arguments)?;
    println!("| stage | build | result | seconds |\n|---|---|---|---|");
    for job in &jobs {
        let record = job.record();
        let result = record.map_or("not run", |record| record.verdict.word());
        let seconds = record.map(|record| record.seconds.to_string()).unwrap_or_default();
        println!("| `{}` | {} | {result} | {seconds} |", job.stage.name, job.build_name);
    }
    match jobs.iter().filter(|job| !job.is_proven()).count() {
        0 => Ok(()),
        open => Err(format!("not proven: {open} of {} stages", jobs.len())),
    }
}

/// Runs one stage, which interprets the arguments itself. They may select a part of it, so nothing is recorded.
pub fn run_one(name: &str, arguments: Arguments) -> TaskResult {
    let stage = find(name)?;
    tools::install(stage.needs)?;
    (stage.run)(&Context { binary: Build::of(stage, &arguments)?.compile()?, arguments })
}

/// Installs what the named stages need, or all of the tier.
pub fn install(arguments: &Arguments) -> TaskResult {
    select(arguments)?.iter().try_for_each(|stage| tools::install(stage.needs))
}

fn find(name: &str) -> Result<&'static Stage, String> {
    STAGES.iter().find(|stage| stage.name == name).ok_or_else(|| {
        let known: Vec<&str> = STAGES.iter().map(|stage| stage.name).collect();
        format!("unknown stage `{name}`; expected one of: {}", known.join(", "))
    })
}

fn select(arguments: &Arguments) -> Result<Vec<&'static Stage>, String> {
    arguments.names.iter().try_for_each(|name| find(name).map(drop))?;
    let is_any_tier = arguments.has("--full") || !arguments.names.is_empty();
    Ok(STAGES.iter().filter(|stage| arguments.selects(stage.name) && (is_any_tier || stage.tier == Tier::Ci)).collect())
}

fn jobs(arguments: &Arguments) -> Result<Vec<Job>, String> {
    let tree = Tree::read()?;
    let mut jobs: Vec<Job> = Vec::new();
    for stage in select(arguments)? {
        let build = Build::of(stage, arguments)?;
        // Hashing a given binary takes seconds, so it is done once.
        let known = jobs.iter().find(|job| job.build == build).map(|job| job.build_name.clone());
        let build_name = known.map_or_else(|| build.name(), Ok)?;
        jobs.push(Job { stage, build, fingerprint: tree.fingerprint(stage.name, &build_name), build_name });
    }
    Ok(jobs)
}

fn records() -> Records {
    Records { directory: cache().join("results") }
}

/// Builds what the stages share. The packages' build waits for its own stage, which is the last.
fn compile(jobs: &[Job]) -> TaskResult {
    if jobs.iter().any(|job| job.stage.name == "rust") {
        // This builds the development binary too, whose chain of crates alone leaves cores idle. If it fails, so does
        // the stage.
        _ = run(&mut cargo_test(&["--no-run"]));
    }
    let shared = [Build::Development, Build::Checks];
    let mut needed = shared.iter().filter(|build| jobs.iter().any(|job| job.build == **build));
    needed.try_for_each(|build| build.compile().map(drop))
}

fn both<A: Send, B>(first: impl FnOnce() -> A + Send, second: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        (first.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), second)
    })
}

/// Does the work for each item, for at most `width` at a time. The results are in no particular order.
fn in_parallel<I, R: Send>(
    width: usize,
    items: impl Iterator<Item = I> + Send,
    work: impl Fn(I) -> R + Sync,
) -> Vec<R> {
    let items = Mutex::new(items);
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let worker = || std::iter::from_fn(next).map(&work).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..width).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::Tool;

    fn selected(words: &[&str]) -> Result<Vec<&'static str>, String> {
        let arguments = Arguments::parse(words.iter().map(|word| (*word).to_owned()), &["--full"])?;
        Ok(select(&arguments)?.iter().map(|stage| stage.name).collect())
    }

    #[test]
    fn full_tier_adds_to_the_default_and_names_select_from_both() {
        let default = selected(&[]).unwrap();
        assert!(default.contains(&"rust") && !default.contains(&"attacks"));
        assert_eq!(selected(&["--full"]).unwrap().len(), STAGES.len());
        assert_eq!(selected(&["attacks", "rust"]).unwrap(), ["rust", "attacks"]);
        assert!(selected(&["rsut"]).unwrap_err().starts_with("unknown stage `rsut`"));
    }

    #[test]
    fn rust_tests_install_nothing_and_only_the_full_tier_needs_root() {
        assert!(find("rust").unwrap().needs.is_empty());
        assert!(STAGES.iter().all(|stage| stage.tier == Tier::Full || !stage.needs.contains(&Tool::Root)));
    }

    #[test]
    fn a_long_item_holds_up_no_others() {
        let (done, waiting) = std::sync::mpsc::channel();
        let waiting = Mutex::new(waiting);
        let mut results = in_parallel(2, 0..5, |item| {
            match item {
                0 => waiting.lock().unwrap().recv_timeout(std::time::Duration::from_secs(60)).unwrap(),
                4 => done.send(()).unwrap(),
                _ => (),
            }
            item
        });
        results.sort_unstable();
        assert_eq!(results, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn nightly_jobs_run_every_stage_once() {
        let workflow = crate::paths::read(".github/workflows/nightly.yml").unwrap();
        let jobs = workflow.lines().filter_map(|line| line.strip_prefix("          - "));
        let mut named: Vec<&str> = jobs.flat_map(str::split_whitespace).collect();
        let mut all: Vec<&str> = STAGES.iter().map(|stage| stage.name).collect();
        named.sort_unstable();
        all.sort_unstable();
        assert_eq!(named, all);
    }

    #[test]
    fn contributing_guide_lists_every_stage() {
        let guide = crate::paths::read("CONTRIBUTING.md").unwrap();
        let missing: Vec<_> =
            STAGES.iter().map(|stage| stage.name).filter(|name| !guide.contains(&format!("| `{name}` |"))).collect();
        assert_eq!(missing, [""; 0]);
    }
}
