//! Schedules the recording rules of rule files.
//!
//! A *step* runs a group's rules in order, for one multiple of the group's interval. Several servers therefore store
//! equal samples, which PromQL reads once. A *pass* takes all steps that are due, the oldest first, so that a rule also
//! sees the results of other groups while it catches up after a restart.
//!
//! A result is stored for good. So a step waits until its data has arrived, and can all be read.
mod alerts_metric;
mod result;
mod step;

use crate::rule::instances::Labels;
use crate::rule::{Rule, RuleError};
use crate::runner::Alerts;
use crate::runner::evaluation::arrival::Arrivals;
use crate::state::RECORDING_OBSTACLE;
use futures::future::BoxFuture;
use metlog_engine::{Permissions, Pool};
use metlog_model::time::{HOUR, MINUTE, SECOND};
use metlog_reports::range::Micros;
use metlog_reports::report::{RuleGroup, promql_words};
use metlog_reports::state_file;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use step::{LastResults, Pass};
use tokio::sync::watch;
use tokio::time::Instant;

/// Steps that are older than this are not made up for.
const CATCH_UP_MAX: Micros = HOUR;
/// The most time that a pass spends on one group's missed steps, and on those of all groups. Rules that are too slow
/// for their interval then leave out steps, instead of falling ever further behind.
const GROUP_CATCH_UP_TIME: Duration = Duration::from_secs(30);
const PASS_CATCH_UP_TIME: Duration = Duration::from_secs(300);
/// How long an alert rule waits for a pass. It is then evaluated as of the last results.
const ALERT_WAIT: Duration = Duration::from_secs(30);
/// A step that cannot be taken is tried again after a tenth of the time that it is overdue, but at most after this.
const RETRY_WAIT_MAX: Micros = 10 * SECOND;
/// An obstacle that lasts this long raises an alert.
const OBSTACLE_TOLD: Micros = MINUTE;

/// A series' labels, a time in ms, and a value or `None` for a staleness marker.
type Sample = (Labels, i64, Option<f64>);
/// A function that ends once the samples are on disk, and visible to queries.
pub type StoreSamples = Box<dyn Fn(Vec<Sample>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// How a recording rule last ran.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RecordingState {
    /// The time of the last step.
    pub evaluated: Micros,
    /// How long the query took.
    pub seconds: f64,
    /// Why the rule failed in that step.
    pub error: Option<String>,
}

/// How far recording has got. `rules` persists across restarts.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    rules: BTreeMap<String, RecordingState>,
    /// Since when the next step has been unable to read or store its rows, and why.
    #[serde(skip)]
    obstacle: Option<(Micros, String)>,
    /// When a pass last had steps that were due.
    #[serde(skip)]
    tried: Micros,
}

pub(crate) struct Recorder {
    pool: Arc<Pool>,
    store: StoreSamples,
    file: PathBuf,
    progress: Mutex<Progress>,
    /// Locked for the length of a pass.
    last_results: tokio::sync::Mutex<LastResults>,
    /// When the last finished pass began.
    passed: watch::Sender<Micros>,
    alert_series: tokio::sync::Mutex<alerts_metric::Written>,
    /// For a group's first rule and a silent sender that its steps went on without, the time by which later steps
    /// replace those results.
    left_behind: Mutex<BTreeMap<(String, Labels), Micros>>,
}

impl Recorder {
    pub(crate) fn new(pool: Arc<Pool>, store: StoreSamples, file: PathBuf) -> Recorder {
        Recorder {
            pool,
            store,
            progress: Mutex::new(state_file::read(&file).unwrap_or_default()),
            file,
            last_results: tokio::sync::Mutex::default(),
            passed: watch::Sender::new(0),
            alert_series: tokio::sync::Mutex::default(),
            left_behind: Mutex::default(),
        }
    }

    pub(crate) fn state(&self, rule: &str) -> Option<RecordingState> {
        self.progress.lock().rules.get(rule).cloned()
    }

    pub(crate) fn last_step(&self) -> Option<Micros> {
        self.progress.lock().rules.values().map(|state| state.evaluated).max()
    }

