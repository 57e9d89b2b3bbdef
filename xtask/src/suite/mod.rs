//! `cargo xtask test`: selects stages, installs their tools, and runs each unless it has passed with the same files
//! and build.
mod budget;
mod build;
mod change;
mod limit;
mod record;

use crate::arguments::Arguments;
use crate::command::run;
use crate::parallel::{both, in_parallel, until_failure};
use crate::paths::cache;
use crate::stages::{Context, Lane, STAGES, Stage, Tier, subjects};
use crate::workspace::{cargo_test, tree_hash};
use crate::{TaskResult, tools};
use budget::Budget;
use build::Build;
use change::Change;
use record::{Record, Records, Verdict};
use std::process::Command;
use std::time::{Duration, Instant};

/// Enough for a first development build and a first optimised one on two cores.
const PREPARATION_LIMIT: Duration = Duration::from_mins(120);

/// A stage with all that its result depends on.
struct Job {
    stage: &'static Stage,
    build: Build,
    build_name: String,
    tree_hash: String,
}

impl Job {
    fn fingerprint(&self) -> String {
        format!("{}-{}", self.tree_hash, self.build_name)
    }

    fn record(&self) -> Option<Record> {
        records().get(self.stage.name, &self.fingerprint())
    }

    fn is_proven(&self) -> bool {
        self.record().is_some_and(|record| record.verdict == Verdict::Passed)
    }

    /// Starts xtask again, for [`run_with_limit`], through `/proc`: Cargo may have replaced the program's file.
    fn command(&self) -> Command {
        let mut command = Command::new("nice");
        command.arg("-n").arg(self.stage.lane.niceness().to_string());
        command.arg(format!("/proc/{}/exe", std::process::id())).args(["stage", self.stage.name]);
        if self.stage.needs_binary() {
            command.arg("--binary").arg(self.build.binary());
        }
        command
    }

    /// Runs the stage unless its tools could not be `installed`, and records the result.
    fn run(&self, installed: &TaskResult, budget: &Budget) -> Result<Verdict, String> {
        let name = self.stage.name;
        let start = Instant::now();
        let result = installed.clone().and_then(|()| match (self.stage.obstacle)().or_else(|| budget.refusal(name)) {
            Some(why) => {
                eprintln!("stage {name} cannot run here: {why}");
                Ok(Verdict::Skipped)
            }
            None => run(&mut self.command()).map(|()| Verdict::Passed),
        });
        let record =
            Record { verdict: *result.as_ref().unwrap_or(&Verdict::Failed), seconds: start.elapsed().as_secs() };
        eprintln!("stage {name}: {} after {} s", record.verdict.word(), record.seconds);
        if tree_hash()? == self.tree_hash {
            records().put(name, &self.fingerprint(), record)?;
            let is_built_here = !matches!(self.build, Build::Given(_));
            if let Some(commit) = change::clean_commit().filter(|_| is_built_here && record.verdict == Verdict::Passed)
            {
                change::remember_base(name, Some(&commit))?;
            }
        } else {
            eprintln!("stage {name}: not recorded, because files changed meanwhile");
        }
        if record.verdict == Verdict::Failed {
            change::remember_base(name, None)?;
        }
        result.map_err(|why| format!("{name}: {why}"))
    }
}

