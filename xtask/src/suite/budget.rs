//! The time that a run may take, and the stages that fit into it.
//!
//! A stage that always runs does so whatever the time. Any other begins only if its usual time is left, and then runs
//! to its end, so the budget hides neither a failure nor a hang.
use crate::arguments::Arguments;
use crate::stages::subjects;
use std::time::{Duration, Instant};

/// The minutes that a stage takes beside another one, with the development build on two cores of 2 GHz.
#[rustfmt::skip]
const USUAL_MINUTES: &[(&str, u64)] = &[
    ("page", 32), ("views", 29), ("metrics", 12), ("warehouse", 10), ("queries", 10), ("mesh", 10), ("fleet", 9),
    ("cluster", 8), ("clients", 8), ("logs", 6), ("manual", 5), ("iceberg", 5), ("engines", 5), ("openapi", 5),
];
/// No other stage of CI takes longer.
const SHORT_MINUTES: u64 = 3;

pub(super) struct Budget {
    /// `None` if the run may take any time.
    end: Option<Instant>,
}

impl Budget {
    /// Begins now, and lasts for the minutes of `--within`.
    pub(super) fn new(arguments: &Arguments) -> Result<Budget, String> {
        let Some(text) = arguments.option("--within") else { return Ok(Budget { end: None }) };
        let minutes: u16 = text.parse().map_err(|_| format!("--within needs a number of minutes, not `{text}`"))?;
        Ok(Budget { end: Some(Instant::now() + Duration::from_mins(minutes.into())) })
    }

    /// Stages begin in the order of this key. With a limit, the short ones come first, so that the fewest are left.
    pub(super) fn rank(&self, stage: &str) -> Option<u64> {
        self.end.and(usual_minutes(stage))
    }

    /// Why the stage must not begin now, if so.
    pub(super) fn refusal(&self, stage: &str) -> Option<String> {
        let needed = usual_minutes(stage)?;
        let left = self.end?.saturating_duration_since(Instant::now()).as_secs() / 60;
        (needed > left).then(|| {
            format!("it takes about {needed} minutes, and {left} are left; run `cargo xtask test {stage}` yourself")
        })
    }
}

/// `None` for a stage that always runs.
fn usual_minutes(stage: &str) -> Option<u64> {
    let listed = USUAL_MINUTES.iter().find(|(name, _)| *name == stage);
    (!subjects::always_runs(stage)).then(|| listed.map_or(SHORT_MINUTES, |(_, minutes)| *minutes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::STAGES;

    fn budget(words: &[&str]) -> Result<Budget, String> {
        Budget::new(&Arguments::parse(words.iter().map(|word| (*word).to_owned()), &["--within"])?)
    }

    fn in_order<const N: usize>(budget: &Budget, mut stages: [&'static str; N]) -> [&'static str; N] {
        stages.sort_by_key(|stage| budget.rank(stage));
        stages
    }

    #[test]
    fn without_a_limit_every_stage_begins_in_its_own_order() {
        let unlimited = budget(&[]).unwrap();
        assert!(STAGES.iter().all(|stage| unlimited.refusal(stage.name).is_none()));
        assert_eq!(in_order(&unlimited, ["page", "logs", "path"]), ["page", "logs", "path"]);
    }

    #[test]
    fn a_stage_begins_only_if_its_time_is_left() {
        let short = budget(&["--within", "20"]).unwrap();
        assert_eq!(short.refusal("logs"), None);
        assert!(short.refusal("page").unwrap().contains("`cargo xtask test page`"));
        assert_eq!(in_order(&short, ["page", "logs", "s3", "path"]), ["path", "s3", "logs", "page"]);
    }

    #[test]
    fn the_stages_that_always_run_need_no_time_left() {
        let spent = budget(&["--within", "0"]).unwrap();
        for stage in STAGES {
            assert_eq!(spent.refusal(stage.name).is_none(), subjects::always_runs(stage.name), "{}", stage.name);
        }
    }

    #[test]
    fn the_table_names_stages_that_a_change_calls_for() {
        assert!(USUAL_MINUTES.iter().all(|(stage, _)| !subjects::always_runs(stage)));
    }

    #[test]
    fn a_limit_that_is_no_number_is_refused() {
        assert!(budget(&["--within", "1h"]).err().unwrap().contains("`1h`"));
    }
}