    /// Notes the senders that a group's steps are about to go on without.
    fn leave_behind(&self, group: &RuleGroup, arrivals: &Arrivals, now: Micros) {
        let mut left_behind = self.left_behind.lock();
        left_behind.retain(|_, until| now - *until < CATCH_UP_MAX);
        let Some(first) = group.recordings.first() else { return };
        // The further time is for the groups that read this one.
        let replaced = step_at(group, arrivals.until()) + group.interval + group.interval.min(MINUTE);
        left_behind.extend(arrivals.left_behind().into_iter().map(|sender| ((first.name.clone(), sender), replaced)));
    }

    /// Returns the time of a group's next step, or `None` if the group is new or the clock was set back.
    fn next_step(&self, group: &RuleGroup, now: Micros) -> Option<Micros> {
        let progress = self.progress.lock();
        let last = group.recordings.iter().filter_map(|rule| Some(progress.rules.get(&rule.name)?.evaluated)).max()?;
        (last <= now).then(|| step_at(group, last) + group.interval)
    }

    fn is_due(&self, group: &RuleGroup, now: Micros) -> bool {
        let Some(next) = self.next_step(group, now) else { return !group.recordings.is_empty() };
        let due = next + group.query_offset;
        let tried = self.progress.lock().tried;
        due <= now && !(0..RETRY_WAIT_MAX.min((tried - due) / 10)).contains(&(now - tried))
    }

    /// Takes the steps of each group up to the time for which its data has arrived.
    ///
    /// # Errors
    /// Why the next step must wait.
    async fn take_steps<'p>(
        &self,
        mut pass: Pass<'p>,
        groups: &[(&'p RuleGroup, Micros)],
        now: Micros,
    ) -> Result<(), String> {
        let began = Instant::now();
        // For each group, the time of its next step, its place in `groups`, and how long it has taken in this pass.
        let mut queue = BTreeSet::new();
        for (place, &(group, arrived)) in groups.iter().enumerate() {
            queue.insert((self.next_step(group, now).unwrap_or(step_at(group, arrived)), place, Duration::ZERO));
        }

        while let Some((time, place, spent)) = queue.pop_first() {
            let (group, arrived) = groups[place];
            let is_slow = spent > GROUP_CATCH_UP_TIME || began.elapsed() > PASS_CATCH_UP_TIME;
            let oldest = step_at(group, if is_slow { arrived } else { arrived - CATCH_UP_MAX });
            if time < oldest {
                let seconds = (oldest - time) / SECOND;
                tracing::warn!(
                    file = group.file,
                    group = group.name,
                    seconds,
                    "recording rules have left out some time"
                );
                queue.insert((oldest, place, spent));
            } else if time <= arrived {
                let step_began = Instant::now();
                let states = pass.step(group, time).await?;
                let mut progress = self.progress.lock();
                progress.rules.extend(states);
                progress.obstacle = None;
                queue.insert((time + group.interval, place, spent + step_began.elapsed()));
            }
        }
        Ok(())
    }
}

/// Returns the time of a group's last step up to `time`.
fn step_at(group: &RuleGroup, time: Micros) -> Micros {
    time - time.rem_euclid(group.interval)
}

fn expressions(group: &RuleGroup) -> String {
    group.recordings.iter().flat_map(|rule| ["\n", &rule.expression]).collect()
}

impl Alerts {
    pub(crate) fn has_due_step(&self, now: Micros) -> bool {
        self.recorder.as_ref().is_some_and(|recorder| self.files.groups().iter().any(|it| recorder.is_due(it, now)))
    }