/// Runs the named stages, or the stages that the change calls for. Proven stages run only with `--again`.
///
/// # Errors
/// The stages that failed or could not run, or a name that no stage has.
pub(crate) fn test(arguments: &Arguments) -> TaskResult {
    let start = Instant::now();
    let budget = Budget::new(arguments)?;
    let is_due = |job: &Job| arguments.has("--again") || !job.is_proven();
    let (mut due, proven): (Vec<Job>, Vec<Job>) = called_for(arguments)?.into_iter().partition(is_due);
    due.sort_by_key(|job| budget.rank(job.stage.name));
    for job in &proven {
        eprintln!("stage {}: passed before, with the same inputs", job.stage.name);
    }
    let results = run_jobs(&due, &budget, arguments.has("--keep-going"))?;
    eprintln!("all stages took {} s", start.elapsed().as_secs());
    let count = |verdict: Verdict| results.iter().filter(|result| **result == Ok(verdict)).count();
    let passed = proven.len() + count(Verdict::Passed);
    let skipped = count(Verdict::Skipped);
    let not_run = due.len() - results.len();
    if not_run > 0 {
        eprintln!("{not_run} stages did not run after the failure; `--keep-going` runs them too");
    }
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    println!("stages: {passed} passed, {} failed, {skipped} skipped", failures.len());
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// The selected jobs, without those that the change gives no reason to run.
fn called_for(arguments: &Arguments) -> Result<Vec<Job>, String> {
    let jobs = jobs(arguments)?;
    if !arguments.names.is_empty() || ["--all", "--full", "--binary"].iter().any(|option| arguments.has(option)) {
        return Ok(jobs);
    }
    let mut called_for = Vec::new();
    for job in jobs {
        let name = job.stage.name;
        let change = if subjects::always_runs(name) { None } else { Change::read(name, arguments.option("--since"))? };
        match change {
            Some(change) if !subjects::is_called_for(name, &change.files) => {
                eprintln!("stage {name}: left out, as its subject has not changed since {:.8}", change.base);
            }
            _ => called_for.push(job),
        }
    }
    Ok(called_for)
}

/// Runs one lane after the other. A failed build ends the run, and so does a failed stage unless it `keeps_going`.
fn run_jobs(jobs: &[Job], budget: &Budget, keeps_going: bool) -> Result<Vec<Result<Verdict, String>>, String> {
    let (checks, tests): (Vec<&Job>, Vec<&Job>) = jobs.iter().partition(|job| job.stage.lane == Lane::Static);
    let mut results = Vec::new();
    for check in checks {
        results.push(check.run(&tools::install(check.stage.needs), budget));
        if !keeps_going && results.iter().any(Result::is_err) {
            return Ok(results);
        }
    }
    let preparing = limit::enforce("building and installing".to_owned(), PREPARATION_LIMIT);
    // Installing mostly waits for the network, so tools are installed during the build.
    let needs: Vec<_> = tests.iter().map(|job| job.stage.needs).collect();
    let (installed, compiled) = both(|| tools::install_each(&needs), || compile(jobs));
    drop(preparing);
    compiled?;
    for lane in [Lane::Lint, Lane::Source, Lane::System, Lane::Alone] {
        let selected = tests.iter().zip(&installed).filter(|(job, _)| job.stage.lane == lane);
        let run_job = |(job, installed): (&&Job, &TaskResult)| job.run(installed, budget);
        if keeps_going {
            results.extend(in_parallel(lane.width(), selected, run_job));
            continue;
        }
        results.extend(until_failure(lane.width(), selected, run_job));
        if results.iter().any(Result::is_err) {
            break;
        }
    }
    Ok(results)
}

/// Runs a stage in this process, which [`test`] has started for it.
pub(crate) fn run_with_limit(arguments: &Arguments) -> TaskResult {
    let stage = find(&arguments.names.concat())?;
    let _running = limit::enforce(format!("stage {}", stage.name), stage.time_limit());
    let binary = arguments.file("--binary")?.unwrap_or_default();
    (stage.run)(&Context { binary, arguments: Arguments::default() })
}

/// Prints the recorded result of each stage for the present files.
///
/// # Errors
/// If a stage has not passed.
pub(crate) fn proven(arguments: &Arguments) -> TaskResult {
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

/// Runs one stage, which interprets the arguments itself. Arguments may select only some tests, so nothing is recorded.
pub(crate) fn run_one(name: &str, arguments: Arguments) -> TaskResult {
    let stage = find(name)?;
    tools::install(stage.needs)?;
    (stage.run)(&Context { binary: Build::new(stage, &arguments)?.compile()?, arguments })
}

/// Installs what the named stages need, or all of the tier.
pub(crate) fn install(arguments: &Arguments) -> TaskResult {
    let needs: Vec<_> = select(arguments)?.iter().map(|stage| stage.needs).collect();
    tools::install_each(&needs).into_iter().collect()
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
    let tree_hash = tree_hash()?;
    let mut jobs: Vec<Job> = Vec::new();
    for stage in select(arguments)? {
        let build = Build::new(stage, arguments)?;
        // Hashing a given binary takes seconds, so it is done once.
        let known = jobs.iter().find(|job| job.build == build).map(|job| job.build_name.clone());
        let build_name = known.map_or_else(|| build.name(), Ok)?;
        jobs.push(Job { stage, build, build_name, tree_hash: tree_hash.clone() });
    }
    Ok(jobs)
}

fn records() -> Records {
    Records { directory: cache().join("results") }
}

/// Builds what the stages share.
fn compile(jobs: &[Job]) -> TaskResult {
    if jobs.iter().any(|job| ["rust", "simulations"].contains(&job.stage.name)) {
        // Building the tests also builds the development binary, whose chain of crates alone would leave cores idle.
        run(&mut cargo_test(&["--no-run"]))?;
    }
    let shared = [Build::Development, Build::Checks];
    let mut needed = shared.iter().filter(|build| jobs.iter().any(|job| job.build == **build));
    needed.try_for_each(|build| build.compile().map(drop))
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
    fn readme_of_the_tests_lists_every_stage() {
        let guide = crate::paths::read("tests/README.md").unwrap();
        let missing: Vec<_> =
            STAGES.iter().map(|stage| stage.name).filter(|name| !guide.contains(&format!("| `{name}` |"))).collect();
        assert_eq!(missing, [""; 0]);
    }
}
