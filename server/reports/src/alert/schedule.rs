//! Which rules are being evaluated, whose turn it is, and how late they are.
use crate::range::Micros;
use metlog_runtime::exposition::Exposition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// How long the next rule waits for the one before. Quick rules thus share one query worker, and its caches.
const PATIENCE: Duration = Duration::from_millis(250);
/// The wait is longer for a rule that prepares for many, since a second worker would have to repeat that.
const PATIENCE_PER_RULE: Duration = Duration::from_millis(20);
const PATIENCE_MAX: Duration = Duration::from_secs(3);

pub(super) struct Schedule {
    /// When the rules were first read.
    pub started: OnceLock<Micros>,
    turn: tokio::sync::Mutex<()>,
    slots: Semaphore,
    rules: Mutex<BTreeMap<String, Timing>>,
}

#[derive(Default)]
struct Timing {
    /// When the evaluation that is waiting or running became due.
    due: Option<Instant>,
    /// How long after that the last one ended.
    lateness: Duration,
    /// True if it is due whatever its interval.
    is_requested: bool,
    skipped: Micros,
}

impl Schedule {
    /// At most `slots` rules are evaluated at a time.
    pub fn new(slots: usize) -> Schedule {
        let slots = Semaphore::new(slots);
        Schedule { started: OnceLock::new(), turn: tokio::sync::Mutex::default(), slots, rules: Mutex::default() }
    }

    /// Forgets the idle rules that are not among these.
    pub fn keep(&self, names: &[&str]) {
        self.rules.lock().retain(|name, timing| timing.due.is_some() || names.contains(&name.as_str()));
    }

    /// Makes a rule due, after its present evaluation if there is one.
    pub fn request(&self, rule: &str) {
        self.rules.lock().entry(rule.to_owned()).or_default().is_requested = true;
    }

    /// True if the caller is to evaluate the rule now, and then call [`Schedule::end`].
    pub fn begin(&self, rule: &str, is_due: bool) -> bool {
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
    pub fn is_running(&self, rule: &str) -> bool {
        self.rules.lock().get(rule).is_some_and(|timing| timing.due.is_some())
    }

    pub fn end(&self, rule: &str) {
        if let Some(timing) = self.rules.lock().get_mut(rule) {
            timing.lateness = timing.due.take().map(|due| due.elapsed()).unwrap_or_default();
        }
    }

    /// Counts time that a rule will never examine.
    pub fn skip(&self, rule: &str, time: Micros) {
        self.rules.lock().entry(rule.to_owned()).or_default().skipped += time;
    }

    /// Runs an evaluation when its turn has come. What it lists will serve so many rules.
    pub async fn in_turn<T>(&self, served: usize, evaluation: impl Future<Output = T>) -> T {
        let turn = self.turn.lock().await;
        let _slot = self.slots.acquire().await;
        let mut evaluation = std::pin::pin!(evaluation);
        let patience = (PATIENCE_PER_RULE * served as u32).clamp(PATIENCE, PATIENCE_MAX);
        if let Ok(outcome) = timeout(patience, &mut evaluation).await {
            return outcome;
        }
        drop(turn);
        evaluation.await
    }

    pub fn metrics_text(&self) -> String {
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
