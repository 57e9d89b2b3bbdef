//! Owns the state of all alert rules, and runs the background tasks that evaluate rules and notify receivers.
//!
//! One task starts the evaluations that are due, and each receiver has a task that sends its notifications. A further
//! task coordinates with the other servers that use the same warehouse, so that no notification is sent twice.
pub(crate) mod erasure;
pub(crate) mod evaluation;
pub(crate) mod listing;
pub(crate) mod notify;
pub(crate) mod recording;
pub(crate) mod schedule;
pub(crate) mod scheduled;
pub(crate) mod shared;
pub(crate) mod silence;
pub(crate) mod stored_silences;

use crate::pacing::Pacing;
use crate::receiver::{ReceiverConfig, Receivers, UnusableReceiver};
use crate::rule::Rule;
use crate::rule::instances::Labels;
use crate::rules::ParsedFiles;
use crate::runner::recording::{Recorder, StoreSamples};
use crate::runner::schedule::Schedule;
use crate::runner::scheduled::Scheduler;
use crate::runner::shared::NotificationLog;
use crate::runner::silence::LoadedSilences;
use crate::saved::SavedRules;
use crate::state::{Alert, OUTAGE, RuleState, State, Tracked};
use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use metlog_engine::output::MaybePartial;
use metlog_engine::peers::Peers;
use metlog_engine::{Permissions, Pool, PoolConfig, Query, memory_within};
use metlog_reports::incidents::Baselines;
use metlog_reports::range::Micros;
use metlog_reports::saved::Library;
use metlog_reports::state_file;
use metlog_reports::statement::Prepared;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// How often to check for due rules, changed rule files and notifications to send.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A function that runs a query with a rule's permissions. If some rows could not be read, one batch is marked with
/// [`MaybePartial::into_marked`].
pub(crate) type RunQueryAs = Box<dyn Fn(Prepared, Permissions) -> Rows + Send + Sync>;
type Rows = BoxFuture<'static, Result<Vec<RecordBatch>, String>>;

/// Where rules and state are kept, and where links lead.
#[derive(Debug, Clone)]
pub struct Config {
    /// The reports folder, or an empty path if there is none.
    pub rules: PathBuf,
    /// This server's URL for links in alerts, without a trailing slash.
    pub url: String,
    /// The file in which alerts persist across restarts.
    pub state: PathBuf,
}

/// A rule and its state, for the web UI.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct Seen {
    /// The name of the rule's file, without `.toml`.
    pub rule: String,
    /// The title of the rule's report.
    pub title: String,
    /// When the rule was last evaluated, in µs since 1970 UTC.
    pub evaluated: Option<Micros>,
    /// The reason why the rule cannot be evaluated, if it cannot.
    pub error: Option<String>,
    /// The rule's pending, firing and resolved alerts.
    pub alerts: Vec<Alert>,
}

impl Seen {
    /// Summarises a rule's state, with the alerts that `is_listed` accepts.
    pub fn from_state(rule: &str, known: &RuleState, is_listed: fn(&Tracked) -> bool) -> Seen {
        Seen {
            rule: rule.to_owned(),
            title: known.title.clone(),
            evaluated: known.evaluated,
            error: known.error.clone(),
            alerts: known.without_copies().alerts.into_values().filter(is_listed).map(|it| it.alert).collect(),
        }
    }
}

