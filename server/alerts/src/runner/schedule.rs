//! Tracks which alert rules are being evaluated, staggers their starts, and measures how late each rule is.
//!
//! Queries run in worker processes, and a query that finds every worker busy goes to an additional worker, whose caches
//! are still empty. Rules that are due together therefore start one at a time. A rule holds the *turn* until its
//! evaluation ends or a timeout passes, and only then may the next rule start. With a timeout of 250 ms:
//!
//! ```text
//! rule   takes    starts at
//! a      100 ms   0 ms
//! b      5 s      100 ms, when a has ended
//! c      100 ms   350 ms, when b's turn has timed out; b keeps running
//! ```
use crate::runner::evaluation::arrival::Watch;
use crate::runner::evaluation::counting::Counting;
use metlog_reports::range::Micros;
use metlog_runtime::exposition::Exposition;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// The shortest timeout of a turn. Rules that are quicker than this run one after another, and share one query worker
/// and its caches.
const TURN_TIMEOUT_MIN: Duration = Duration::from_millis(250);
/// When several rules are due together, the first one's timeout is this long for each of them: 2 s for 100 rules.
///
/// The first rule lists the data files in the store, and the other rules reuse that listing. If the next rule started
/// too soon, it would go to a second worker, which would have to repeat the listing.
const TURN_TIMEOUT_PER_RULE: Duration = Duration::from_millis(20);
/// The longest timeout of a turn.
const TURN_TIMEOUT_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Schedule {
    /// When the rules were first read.
    pub started: OnceLock<Micros>,
    /// When rules were last evaluated before `started`, and `started`. `None` at the very first start.
    pub downtime: OnceLock<Option<(Micros, Micros)>>,
    pub watch: tokio::sync::Mutex<Watch>,
    pub counting: tokio::sync::Mutex<Counting>,
    /// Held by the rule that started last, until that rule ends or its turn times out.
    turn: tokio::sync::Mutex<()>,
    /// One permit for each evaluation that may run at a time. A slow rule keeps its permit after its turn is over.
    slots: Semaphore,
    rules: Mutex<BTreeMap<String, Timing>>,
}

#[derive(Default)]
struct Timing {
    /// When the evaluation that is waiting or running became due.
    due: Option<Instant>,
    /// The time from when the last evaluation became due until it ended.
    lateness: Duration,
    /// True if the rule must be evaluated regardless of its interval.
    is_requested: bool,
    /// The total of the times passed to [`Schedule::skip`].
    skipped: Micros,
}

impl Schedule {
    /// Creates a schedule that evaluates at most `slots` rules at a time.
    pub(crate) fn new(slots: usize) -> Schedule {
        Schedule {
            started: OnceLock::new(),
            downtime: OnceLock::new(),
            watch: tokio::sync::Mutex::default(),
            counting: tokio::sync::Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            slots: Semaphore::new(slots),
            rules: Mutex::default(),
        }
    }

    /// Forgets the idle rules that are not in `names`.
    pub(crate) fn keep(&self, names: &[&str]) {
        let names = BTreeSet::from_iter(names.iter().copied());
        self.rules.lock().retain(|name, timing| timing.due.is_some() || names.contains(name.as_str()));
    }

    /// Makes a rule due. If the rule is being evaluated, the new evaluation follows the current one.
    pub(crate) fn request(&self, rule: &str) {
        self.rules.lock().entry(rule.to_owned()).or_default().is_requested = true;
    }

    /// Returns true if the caller should evaluate the rule now. The caller must then call [`Schedule::end`].
    pub(crate) fn begin(&self, rule: &str, is_due: bool) -> bool {
        let mut rules = self.rules.lock();
        let timing = rules.entry(rule.to_owned()).or_default();
        let begins = timing.due.is_none() && (is_due || timing.is_requested);
        if begins {
            timing.due = Some(Instant::now());
            timing.is_requested = false;
        }
        begins
    }

    /// True between [`Schedule::begin`] and [`Schedule::end`].
    pub(crate) fn is_running(&self, rule: &str) -> bool {
        self.rules.lock().get(rule).is_some_and(|timing| timing.due.is_some())
    }

    /// Records that the rule's evaluation is over, and how long after becoming due.
    pub(crate) fn end(&self, rule: &str) {
        if let Some(timing) = self.rules.lock().get_mut(rule) {
            timing.lateness = timing.due.take().map(|due| due.elapsed()).unwrap_or_default();
        }
    }

    /// Returns the time from when the rule last became due until its result.
    pub(crate) fn lateness(&self, rule: &str) -> Duration {
        self.rules.lock().get(rule).map(|timing| timing.lateness).unwrap_or_default()
    }

    /// Adds `time` to the metric that shows how long a period of data the rule has never checked.
    ///
    /// A rule that catches up after a delay or a restart skips a period that is too old, or cannot be read completely
    /// and in time.
    pub(crate) fn skip(&self, rule: &str, time: Micros) {
        self.rules.lock().entry(rule.to_owned()).or_default().skipped += time;
    }

    /// Waits for the turn and for a permit from `slots`, and then runs `evaluation` to its end. `served` is the number
    /// of rules that will use this evaluation's listing of the data files, and sets the timeout of the turn.
    pub(crate) async fn in_turn<T>(&self, served: usize, evaluation: impl Future<Output = T>) -> T {
        let turn = self.turn.lock().await;
        let _slot = self.slots.acquire().await;
        let mut evaluation = std::pin::pin!(evaluation);
        let turn_timeout = (TURN_TIMEOUT_PER_RULE * served as u32).clamp(TURN_TIMEOUT_MIN, TURN_TIMEOUT_MAX);
        if let Ok(outcome) = timeout(turn_timeout, &mut evaluation).await {
            return outcome;
        }
        drop(turn);
        evaluation.await
    }

    /// Runs a recording rule's query once it has a permit from `slots`. Recording rules run one after another, and each
    /// would otherwise wait for the turns of all alert rules that have become due meanwhile.
    pub(crate) async fn out_of_turn<T>(&self, query: impl Future<Output = T>) -> T {
        let _slot = self.slots.acquire().await;
        query.await
    }

    pub(crate) fn metrics_text(&self) -> String {
        let rules = self.rules.lock();
        let mut page = Exposition::default();
        let mut add = |name: &str, help: &str, value: fn(&Timing) -> f64| {
            page.help(name, help);
            page.metric(name, rules.iter().map(|(rule, timing)| (Some(("rule", rule)), value(timing))));
        };
        add("metlog_alert_rule_lateness_seconds", "Time from when a rule was due until its result.", |timing| {
            timing.lateness.max(timing.due.map(|due| due.elapsed()).unwrap_or_default()).as_secs_f64()
        });
        add("metlog_alert_rule_skipped_seconds_total", "Time that a rule could not catch up on.", |timing| {
            timing.skipped as f64 / 1e6
        });
        page.finish()
    }
}
