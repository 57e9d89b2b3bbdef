//! Loads the rules among saved reports, and decides whose permissions each rule runs with and who may see its alerts.
//!
//! A saved report is one that a user stored in the warehouse's [`Library`]. Its rule reads the report's loggers.
use crate::rule::{Rule, RuleError};
use crate::rules::{RULES_MAX, Rules};
use crate::state::{PresentScope, Scope};
use metlog_engine::Permissions;
use metlog_reports::incidents;
use metlog_reports::report::schedule;
use metlog_reports::saved::{Item, Kind, Library, Origin};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a listing of a remote store is reused, since each listing is a paid request. Another server's change goes
/// unnoticed in the meantime.
pub(crate) const REMOTE_INTERVAL: Duration = Duration::from_secs(30);
/// Takes the place of [`REMOTE_INTERVAL`] while no saved report is a rule. The longer wait delays only other servers:
/// the server that saves the first rule evaluates that rule at once.
const REMOTE_INTERVAL_WITHOUT_RULES: Duration = Duration::from_secs(5 * 60);

/// The rules of a [`Library`].
pub struct SavedRules {
    pub(crate) library: Library,
    has_incident_rule: AtomicBool,
    loaded: Mutex<Loaded>,
}

#[derive(Default)]
struct Loaded {
    /// When the library was last listed, and the library's count of changes at that time.
    listed: Option<(Instant, u64)>,
    /// The last successful listing, which stays in use during an outage of the store.
    items: Option<Vec<Item>>,
    /// The error of the last listing, or the empty string after a success.
    error: String,
    /// The saved rules in use, by name.
    grants: BTreeMap<String, Grant>,
}

impl Loaded {
    /// Returns how long the last listing of a remote store is reused.
    fn remote_interval(&self) -> Duration {
        let has_no_rules = self.error.is_empty() && self.items.is_some() && self.grants.is_empty();
        if has_no_rules { REMOTE_INTERVAL_WITHOUT_RULES } else { REMOTE_INTERVAL }
    }
}

/// What one saved rule may read.
struct Grant {
    /// Whose the rule is, or `None` if its file is damaged.
    origin: Option<Origin>,
    /// The permissions that the rule runs with now, or `None` if the rule is invalid and does not run.
    permissions: Option<Permissions>,
}

impl std::fmt::Debug for SavedRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SavedRules").finish_non_exhaustive()
    }
}

/// The default has no rules.
impl Default for SavedRules {
    fn default() -> SavedRules {
        SavedRules::new(Library::default())
    }
}

impl SavedRules {
    /// Creates the rules of `library`.
    pub fn new(library: Library) -> SavedRules {
        SavedRules { library, has_incident_rule: AtomicBool::new(false), loaded: Mutex::default() }
    }

    /// Turns the built-in rule for incidents on or off.
    pub fn set_incident_rule(&self, is_on: bool) {
        self.has_incident_rule.store(is_on, Ordering::Relaxed);
    }

    /// Adds the built-in rule for incidents, unless a file has the same name. Like a rule from a file, the built-in
    /// rule reads all data.
    pub(crate) fn add_incident_rule(&self, rules: &mut Rules) {
        if !self.has_incident_rule.load(Ordering::Relaxed) || rules.names().any(|name| name == incidents::RULE) {
            return;
        }
        match incident_rule() {
            Ok(rule) => rules.valid.extend(rule),
            Err(error) => rules.errors.push(error),
        }
    }

    /// Adds the saved rules to `rules`. A file with the same name takes precedence. `known` names the rules that this
    /// server has evaluated before, and which may therefore have alerts.
    pub(crate) async fn add_to(&self, rules: &mut Rules, known: &[String]) {
        self.refresh().await;
        let files: BTreeSet<String> = rules.names().map(str::to_owned).collect();
        let Loaded { items, error, grants, .. } = &mut *self.loaded.lock();
        let Some(items) = items else {
            // No listing has succeeded yet, so the known rules may still exist. Report them as unreadable, since
            // leaving them out would resolve their alerts.
            let unknown = known.iter().filter(|name| !files.contains(*name));
            return rules.errors.extend(unknown.map(|name| RuleError { name: name.clone(), message: error.clone() }));
        };

        grants.clear();
        let of_files = rules.valid.len();
        // A rule that cannot be read raises an alert about that. But a damaged report's text cannot show whether the
        // report is a rule, so skip the report unless it is known to have been one.
        let items = items.iter().filter(|item| item.text.is_ok() || known.contains(&item.name));
        for item in items.filter(|item| !files.contains(&item.name)) {
            let Some(read) = self.read(item, rules.valid.len() - of_files).transpose() else { continue };
            let permissions = read.as_ref().ok().map(|(_, permissions)| permissions.clone());
            let origin = item.text.is_ok().then(|| item.origin.clone());
            grants.insert(item.name.clone(), Grant { origin, permissions });
            match read {
                Ok((rule, _)) => rules.valid.push(rule),
                Err(error) => rules.errors.push(error),
            }
        }
    }

    /// Returns the reports of the last listing whose texts contain `word`, or `None` if no listing has succeeded.
    pub(crate) fn items_with(&self, word: &str) -> Option<Vec<Item>> {
        let has_word = |item: &&Item| item.text.as_ref().is_ok_and(|text| text.contains(word));
        Some(self.loaded.lock().items.as_ref()?.iter().filter(has_word).cloned().collect())
    }