/// This server's alerts, shared through an `Arc`.
pub struct Alerts {
    pub(crate) config: Config,
    pub(crate) run_query: RunQueryAs,
    pub(crate) schedule: Schedule,
    /// True if `run_query` can run a query as if the present were an earlier moment, to check a period that a rule
    /// missed. The stand-ins of tests cannot.
    pub(crate) can_rewind: bool,
    /// The state as it was last written to the state file. The lock is held during a write, since the tasks that
    /// evaluate and the tasks that notify both write the file.
    saved: Mutex<State>,
    pub(crate) receivers: watch::Sender<Receivers>,
    /// The server's labels, which Prometheus calls external labels.
    pub(crate) labels: Mutex<Labels>,
    /// The names of the receivers that have a task.
    notifying: Mutex<BTreeSet<String>>,
    /// The rules that users saved in the warehouse, as opposed to the files in `config.rules`.
    pub(crate) saved_rules: SavedRules,
    pub(crate) state: Mutex<State>,
    pub(crate) files: Arc<ParsedFiles>,
    /// The rules that were valid when they were last read.
    pub(crate) rules: Mutex<Vec<Rule>>,
    /// Set by [`Alerts::start`].
    pub(crate) recorder: Option<Recorder>,
    /// The silences as they were last read. To avoid a deadlock, lock this before `state`.
    pub(crate) silences: Mutex<LoadedSilences>,
    /// The record in the warehouse of which server has sent what. Set by [`Alerts::share`].
    pub(crate) log: OnceLock<NotificationLog>,
    /// Set by [`Alerts::run_schedules`].
    pub(crate) scheduler: OnceLock<Scheduler>,
    /// For each service with an ongoing incident, how the service behaved before.
    pub(crate) baselines: Baselines,
}

impl std::fmt::Debug for Alerts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Alerts").field("rules", &self.config.rules).finish_non_exhaustive()
    }
}

impl Alerts {
    /// Creates the alerts from the state file, without starting any background task.
    pub(crate) fn resume(
        config: Config,
        run_query: RunQueryAs,
        saved_rules: SavedRules,
        receivers: &[ReceiverConfig],
    ) -> Result<Alerts, UnusableReceiver> {
        let receivers = Receivers::new(&config.url, receivers)?;
        let saved = state_file::read(&config.state).unwrap_or_else(State::new);
        let files = Arc::new(ParsedFiles::default());
        let rules = files.read(&config.rules).unwrap_or_default().valid;
        let mut state = saved.clone();
        state.upgrade(&rules);

        Ok(Alerts {
            baselines: Baselines::from_file(config.state.with_extension("incidents.json")),
            config,
            run_query,
            schedule: Schedule::new(rules_at_once(&PoolConfig::default())),
            can_rewind: false,
            saved: Mutex::new(saved),
            receivers: watch::Sender::new(receivers),
            labels: Mutex::default(),
            notifying: Mutex::default(),
            saved_rules,
            state: Mutex::new(state),
            files,
            rules: Mutex::new(rules),
            recorder: None,
            silences: Mutex::default(),
            log: OnceLock::new(),
            scheduler: OnceLock::new(),
        })
    }

    /// Starts the background tasks, which evaluate rules and notify receivers until the last reference to the result is
    /// dropped. Needs a Tokio runtime.
    ///
    /// All alerts get the `labels`, and the results of recording rules go to `store`.
    ///
    /// # Errors
    /// If a receiver cannot be set up.
    pub fn start(
        config: Config,
        pool: Arc<Pool>,
        saved_rules: SavedRules,
        receivers: &[ReceiverConfig],
        labels: Labels,
        store: StoreSamples,
    ) -> Result<Arc<Alerts>, UnusableReceiver> {
        let schedule = Schedule::new(rules_at_once(pool.config()));
        let peers = pool.peers().cloned();
        let progress = config.state.with_extension("recorded.json");
        let recorder = Some(Recorder::new(Arc::clone(&pool), store, progress));
        let run_query: RunQueryAs = Box::new(move |query, user| Box::pin(rows_at_hand(Arc::clone(&pool), query, user)));
        let alerts = Alerts::resume(config, run_query, saved_rules, receivers)?;
        let alerts = Arc::new(Alerts { schedule, can_rewind: true, labels: Mutex::new(labels), recorder, ..alerts });
        tokio::spawn(evaluate_periodically(Arc::downgrade(&alerts), peers));
        alerts.start_notifying();
        tokio::spawn(check_sharing_periodically(Arc::downgrade(&alerts)));
        Ok(alerts)
    }

