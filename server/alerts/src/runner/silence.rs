//! Silences, which hold back the notifications of a rule, or of some of its alerts, until a given time.
//!
//! Silences are stored like saved reports in the warehouse. If the store cannot be read, the last known silences apply.
//!
//! A *dismissal* is kept like a silence, but holds back nothing. It makes a rule forget a group that has fallen silent,
//! so that the group's alert resolves.
//!
//! Alertmanager sends reminders of its own. If it is among a rule's receivers, it therefore gets a *copy* of the rule's
//! silences.
use crate::rule::instances::{Labels, shortened};
use crate::runner::Alerts;
use crate::saved::REMOTE_INTERVAL;
use crate::state::{Audience, RuleState, SILENCE_MAX, Scope};
use metlog_engine::Permissions;
use metlog_model::time::{HOUR, rfc3339};
use metlog_read::receiver::is_default;
use metlog_reports::range::Micros;
use metlog_reports::saved::{self, Item, Kind, Origin};
use metlog_runtime::boxed;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The longest that a silence may last.
const DAYS_MAX: i64 = 366;
/// Maximum length of a reason, in characters.
pub const REASON_MAX: usize = 500;
/// Maximum length of an author's name that is typed in, in characters.
pub const AUTHOR_MAX: usize = 100;
/// The longest wait for one listing of the silences.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most expired silences that are deleted when a new one is created.
const DELETES_MAX: usize = 4;
/// Takes the place of a reason that may quote rows which the user may not read.
const HIDDEN_REASON: &str = "(hidden, because the rule had other loggers then)";

/// A request to hold back a rule's notifications until a given time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Silence {
    /// The name of the silenced rule.
    pub rule: String,
    /// When the silence ends, in µs since 1970 UTC.
    pub until: Micros,
    /// The user who created the silence. On a server without users, this is a name that was typed in.
    pub author: String,
    /// The author's explanation, which other users see.
    pub reason: String,
    /// The silence covers the alerts that have all of these labels.
    #[serde(default)]
    pub labels: Labels,
    /// For a dismissal, when it was made. It does not apply to a group that has had rows since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dismissed_at: Option<Micros>,
}

impl Silence {
    /// Turns this into a dismissal, which lasts until the rule has forgotten the group by itself.
    pub fn into_dismissal(self, now: Micros) -> Silence {
        Silence { until: now + SILENCE_MAX, dismissed_at: Some(now), ..self }
    }

    /// Returns true if an alert has all the labels.
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        let has = |name: &str, value: &str| labels.get(name).is_some_and(|it| it == value || shortened(it) == value);
        self.labels.iter().all(|(name, value)| has(name, value))
    }
}

/// A silence as it is stored.
#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(flatten)]
    silence: Silence,
    /// If an Alertmanager has a copy of the silence, the name of that receiver and the copy's ID.
    copy: Option<(String, String)>,
    /// The loggers that a saved rule had when it was silenced. `None` for other rules, and in files from earlier releases.
    scope: Option<Scope>,
}

/// A silence in the warehouse.
#[derive(Debug, Clone)]
pub struct SavedSilence {
    /// The rule, labels and time that the silence covers.
    pub silence: Silence,
    /// The stored item, which has the silence's name.
    pub item: Item,
    copy: Option<(String, String)>,
    scope: Option<Scope>,
}

impl SavedSilence {
    fn from_item(item: Item) -> Option<SavedSilence> {
        let Record { silence, copy, scope } = toml::from_str(item.text.as_ref().ok()?).ok()?;
        Some(SavedSilence { silence, item, copy, scope })
    }

    /// Returns true if the silence covers an alert.
    fn covers(&self, rule: &str, state: &RuleState, labels: &Labels, now: Micros) -> bool {
        self.applies_to(rule, state, now) && self.silence.dismissed_at.is_none() && self.silence.matches(labels)
    }

    /// Returns true if the silence is in force for a rule.
    ///
    /// An author whose access is limited to some loggers can silence only rules that users have saved. If a file of the
    /// same name later replaces the saved rule, that author's silence no longer applies, since a rule from a file reads
    /// all loggers.
    fn applies_to(&self, rule: &str, state: &RuleState, now: Micros) -> bool {
        self.silence.rule == rule
            && now < self.silence.until
            && (state.is_of_saved_rule || self.item.origin.loggers.is_none())
    }
}

