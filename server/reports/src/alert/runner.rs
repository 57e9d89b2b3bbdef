//! Evaluates rules when they are due, keeps their state, and runs the background tasks.
use super::instances::instances;
use super::receiver::{DEFAULT_RECEIVER, ReceiverConfig, Receivers, UnusableReceiver};
use super::rule::{Rule, RuleError, Rules, read_folder};
use super::saved::SavedRules;
use super::shared::NotificationLog;
use super::silence::Known;
use super::state::{Alert, RuleState, State};
use super::state_file;
use crate::exceptions::{self, Exception};
use crate::parameter;
use crate::range::{Micros, Range};
use crate::saved::Library;
use crate::statement::Prepared;
use arrow::array::RecordBatch;
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use metlog_engine::output::MaybePartial;
use metlog_engine::{Error, ErrorKind, Permissions, Pool, Query};
use metlog_runtime::backoff::Backoff;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// How often to check for due rules, changed rule files and notifications to send.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The waits after a receiver's failures.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

/// Runs SQL, and returns either all of its rows or why it cannot.
pub type RunQuery = Arc<dyn Fn(String) -> Rows + Send + Sync>;
/// Runs a query with a rule's permissions, and returns either all of its rows or why it cannot.
pub(super) type RunQueryAs = Box<dyn Fn(Prepared, Permissions) -> Rows + Send + Sync>;
type Rows = BoxFuture<'static, Result<Vec<RecordBatch>, String>>;

/// Where rules and state are kept, and whom to notify.
#[derive(Clone)]
pub struct Config {
    /// The reports folder; empty if there is none.
    pub rules: PathBuf,
    /// The webhook to notify, if any.
    pub webhook: Option<String>,
    /// Sent with each request.
    pub headers: Vec<(String, String)>,
    /// This server's URL for links in alerts, without a trailing slash.
    pub url: String,
    /// The state file.
    pub state: PathBuf,
}

/// Omits the webhook and its headers, which are secrets.
impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").field("rules", &self.rules).field("state", &self.state).finish_non_exhaustive()
    }
}

/// A rule and its state, for the web UI.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct Seen {
    /// Name of its file, without `.toml`.
    pub rule: String,
    /// Its title.
    pub title: String,
    /// When it was last evaluated, µs since 1970 UTC.
    pub evaluated: Option<Micros>,
    /// Why it cannot be evaluated.
    pub error: Option<String>,
    /// Its alerts: pending, firing or resolved.
    pub alerts: Vec<Alert>,
}

/// This server's alerts, shared through an `Arc`.
pub struct Alerts {
    config: Config,
    run_query: RunQueryAs,
    /// What the file holds. Locked while it is written: evaluating and notifying both do that.
    saved: Mutex<State>,
    pub(super) receivers: watch::Sender<Receivers>,
    /// The names of the receivers that have a task.
    notifying: Mutex<BTreeSet<String>>,
    pub(super) saved_rules: SavedRules,
    pub(super) state: Mutex<State>,
    /// Rules that could be read.
    pub(super) rules: Mutex<Vec<Rule>>,
    /// Locked before `state`.
    pub(super) silences: Mutex<Known>,
    pub(super) log: OnceLock<NotificationLog>,
}