    /// Replaces the receivers. If a receiver keeps its name, its unsent notifications go to its new address. Needs a
    /// Tokio runtime.
    pub fn replace_receivers(self: &Arc<Alerts>, receivers: Receivers) {
        self.receivers.send_replace(receivers);
        self.start_notifying();
    }

    /// Replaces the labels for all alerts.
    pub fn set_labels(&self, labels: Labels) {
        *self.labels.lock() = labels;
    }

    /// Turns the built-in rule for incidents on or off.
    pub fn set_incident_rule(&self, is_on: bool) {
        self.saved_rules.set_incident_rule(is_on);
    }

    fn start_notifying(self: &Arc<Alerts>) {
        for receiver in self.receivers().iter().filter(|it| self.notifying.lock().insert(it.name.clone())) {
            tokio::spawn(notify_periodically(Arc::downgrade(self), receiver.name.clone()));
        }
    }

    /// Returns the state of each rule.
    pub fn seen(&self) -> Vec<Seen> {
        self.seen_where(|_| true)
    }

    /// Returns the state of each rule, without the alerts that a silence covered when silences were last read.
    pub fn unsilenced(&self) -> Vec<Seen> {
        self.seen_where(|tracked| tracked.is_silenced != Some(true))
    }

    fn seen_where(&self, is_listed: fn(&Tracked) -> bool) -> Vec<Seen> {
        let state = self.state.lock();
        let mut all = Vec::from_iter(state.rules.iter().map(|(name, known)| Seen::from_state(name, known, is_listed)));
        all.sort_by_key(|seen| seen.rule == OUTAGE);
        all
    }

    /// Returns each rule's name and full state, and the rule itself, which is `None` if the file is invalid or gone.
    pub fn snapshot(&self) -> Vec<(String, RuleState, Option<Rule>)> {
        let states = self.state.lock().rules.clone();
        let rules = self.rules.lock();
        let rule = |name: &str| rules.iter().find(|rule| rule.name == name).cloned();
        states.into_iter().map(|(name, state)| (name.clone(), state.without_copies(), rule(&name))).collect()
    }

    /// Like [`Alerts::snapshot`], but only for the rules whose data this user may read.
    pub fn snapshot_for(&self, user: &Permissions) -> Vec<(String, RuleState, Option<Rule>)> {
        if !user.is_restricted() {
            return self.snapshot();
        }
        let visible = |(name, state, rule): (String, RuleState, Option<Rule>)| {
            let present = self.saved_rules.scope(&name)?;
            let is_visible = state.is_of_saved_rule && user.covers(present.scope.loggers.as_ref());
            is_visible.then(|| (name, state.within(&present), rule))
        };
        self.snapshot().into_iter().filter_map(visible).collect()
    }

    /// Returns the group that owns a saved rule, in words, such as `group shop`.
    pub fn owner_of(&self, rule: &str) -> Option<String> {
        Some(self.saved_rules.origin(rule)?.group()?.to_string())
    }

    /// Returns true if the user is an editor of all of a rule's loggers, and so may silence it. A rule that is not a saved
    /// one has all loggers.
    pub fn can_be_changed_by(&self, rule: &str, user: &Permissions) -> bool {
        let loggers = self.saved_rules.scope(rule).and_then(|present| present.scope.loggers);
        user.can_edit() && user.for_editing().covers(loggers.as_ref())
    }

    /// Returns true for a rule that was saved in the web UI, and so can be edited there.
    pub fn is_saved(&self, rule: &str) -> bool {
        self.saved_rules.contains(rule)
    }

    /// Returns the number of valid rules that count towards `RULES_MAX` when a user saves another rule.
    pub fn rule_count(&self) -> usize {
        self.saved_rules.count()
    }

    /// Returns the store of what users have saved, including rules and their decisions to resolve or ignore exceptions.
    pub fn library(&self) -> &Library {
        &self.saved_rules.library
    }