    /// Runs a pass, unless one is running. Rows from after `stored_until` may still be on their way.
    pub(crate) async fn record_due(&self, now: Micros, stored_until: Option<Micros>) {
        let Some(recorder) = &self.recorder else { return };
        let Ok(mut last_results) = recorder.last_results.try_lock() else { return };
        let groups = self.files.groups();

        let before = recorder.progress.lock().rules.clone();
        let names = BTreeSet::from_iter(groups.iter().flat_map(|group| &group.recordings).map(|rule| &rule.name));
        recorder.progress.lock().rules.retain(|name, _| names.contains(name));
        recorder.progress.lock().obstacle.take_if(|_| names.is_empty());
        // Without its markers, a series still ends after five minutes.
        let _ = (recorder.store)(last_results.end_all_but(&names)).await;

        if groups.iter().any(|group| recorder.is_due(group, now)) {
            let round = Arc::default();
            let arrivals = self.arrivals(now, stored_until, true, &round).await;
            let mut due = Vec::new();
            for group in
                groups.iter().filter(|it| !it.recordings.is_empty() && recorder.next_step(it, now) <= Some(now))
            {
                let (promql, _) = self.with_recording_rules(&expressions(group), now);
                let own = arrivals.for_query(&promql, &Permissions::everything(), now - group.query_offset);
                recorder.leave_behind(group, &own, now);
                due.push((&**group, own.until()));
            }

            let pass = Pass::new(recorder, &self.schedule, &mut last_results, round);
            let outcome = recorder.take_steps(pass, &due, now).await;
            let mut progress = recorder.progress.lock();
            let since = progress.obstacle.as_ref().map_or(now, |(since, _)| *since);
            progress.obstacle = outcome.err().map(|why| (since, format!("recording rules are waiting: {why}")));
            progress.tried = now;
        }

        recorder.passed.send_replace(now);
        let after = recorder.progress.lock().clone();
        if after.rules != before
            && let Err(error) = state_file::write(&recorder.file, &after)
        {
            tracing::error!(%error, file = %recorder.file.display(), "cannot write the progress of recording rules");
        }
    }

    /// Returns the rules that failed in their last step, and an obstacle that has lasted.
    pub(crate) fn recording_errors(&self) -> Vec<RuleError> {
        let Some(recorder) = &self.recorder else { return Vec::new() };
        let Progress { rules, obstacle, .. } = &*recorder.progress.lock();
        let now = chrono::Utc::now().timestamp_micros();
        let failed = rules.iter().filter_map(|(name, state)| Some((name.as_str(), state.error.as_ref()?)));
        let lasting =
            obstacle.iter().filter(|(since, _)| now - since >= OBSTACLE_TOLD).map(|(_, why)| (RECORDING_OBSTACLE, why));
        failed.chain(lasting).map(|(name, why)| RuleError { name: name.to_owned(), message: why.clone() }).collect()
    }

    /// Returns the groups whose results an expression reads, also through other recording rules.
    fn groups_read_by(&self, promql: &str) -> Vec<Arc<RuleGroup>> {
        let mut others = if self.recorder.is_some() { self.files.groups() } else { Vec::new() };
        let mut words = BTreeSet::from_iter(promql_words(promql).map(str::to_owned));
        let mut read = Vec::new();
        while let Some(at) = others.iter().position(|it| it.recordings.iter().any(|it| words.contains(&it.metric))) {
            let group = others.swap_remove(at);
            words.extend(group.recordings.iter().flat_map(|it| promql_words(&it.expression)).map(str::to_owned));
            read.push(group);
        }
        read
    }

    /// Returns `promql` followed by the queries of the groups that it reads, since it depends on their data too. Also
    /// returns the time up to which all those groups have recorded.
    pub(crate) fn with_recording_rules(&self, promql: &str, now: Micros) -> (String, Micros) {
        let mut whole = promql.to_owned();
        let mut until = Micros::MAX;
        for group in self.groups_read_by(promql) {
            whole.push_str(&expressions(&group));
            if let Some(next) = self.recorder.as_ref().and_then(|recorder| recorder.next_step(&group, now)) {
                until = until.min(next - 1_000);
            }
        }
        (whole, until)
    }

    /// Returns the senders that the results which an expression reads have lacked, each with the time up to which.
    pub(crate) fn left_behind_by_results(&self, promql: &str) -> Vec<(Labels, Micros)> {
        let Some(recorder) = &self.recorder else { return Vec::new() };
        let mut found = recorder.left_behind.lock().clone();
        let read = if found.is_empty() { Vec::new() } else { self.groups_read_by(promql) };
        found.retain(|(rule, _), _| read.iter().any(|it| it.recordings[0].name == *rule));
        found.into_iter().map(|((_, sender), until)| (sender, until)).collect()
    }

    pub(crate) fn reads_results(&self, rule: &Rule) -> bool {
        rule.is_promql() && !self.groups_read_by(&rule.statement.text).is_empty()
    }

    /// Waits for the end of a pass that began at `now` or later.
    pub(crate) async fn wait_for_results(&self, now: Micros) {
        let Some(mut passed) = self.recorder.as_ref().map(|recorder| recorder.passed.subscribe()) else { return };
        let _ = tokio::time::timeout(ALERT_WAIT, passed.wait_for(|passed| *passed >= now)).await;
    }
}