/// Why a silence was not created or ended.
#[derive(Debug, thiserror::Error)]
pub enum SilenceError {
    /// The rule or silence does not exist, or the user may not see it.
    #[error("There is no such rule or silence.")]
    NotFound,
    /// A field is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The user may not save, or the warehouse failed.
    #[error(transparent)]
    Library(#[from] saved::Error),
}

/// The silences as a server last read them.
#[derive(Default)]
pub(crate) struct LoadedSilences {
    all: Vec<SavedSilence>,
    /// When the silences were last listed, and how many changes this server had made to saved items by then.
    listed: Option<(Instant, u64)>,
    /// The error of the last listing, if that listing failed.
    error: Option<String>,
}

fn check(silence: &Silence, now: Micros) -> Result<(), SilenceError> {
    let has_up_to = |text: &str, max: usize| (1..=max).contains(&text.trim().chars().count());
    Err(SilenceError::Invalid(if silence.until <= now {
        "The end must be in the future.".to_owned()
    } else if silence.until - now > DAYS_MAX * 24 * HOUR {
        format!("A silence can last at most {DAYS_MAX} days.")
    } else if !has_up_to(&silence.reason, REASON_MAX) {
        format!("Give a reason of up to {REASON_MAX} characters.")
    } else if !has_up_to(&silence.author, AUTHOR_MAX) {
        format!("Give your name, in up to {AUTHOR_MAX} characters.")
    } else {
        return Ok(());
    }))
}

impl Alerts {
    /// Reads the silences, and marks the alerts that are covered. A listing of a remote store is reused while it is
    /// younger than `age`.
    async fn read_silences(&self, age: Duration, now: Micros) {
        let library = self.library();
        let changes = library.changes();
        let is_fresh = {
            let known = self.silences.lock();
            // After a failed listing, wait before listing again, or every notification would wait for the timeout.
            let age = if known.error.is_some() { REMOTE_INTERVAL } else { age };
            library.is_remote() && known.listed.is_some_and(|(at, seen)| seen == changes && at.elapsed() < age)
        };

        if !is_fresh {
            let started = Instant::now();
            let listed = tokio::time::timeout(STORE_TIMEOUT, library.list(Kind::Silence)).await;
            let listed =
                listed.unwrap_or_else(|_| Err(saved::Error::Read(format!("no response in {STORE_TIMEOUT:?}"))));
            let mut known = self.silences.lock();
            // Keep the newer result: a listing that began later may have finished sooner.
            if known.listed.is_none_or(|(at, _)| at <= started) {
                known.listed = Some((started, changes));
                known.error = listed.as_ref().err().map(ToString::to_string);
                if let Ok(items) = listed {
                    known.all = items.into_iter().filter_map(SavedSilence::from_item).collect();
                }
            }
        }

        let known = self.silences.lock();
        let mut state = self.state.lock();
        // No alert is posted before its silences are checked, so none is posted without the server's labels.
        state.apply_server_labels(&self.labels.lock(), now);
        state.silence(|rule, state, labels| known.all.iter().any(|it| it.covers(rule, state, labels, now)));
    }

    /// Marks the silenced alerts. The silences are read only while the receiver has firing alerts. They are read afresh
    /// right before a notification, unless the last reading of a remote store failed.
    pub(crate) async fn apply_silences(&self, to: Audience<'_>, now: Micros) {
        let is_firing = self.state.lock().is_firing(to.receiver);
        if is_firing {
            self.read_silences(REMOTE_INTERVAL, now).await;
            let is_due = !self.state.lock().due(to, now).is_empty();
            if is_due {
                self.read_silences(Duration::ZERO, now).await;
            }
        }
    }