    /// Writes the state file if the state has changed. A failure is only logged, since a full disk must not block the
    /// alert about that disk.
    pub(crate) fn save(&self) {
        let mut saved = self.saved.lock();
        let state = self.state.lock().clone();
        if state == *saved {
            return;
        }
        if let Err(error) = state_file::write(&self.config.state, &state) {
            tracing::error!(%error, file = %self.config.state.display(), "cannot write the alert state");
            return;
        }
        *saved = state;
    }
}

/// Runs a query on the rows that are available, even if some cannot be read.
///
/// The result is only a list of batches, so an empty batch is appended to carry the schema. If rows were missing, that
/// batch is marked with the reason.
async fn rows_at_hand(pool: Arc<Pool>, query: Prepared, user: Permissions) -> Result<Vec<RecordBatch>, String> {
    let round = query.round.clone().unwrap_or_default();
    let query = query.query(Query::batches, &user).map_err(|error| error.to_string())?;
    let mut found = round.query(&pool, query).await.map_err(|error| error.to_string())?.report(|_| ());
    found.batches.push(MaybePartial::new(RecordBatch::new_empty(found.schema), found.partial).into_marked());
    Ok(found.batches)
}

/// Returns how many rules may run at a time. That is one fewer than the number of queries that the pool can run, which
/// leaves a place for users' queries, but at least one.
fn rules_at_once(PoolConfig { query, budget, .. }: &PoolConfig) -> usize {
    // Queries get half of the memory budget. `count` queries fit if each still gets its full memory limit.
    let fit = |count: &usize| memory_within(budget.bytes_max() / 2 / *count as u64) >= query.memory_bytes;
    (2..=query.concurrency).take_while(fit).count().max(1)
}

fn now() -> Micros {
    chrono::Utc::now().timestamp_micros()
}

async fn evaluate_periodically(alerts: Weak<Alerts>, peers: Option<Arc<dyn Peers>>) {
    loop {
        let Some(alerts) = alerts.upgrade() else { return };
        let now = now();
        let jobs = alerts.due_jobs(now).await;
        let peers = peers.clone().filter(|_| !jobs.is_empty() || alerts.has_due_step(now));

        // Evaluate in a separate task, so that slow rules do not delay the rules that become due next.
        tokio::spawn(async move {
            let stored_until = match peers {
                Some(peers) => peers.stored_until().await,
                None => None,
            };

            let (readers, others): (Vec<_>, _) = jobs.into_iter().partition(|job| alerts.reads_results(&job.rule));
            // These rules form a later round, since an earlier one would lack the newest results.
            let after_recording = async {
                if !readers.is_empty() {
                    alerts.wait_for_results(now).await;
                    alerts.evaluate(readers, self::now(), stored_until).await;
                }
            };
            tokio::join!(
                alerts.record_due(now, stored_until),
                alerts.evaluate(others, now, stored_until),
                after_recording
            );

            alerts.record_alerts().await;
            alerts.forget_unsendable();
        });
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check_sharing_periodically(alerts: Weak<Alerts>) {
    loop {
        let Some(alerts) = alerts.upgrade() else { return };
        alerts.check_sharing(now()).await;
        alerts.take_over(now()).await;
        alerts.hand_over(now()).await;
        drop(alerts);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends the notifications of the receiver called `name`. Each receiver has its own task, so that a failing receiver
/// does not delay the others. The task keeps running if the receiver is removed, so that a name never has two tasks.
async fn notify_periodically(alerts: Weak<Alerts>, name: String) {
    let mut pacing = Pacing::default();
    loop {
        let Some(alerts) = alerts.upgrade() else { return };
        let mut replacements = alerts.receivers.subscribe();
        pacing.begin_burst();
        if let Some(receiver) = alerts.receiver(&name).filter(|_| !pacing.is_paused()) {
            alerts.tell_one(&receiver, &mut pacing, now()).await;
        }
        drop(alerts);
        let wait = if pacing.is_burst_over() { Duration::ZERO } else { POLL_INTERVAL };
        if tokio::time::timeout(wait, replacements.changed()).await.is_ok() {
            pacing.reset();
        }
    }
}