impl std::fmt::Debug for Alerts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Alerts").field("rules", &self.config.rules).finish_non_exhaustive()
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Alerts {
    /// Resumes from the state file.
    ///
    /// # Errors
    /// A description, if a header or TLS cannot be set up.
    pub fn new(config: Config, run_query: RunQuery) -> Result<Alerts, String> {
        Alerts::resume(config, Box::new(move |query, _| run_query(query.filled.sql)), SavedRules::default(), &[])
            .map_err(|error| error.to_string())
    }

    pub(super) fn resume(
        config: Config,
        run_query: RunQueryAs,
        saved_rules: SavedRules,
        receivers: &[ReceiverConfig],
    ) -> Result<Alerts, UnusableReceiver> {
        let receivers = Receivers::new(&config, receivers)?;
        let receivers = watch::Sender::new(receivers);
        let notifying = Mutex::default();
        let saved = state_file::read(&config.state);
        let rules = read_folder(&config.rules).unwrap_or_default().valid;
        let mut state = saved.clone();
        state.upgrade(&rules);
        let state = Mutex::new(state);
        let saved = Mutex::new(saved);
        let rules = Mutex::new(rules);
        let silences = Default::default();
        let log = Default::default();
        Ok(Alerts { config, run_query, saved, receivers, notifying, saved_rules, state, rules, silences, log })
    }

    /// Evaluates rules until the last reference to the result is dropped. Needs a runtime.
    ///
    /// # Errors
    /// Same as [`Alerts::new`].
    pub fn start(config: Config, pool: Arc<Pool>) -> Result<Arc<Alerts>, String> {
        Alerts::start_with(config, pool, SavedRules::default())
    }

    /// Like [`Alerts::start`], with saved rules besides the files.
    ///
    /// # Errors
    /// Same as [`Alerts::new`].
    pub fn start_with(config: Config, pool: Arc<Pool>, saved_rules: SavedRules) -> Result<Arc<Alerts>, String> {
        Alerts::start_with_receivers(config, pool, saved_rules, &[])
    }

    /// Like [`Alerts::start_with`], with more receivers than the webhook.
    ///
    /// # Errors
    /// Same as [`Alerts::new`].
    pub fn start_with_receivers(
        config: Config,
        pool: Arc<Pool>,
        saved_rules: SavedRules,
        receivers: &[ReceiverConfig],
    ) -> Result<Arc<Alerts>, String> {
        let run_query: RunQueryAs =
            Box::new(move |query, user| Box::pin(complete_rows(Arc::clone(&pool), query, user)));
        let alerts = Alerts::resume(config, run_query, saved_rules, receivers).map_err(|error| error.to_string())?;
        let alerts = Arc::new(alerts);
        tokio::spawn(evaluate_periodically(Arc::downgrade(&alerts)));
        alerts.start_notifying();
        tokio::spawn(check_sharing_periodically(Arc::downgrade(&alerts)));
        Ok(alerts)
    }

    /// Notifies these receivers from now on. What is due for a name goes to its new address. Needs a runtime.
    pub fn replace_receivers(self: &Arc<Alerts>, receivers: Receivers) {
        self.receivers.send_replace(receivers);
        self.start_notifying();
    }

    fn start_notifying(self: &Arc<Alerts>) {
        for receiver in self.receivers().iter().filter(|it| lock(&self.notifying).insert(it.name.clone())) {
            tokio::spawn(notify_periodically(Arc::downgrade(self), receiver.name.clone()));
        }
    }

    /// The state of each rule.
    pub fn seen(&self) -> Vec<Seen> {
        self.seen_with(true)
    }

    /// The state of each rule, without the alerts that a silence covered when silences were last read.
    pub fn unsilenced(&self) -> Vec<Seen> {
        self.seen_with(false)
    }

    fn seen_with(&self, silenced: bool) -> Vec<Seen> {
        let seen = |(name, known): (&String, &RuleState)| Seen {
            rule: name.clone(),
            title: known.title.clone(),
            evaluated: known.evaluated,
            error: known.error.clone(),
            alerts: (known.alerts.values().filter(|tracked| silenced || tracked.is_silenced != Some(true)))
                .map(|tracked| tracked.alert.clone())
                .collect(),
        };
        lock(&self.state).rules.iter().map(seen).collect()
    }

    /// Each rule's name and full state, and its definition unless its file is invalid or gone.
    pub fn snapshot(&self) -> Vec<(String, RuleState, Option<Rule>)> {
        let states = lock(&self.state).rules.clone();
        let rules = lock(&self.rules);
        let rule = |name: &str| rules.iter().find(|rule| rule.name == name).cloned();
        states.into_iter().map(|(name, state)| (name.clone(), state, rule(&name))).collect()
    }

    /// Like [`Alerts::snapshot`], but only of the rules whose data this user may read.
    pub fn snapshot_for(&self, user: &Permissions) -> Vec<(String, RuleState, Option<Rule>)> {
        let mut rules = self.snapshot();
        rules.retain(|(name, state, _)| {
            !user.is_restricted() || (state.is_of_saved_rule && self.saved_rules.is_visible(name, user))
        });
        rules
    }

    /// Reads the rules, evaluates those that are due, and writes the state if it changed.
    pub async fn evaluate_due(&self, now: Micros) {
        let folder = self.config.rules.clone();
        let known: Vec<String> = lock(&self.state).rules.keys().cloned().collect();
        let Ok(read) = tokio::task::spawn_blocking(move || read_folder(&folder)).await else { return };
        let mut found = read.unwrap_or_else(|error| {
            let message = format!("{} cannot be listed: {error}", self.config.rules.display());
            let unreadable = |name: &String| RuleError { name: name.clone(), message: message.clone() };
            // After a restart, only the state knows which rules are saved ones.
            let was_saved = |name: &str| lock(&self.state).rules.get(name).is_some_and(|it| it.is_of_saved_rule);
            let files = known.iter().filter(|name| !self.saved_rules.contains(name) && !was_saved(name));
            Rules { errors: files.map(unreadable).collect(), ..Rules::default() }
        });
        for name in found.names() {
            if let Some(overridden) = lock(&self.state).rules.get_mut(name) {
                overridden.is_of_saved_rule = false;
            }
        }
        self.saved_rules.add_to(&mut found, &known).await;
        let Rules { valid: rules, errors, receivers, details } = &found;
        let claim = |state: &mut State, name: &String| {
            if let Some(own) = state.rules.get_mut(name).filter(|_| self.saved_rules.contains(name)) {
                own.claim_for_saved_rule(!known.contains(name));
            }
        };
        let before = std::mem::replace(&mut *lock(&self.rules), rules.clone());
        {
            let mut state = lock(&self.state);
            state.keep_rules(&found.names().collect::<Vec<_>>(), now);
            for RuleError { name, message } in errors {
                let is_known = state.rules.get(name).is_some_and(|known| known.error.as_ref() == Some(message));
                if !is_known {
                    state.failed(name, None, message, now);
                    claim(&mut state, name);
                }
            }
        }
        let last = |rule: &Rule| lock(&self.state).rules.get(&rule.name).and_then(|known| known.evaluated);
        // A clock that was set back does not stop a rule.
        let is_late = |rule: &Rule| last(rule).is_none_or(|at| !(0..rule.every).contains(&(now - at)));
        // Whoever saves a rule expects to see its effect.
        let is_edited = |rule: &Rule| self.saved_rules.contains(&rule.name) && !before.contains(rule);
        // The receiver in use and the unknown one. An alert for an unknown receiver goes to the default one.
        let route = |rule: &Rule| match receivers.get(&rule.name).filter(|name| *name != DEFAULT_RECEIVER) {
            Some(name) if self.receiver(name).is_none() => (None, Some(name.clone())),
            name => (name.cloned(), None),
        };
        let is_rerouted = |rule: &Rule| {
            let state = lock(&self.state);
            state
                .rules
                .get(&rule.name)
                .is_some_and(|it| (it.receiver.clone(), it.unknown_receiver.clone()) != route(rule))
        };
        let due: Vec<&Rule> =
            rules.iter().filter(|rule| is_late(rule) || is_edited(rule) || is_rerouted(rule)).collect();
        for rule in due {
            let Some(user) = self.saved_rules.permissions(&rule.name) else { continue };
            let rows = rule.rows(now, |query| self.run(query, &user)).await;
            let measure = rule.measure(rows.as_deref().unwrap_or_default());
            let found = rows.and_then(|batches| instances(rule, &batches).map_err(|error| error.to_string()));
            let has_breaches = found.as_ref().is_ok_and(|found| !found.breaches.is_empty());
            let news = if has_breaches { self.new_exceptions(rule, &user, now).await } else { Vec::new() };
            let mut state = lock(&self.state);
            let own = state.rules.entry(rule.name.clone()).or_default();
            (own.receiver, own.unknown_receiver) = route(rule);
            match found {
                Ok(found) => {
                    let details = details.get(&rule.name).cloned().unwrap_or_default();
                    state.evaluated(rule, details.label(found), now);
                    state.describe(rule, &details, measure, now);
                }
                Err(why) => state.failed(&rule.name, Some(rule), &why, now),
            }
            claim(&mut state, &rule.name);
            if let Some(own) = state.rules.get_mut(&rule.name) {
                own.describe_exceptions(&news);
            }
        }
        self.save();
    }

    /// The exceptions that a rule's alerts may be about. If they cannot be read, the alerts go without their texts.
    async fn new_exceptions(&self, rule: &Rule, user: &Permissions, now: Micros) -> Vec<Exception> {
        if !parameter::names(&rule.sql).contains(&exceptions::PARAMETER) {
            return Vec::new();
        }
        let query = rule.prepare(now);
        let range = Range { from: String::new(), to: String::new(), start: now - rule.window, end: now };
        exceptions::news(&|sql| self.run_sql(&query, &sql, user), self.library(), &range).await.unwrap_or_default()
    }

    /// Runs other SQL in the time range of a query.
    fn run_sql(
        &self,
        query: &Prepared,
        sql: &str,
        user: &Permissions,
    ) -> BoxFuture<'static, Result<Vec<RecordBatch>, Error>> {
        (self.run_query)(query.with_sql(sql), user.clone()).map_err(|why| Error::new(ErrorKind::Storage, why)).boxed()
    }

    async fn run(&self, query: Prepared, user: &Permissions) -> Result<Vec<RecordBatch>, String> {
        let run = |sql: String| self.run_sql(&query, &sql, user);
        let whole = query.with_exceptions(&run, self.library()).await.map_err(|error| error.message)?;
        (self.run_query)(whole, user.clone()).await
    }

    /// Where its saved rules, and the decisions about exceptions, are kept.
    pub fn library(&self) -> &Library {
        self.saved_rules.library()
    }

    /// A failure is only logged: a full disk must not keep an alert about it from being sent.
    pub(super) fn save(&self) {
        let mut saved = lock(&self.saved);
        let state = lock(&self.state).clone();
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

/// A row that is missing from a partial result would resolve its alert, and a count that is too low could raise one.
async fn complete_rows(pool: Arc<Pool>, query: Prepared, user: Permissions) -> Result<Vec<RecordBatch>, String> {
    let query = query.query(Query::batches, &user).map_err(|error| error.to_string())?;
    let found = pool.query(query).await.and_then(MaybePartial::complete);
    let mut found = found.map_err(|error| error.to_string())?;
    found.batches.push(RecordBatch::new_empty(found.schema));
    Ok(found.batches)
}

fn now() -> Micros {
    chrono::Utc::now().timestamp_micros()
}

async fn evaluate_periodically(alerts: Weak<Alerts>) {
    loop {
        let Some(alerts) = alerts.upgrade() else { return };
        alerts.evaluate_due(now()).await;
        alerts.forget_unsendable();
        drop(alerts);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check_sharing_periodically(alerts: Weak<Alerts>) {
    loop {
        let Some(alerts) = alerts.upgrade() else { return };
        alerts.check_sharing(now()).await;
        drop(alerts);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// One task for each receiver, so that one that fails does not delay the others. It outlasts the receiver, so that no two
/// tasks ever notify the same.
async fn notify_periodically(alerts: Weak<Alerts>, name: String) {
    let mut backoff = BACKOFF;
    loop {
        let Some(alerts) = alerts.upgrade() else { return };
        let mut replacements = alerts.receivers.subscribe();
        let wait = match alerts.receiver(&name) {
            Some(receiver) if alerts.tell_one(&receiver, now()).await => {
                backoff.reset();
                POLL_INTERVAL
            }
            _ => backoff.next_wait(),
        };
        drop(alerts);
        if tokio::time::timeout(wait, replacements.changed()).await.is_ok() {
            backoff.reset();
        }
    }
}