    /// Returns the dismissals that are in force for a rule.
    pub(crate) async fn dismissals(&self, rule: &str, now: Micros) -> Vec<Silence> {
        self.read_silences(REMOTE_INTERVAL, now).await;
        // A rule has no state before its first result.
        let fresh = RuleState { is_of_saved_rule: self.saved_rules.contains(rule), ..RuleState::default() };
        let known = self.silences.lock();
        let state = self.state.lock();
        let own = state.rules.get(rule).unwrap_or(&fresh);
        let dismissals =
            known.all.iter().filter(|it| it.silence.dismissed_at.is_some() && it.applies_to(rule, own, now));
        dismissals.map(|it| it.silence.clone()).collect()
    }

    /// Returns the active silences of the rules that this user may see, ordered by their end. If the store could not be
    /// read, also returns the reason, since the list may then be incomplete.
    #[boxed]
    pub async fn silences_for(&self, user: &Permissions, now: Micros) -> (Vec<SavedSilence>, Option<String>) {
        self.read_silences(Duration::from_secs(1), now).await;
        let (mut all, error) = {
            let known = self.silences.lock();
            (known.all.clone(), known.error.clone())
        };
        let visible = self.snapshot_for(user);
        all.retain(|it| now < it.silence.until);
        if user.is_restricted() {
            all.retain_mut(|it| {
                let rule = visible.iter().find(|(name, ..)| *name == it.silence.rule);
                rule.is_some_and(|(_, state, _)| self.censor(it, state, user, now))
            });
        }
        all.sort_by_key(|it| it.silence.until);
        (all, error.map(|why| if user.is_restricted() { "The warehouse cannot be read.".to_owned() } else { why }))
    }

    /// Prepares a silence for a restricted user who sees its rule as `state`. Returns false if it must be left out.
    ///
    /// The labels and the reason may quote rows of loggers that the rule has since lost. Such a silence is shown, without
    /// its reason, only if it covers the whole rule or an alert that the user sees.
    fn censor(&self, saved: &mut SavedSilence, state: &RuleState, user: &Permissions, now: Micros) -> bool {
        let rule = &saved.silence.rule;
        let is_readable = match &saved.scope {
            Some(scope) => user.covers(scope.loggers.as_ref()),
            None if self.saved_rules.scope(rule).is_some_and(|present| present.is_unowned) => true,
            None => user.covers(saved.item.origin.loggers.as_ref()),
        };
        if is_readable {
            return true;
        }
        let has_effect = saved.silence.labels.is_empty()
            || state.alerts.values().any(|tracked| saved.covers(rule, state, &tracked.labels(), now));
        HIDDEN_REASON.clone_into(&mut saved.silence.reason);
        has_effect
    }

