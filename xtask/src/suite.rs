//! `cargo xtask test`: selects stages, installs what they need, and runs them.
use crate::arguments::Arguments;
use crate::command::run;
use crate::stages::{Context, Lane, STAGES, Stage, Tier};
use crate::workspace::{cargo_test, development_binary, packaged_binaries, release_binary};
use crate::{Outcome, tools};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// Runs the named stages, or all of the tier.
///
/// # Errors
/// The stages that failed or could not run, or a name that no stage has.
pub fn test(arguments: &Arguments) -> Outcome {
    let stages = select(arguments)?;
    let build = || {
        if stages.iter().any(|stage| stage.name == "rust") {
            // This builds the development binary too, whose chain of crates alone leaves cores idle. If it fails, so
            // does the stage.
            _ = run(&mut cargo_test(&["--no-run"]));
        }
        if stages.iter().any(|stage| stage.needs_binary()) {
            binary_for(&stages, arguments)
        } else {
            Ok(PathBuf::new())
        }
    };
    // Installing mostly waits for the network, so it runs while the compiler does.
    let (installed, binary) =
        both(|| stages.iter().map(|stage| tools::install(stage.needs)).collect::<Vec<_>>(), build);
    let context = Context { binary: binary?, arguments: Arguments::default() };
    let failures_in = |lane: Lane| -> Vec<String> {
        let selected = stages.iter().zip(&installed).filter(|(stage, _)| stage.lane == lane);
        let outcomes = in_parallel(lane.width(), selected, |(stage, installed)| {
            timed(stage, || installed.clone().and_then(|()| (stage.run)(&context)))
        });
        outcomes.into_iter().filter_map(Result::err).collect()
    };
    let (source, lint) = both(|| failures_in(Lane::Source), || failures_in(Lane::Lint));
    let failures = [source, lint, failures_in(Lane::System), failures_in(Lane::Alone)].concat();
    println!("stages: {} passed, {} failed", stages.len() - failures.len(), failures.len());
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Runs one stage, which interprets the arguments itself.
pub fn run_one(name: &str, arguments: Arguments) -> Outcome {
    let stage = find(name)?;
    tools::install(stage.needs)?;
    (stage.run)(&Context { binary: binary_for(&[stage], &arguments)?, arguments })
}

/// Installs what the named stages need, or all of the tier.
pub fn install(arguments: &Arguments) -> Outcome {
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

/// The full tier tests the binary that users get; the other reuses the build of the Rust tests.
fn binary_for(stages: &[&Stage], arguments: &Arguments) -> Result<PathBuf, String> {
    let is_full =
        arguments.has("--full") || stages.iter().any(|stage| stage.tier == Tier::Full && stage.needs_binary());
    let runs_agent = stages.iter().any(|stage| ["deploy", "pytest"].contains(&stage.name));
    arguments.binary_or(match (is_full, runs_agent) {
        (false, _) => development_binary,
        (true, false) => release_binary,
        (true, true) => packaged_binaries,
    })
}

fn timed(stage: &Stage, work: impl FnOnce() -> Outcome) -> Outcome {
    let start = Instant::now();
    let outcome = work();
    let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
    eprintln!("stage {}: {verdict} after {} s", stage.name, start.elapsed().as_secs());
    outcome.map_err(|why| format!("{}: {why}", stage.name))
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
    fn contributing_guide_lists_every_stage() {
        let guide = crate::paths::read("CONTRIBUTING.md").unwrap();
        let missing: Vec<_> =
            STAGES.iter().map(|stage| stage.name).filter(|name| !guide.contains(&format!("| `{name}` |"))).collect();
        assert_eq!(missing, [""; 0]);
    }
}