    /// Lists the library, unless a remote one was listed a short while ago.
    pub(crate) async fn refresh(&self) {
        let changes = self.library.changes();
        let interval = self.loaded.lock().remote_interval();
        let is_fresh = |(at, seen): (Instant, u64)| seen == changes && at.elapsed() < interval;
        if self.library.is_remote() && self.loaded.lock().listed.is_some_and(is_fresh) {
            return;
        }
        let listed = self.library.list(Kind::Report).await;
        let mut loaded = self.loaded.lock();
        loaded.listed = Some((Instant::now(), changes));
        // Most reports have no `[alert]` or `[schedule]`, and need not be parsed each time that the rules are read.
        let may_run = |text: &String| text.contains("alert") || text.contains(schedule::KEY);
        let may_be_rule = |item: &Item| item.text.as_ref().map_or(true, may_run);
        match listed {
            Ok(items) => {
                loaded.items = Some(items.into_iter().filter(may_be_rule).collect());
                loaded.error.clear();
            }
            Err(error) => loaded.error = error.to_string(),
        }
    }

    /// Parses the rule in a saved report, if there is one, and finds the rule's permissions. `count` is the number of
    /// rules that were accepted before this one.
    fn read(&self, item: &Item, count: usize) -> Result<Option<(Rule, Permissions)>, RuleError> {
        let error = |message: String| RuleError { name: item.name.clone(), message };
        let text = item.text.as_ref().map_err(|damage| error(damage.to_string()))?;
        let Some(rule) = Rule::read(&item.name, text)? else { return Ok(None) };
        if count >= RULES_MAX {
            return Err(error(format!("there are more than {RULES_MAX} rules")));
        }
        let permissions = self.library.permissions_of_rule(&item.origin).map_err(error)?;
        Ok(Some((rule, permissions)))
    }

    /// Counts the valid rules.
    pub(crate) fn count(&self) -> usize {
        self.loaded.lock().grants.values().filter(|grant| grant.permissions.is_some()).count()
    }

    /// True if the rule is a saved one.
    pub(crate) fn contains(&self, rule: &str) -> bool {
        self.loaded.lock().grants.contains_key(rule)
    }

    /// Returns the permissions that a rule runs with, as of the last [`SavedRules::add_to`]. A rule from a file sees
    /// everything, and an invalid saved rule gets `None`.
    pub(crate) fn permissions(&self, rule: &str) -> Option<Permissions> {
        self.loaded.lock().grants.get(rule).map_or(Some(Permissions::everything()), |grant| grant.permissions.clone())
    }

    /// Returns `None` unless the rule is a saved one whose file can be read.
    pub(crate) fn origin(&self, rule: &str) -> Option<Origin> {
        self.loaded.lock().grants.get(rule)?.origin.clone()
    }

    /// Returns the loggers that a user needs to see a saved rule. They follow a reload at once.
    pub(crate) fn scope(&self, rule: &str) -> Option<PresentScope> {
        let origin = self.origin(rule)?;
        Some(PresentScope {
            scope: Scope { loggers: self.library.loggers(&origin) },
            is_unowned: origin.owner.is_none(),
        })
    }
}

/// Returns the built-in rule that alerts on incidents. The setting `alert.incidents` turns it on.
pub(crate) fn incident_rule() -> Result<Option<Rule>, RuleError> {
    let alert = "threshold = 'any'\nwindow = '5m'\nevery = '30s'";
    Rule::read(incidents::RULE, &format!("title = 'Incidents'\nsql = {:?}\n[alert]\n{alert}", incidents::RULE_SQL))
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    const RULE: &str = "title = \"Errors\"\nsql = \"select :from\"\n[alert]\nthreshold = 5\n";

    /// Makes the last listing older by `time`, and returns the number of rules that are then loaded.
    async fn count_after(saved: &SavedRules, time: Duration) -> usize {
        if let Some((listed_at, _)) = &mut saved.loaded.lock().listed {
            *listed_at -= time;
        }
        let mut rules = Rules::default();
        saved.add_to(&mut rules, &[]).await;
        rules.valid.len()
    }

    #[tokio::test]
    async fn remote_store_is_listed_less_often_while_it_has_no_rule() {
        let store = Arc::new(InMemory::new());
        let library = || Library::new(store.clone(), "warehouse".into(), None);
        let ann = Permissions::editor("ann", None);
        let saved = SavedRules::new(library());
        let other_server = library();
        assert_eq!(count_after(&saved, Duration::ZERO).await, 0);

        other_server.create(Kind::Report, "first", RULE, None, &ann).await.unwrap();
        assert_eq!(count_after(&saved, REMOTE_INTERVAL).await, 0);
        assert_eq!(count_after(&saved, REMOTE_INTERVAL_WITHOUT_RULES).await, 1);

        other_server.create(Kind::Report, "second", RULE, None, &ann).await.unwrap();
        assert_eq!(count_after(&saved, Duration::ZERO).await, 1);
        assert_eq!(count_after(&saved, REMOTE_INTERVAL).await, 2);
    }
}