    /// Creates a silence, and deletes a few expired ones. If the rule notifies Alertmanagers, the silence is copied to
    /// the first of them. Returns a warning if that copy failed, or if there are further Alertmanagers.
    ///
    /// # Errors
    /// If the user may not silence the rule, a field is invalid, or the warehouse fails.
    #[boxed]
    pub async fn silence(
        &self,
        mut silence: Silence,
        by: &Permissions,
        now: Micros,
    ) -> Result<Option<String>, SilenceError> {
        if !by.can_edit() {
            return Err(saved::Error::NotAnEditor.into());
        }
        let rule = self.snapshot_for(by).into_iter().find(|(name, ..)| *name == silence.rule);
        let (_, state, _) = rule.ok_or(SilenceError::NotFound)?;
        if !self.can_be_changed_by(&silence.rule, by) {
            return Err(saved::Error::OtherLoggers.into());
        }

        if let Some(user) = by.user() {
            silence.author = user.chars().take(AUTHOR_MAX).collect();
        }
        check(&silence, now)?;

        let library = self.library();
        let all = library.list(Kind::Silence).await?.into_iter().filter_map(SavedSilence::from_item);
        let expired: Vec<Item> = all.filter(|it| it.silence.until <= now).take(DELETES_MAX).map(|it| it.item).collect();
        for item in expired {
            library.change(Kind::Silence, &item.name, item.version, None, None, &Permissions::everything()).await?;
        }

        let mut copy = None;
        // An Alertmanager needs a copy, or it would keep sending reminders for the alerts that it already has.
        let is_dismissal = silence.dismissed_at.is_some();
        let receivers = state.route.names().filter(|_| !is_dismissal).filter_map(|name| self.receiver(name));
        let alertmanagers = Vec::from_iter(receivers.filter(|receiver| receiver.is_alertmanager()));
        // Several default receivers are taken for a cluster, whose members share a silence that any of them accepts.
        let is_cluster = alertmanagers.iter().all(|it| is_default(&it.name));
        let candidates = if is_cluster { &alertmanagers[..] } else { &alertmanagers[..1] };
        let mut warning = None;
        for alertmanager in candidates {
            match alertmanager.create_silence(&silence_for_alertmanager(&silence, now)).await {
                Ok(id) => {
                    copy = Some((alertmanager.name.clone(), id));
                    warning = (candidates.len() < alertmanagers.len()).then(|| {
                        "Only the rule's first Alertmanager gets the silence: create it in the others too.".to_owned()
                    });
                    break;
                }
                Err(error) => {
                    tracing::warn!(why = %error, receiver = alertmanager.name, "a silence was not passed on");
                    warning = Some(format!(
                        "The Alertmanager {} did not accept the silence: create it there too.",
                        alertmanager.name
                    ));
                }
            }
        }

        let scope = self.saved_rules.scope(&silence.rule).map(|present| {
            // The labels may be those of an alert from the rule's former loggers, which its present team must not see.
            let has_stale_alerts = state.clone().within(&present).alerts.len() < state.alerts.len();
            if has_stale_alerts && !silence.labels.is_empty() { Scope::default() } else { present.scope }
        });
        let record = Record { silence, copy, scope };
        let text = toml::to_string(&record).map_err(|error| SilenceError::Invalid(error.to_string()))?;

        let loggers = by.for_editing().loggers().cloned();
        let origin = Origin { author: by.user().map(str::to_owned), loggers, ..Origin::default() };
        if let Err(error) = library.create(Kind::Silence, "silence", &text, Some(&origin), by).await {
            self.end_copy(record.copy.as_ref()).await;
            return Err(error.into());
        }
        if is_dismissal {
            self.schedule.request(&record.silence.rule);
        }
        Ok(warning)
    }

    /// Ends a silence early, which every editor of its rule may do. Returns a warning if the copy in an Alertmanager
    /// could not be ended.
    ///
    /// # Errors
    /// If the silence does not exist, the user may not end it, or the warehouse fails.
    #[boxed]
    pub async fn end_silence(&self, name: &str, by: &Permissions, now: Micros) -> Result<Option<String>, SilenceError> {
        if !by.can_edit() {
            return Err(saved::Error::NotAnEditor.into());
        }
        let found = self.silences_for(by, now).await.0.into_iter().find(|it| it.item.name == name);
        let SavedSilence { silence, item, copy, .. } = found.ok_or(SilenceError::NotFound)?;
        if !self.can_be_changed_by(&silence.rule, by) {
            return Err(saved::Error::OtherLoggers.into());
        }
        self.library().change(Kind::Silence, name, item.version, None, None, &Permissions::everything()).await?;
        Ok(self.end_copy(copy.as_ref()).await)
    }

    async fn end_copy(&self, copy: Option<&(String, String)>) -> Option<String> {
        let (name, id) = copy?;
        if let Some(alertmanager) = self.receiver(name).filter(|receiver| receiver.is_alertmanager()) {
            let error = alertmanager.end_silence(id).await.err()?;
            tracing::warn!(why = %error, receiver = name, "the end of a silence was not passed on");
        }
        Some(format!("The Alertmanager {name} still has the silence: end it there too."))
    }
}

/// Returns the body for Alertmanager's `/api/v2/silences`.
fn silence_for_alertmanager(silence: &Silence, now: Micros) -> Value {
    let labels = silence.labels.iter().map(|(name, value)| (name.as_str(), value)).chain([("rule", &silence.rule)]);
    let matchers: Vec<Value> =
        labels.map(|(name, value)| json!({ "name": name, "value": value, "isRegex": false })).collect();
    json!({
        "matchers": matchers, "startsAt": rfc3339(now), "endsAt": rfc3339(silence.until),
        "createdBy": silence.author, "comment": silence.reason,
    })
}
