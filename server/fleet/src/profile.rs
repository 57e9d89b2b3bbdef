//! A listener's *profile*, which says where its metrics go, and the search for listeners that overwrite each other's
//! points in Graphite.
//!
//! Each listener's profile is in its announcement, where the others read it.
use crate::carbon::CarbonTarget;
use futures::future::BoxFuture;
use metlog_model::fleet::{ListenerRow, State};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How often carbon's host name is looked up.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(300);
/// How soon a failed lookup is repeated.
const LOOKUP_RETRY_AFTER: Duration = Duration::from_secs(15);
/// The longest that the first lookup can delay a start. A slower lookup's result is announced later.
const START_WAIT: Duration = Duration::from_millis(500);
/// The longest wait for a single lookup, before a listener is compared with the running ones.
const CHECK_WAIT: Duration = Duration::from_secs(2);
/// The most other listeners that one problem's message names.
const NAMES_MAX: usize = 3;

/// The settings of a listener that decide where its metrics end up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// The host name in the listener's rows of `metrics`.
    pub hostname: String,
    /// The host names that the listener had before, each with the time at which it took the next, in µs since 1970 UTC.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub former_hostnames: BTreeMap<String, i64>,
    /// The listener's data directory.
    pub data: String,
    /// When the listener's process started, in µs since 1970 UTC.
    pub started_at: i64,
    /// Where the listener's Graphite sink writes, if there is one.
    pub carbon: Option<CarbonTarget>,
}

impl Profile {
    /// The profile of a listener that starts now.
    pub fn new(hostname: &str, data: &Path, carbon: Option<CarbonTarget>) -> Profile {
        let started_at = chrono::Utc::now().timestamp_micros();
        Profile {
            hostname: hostname.to_owned(),
            former_hostnames: BTreeMap::new(),
            data: data.display().to_string(),
            started_at,
            carbon,
        }
    }

    /// Looks up carbon's host name once. If the lookup fails or is slow, the profile stays unchanged.
    pub async fn resolved(mut self) -> Profile {
        if let Some(carbon) = &mut self.carbon {
            let _ = timeout(CHECK_WAIT, carbon.resolve()).await;
        }
        self
    }

    /// Looks up carbon's host name periodically, for as long as the returned receiver exists. The receiver holds the
    /// current profile, converted by `announced`. Until a lookup succeeds, listeners compare carbon's configured name.
    pub fn follow_carbon<T: Send + Sync + 'static>(
        mut self,
        announced: fn(&Profile) -> T,
    ) -> BoxFuture<'static, watch::Receiver<T>> {
        let (sender, mut receiver) = watch::channel(announced(&self));
        let follow = async move {
            while let Some(carbon) = &mut self.carbon {
                let is_resolved = carbon.resolve().await;
                if sender.send(announced(&self)).is_err() {
                    return;
                }
                sleep(if is_resolved { LOOKUP_INTERVAL } else { LOOKUP_RETRY_AFTER }).await;
            }
        };
        Box::pin(async move {
            tokio::spawn(follow);
            let _ = timeout(START_WAIT, receiver.changed()).await;
            receiver
        })
    }
}

/// A listener's state with its profile.
#[derive(Debug, Clone)]
pub struct KnownListener {
    /// The listener's row in the fleet's status.
    pub row: ListenerRow,
    /// `None` if the announcement was written by a release that announces no profile.
    pub profile: Option<Profile>,
}

/// Which listeners overwrite each other's points, because they use the same paths (series names) in one carbon.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Overwriting {
    /// A sentence for each such listener.
    pub problems: Vec<String>,
    /// The host names of each group of such listeners.
    pub hostnames: BTreeSet<BTreeSet<String>>,
}

/// A Graphite sink that is running, as far as anyone knows.
#[derive(Clone, Copy)]
struct RunningSink<'a> {
    name: &'a str,
    target: &'a CarbonTarget,
    started_at: i64,
    last_contact: i64,
}

impl<'a> RunningSink<'a> {
    fn from_listener(KnownListener { row, profile }: &'a KnownListener) -> Option<RunningSink<'a>> {
        let profile = profile.as_ref().filter(|_| matches!(row.state, State::Up | State::Isolated))?;
        let target = profile.carbon.as_ref()?;
        Some(RunningSink { name: &row.name, target, started_at: profile.started_at, last_contact: row.last_contact })
    }

    /// Whether the two sinks overwrite each other's points.
    ///
    /// Both must have been running at the same time, so each must have been heard from since the other started. A
    /// listener that cannot be called from here is known only by the state that it last wrote to the warehouse, so it
    /// still looks alive for a while after it is killed. Without this check, it would seem to conflict with the
    /// listener that replaced it.
    fn overwrites(&self, other: &RunningSink<'_>) -> bool {
        self.name != other.name
            && self.started_at <= other.last_contact
            && other.started_at <= self.last_contact
            && self.target.overwrites(other.target)
    }

    fn problem(&self, others: &[RunningSink<'_>]) -> Option<String> {
        let overwritten = others.iter().filter(|other| self.overwrites(other));
        let names: Vec<&str> = overwritten.map(|other| other.name).take(NAMES_MAX + 1).collect();
        let names = match names.len() {
            0 => return None,
            1..=NAMES_MAX => names.join(", "),
            _ => format!("{} and others", names[..NAMES_MAX].join(", ")),
        };
        Some(self.target.describe_overwriting(&names))
    }
}

/// Sets the `problem` of each listener that overwrites another's points.
pub(crate) fn mark_overwriting(listeners: &mut [KnownListener]) {
    let mut by_prefix = HashMap::<&str, Vec<RunningSink<'_>>>::new();
    for sink in listeners.iter().filter_map(RunningSink::from_listener) {
        by_prefix.entry(sink.target.prefix()).or_default().push(sink);
    }
    let mut problems = Vec::new();
    for (at, listener) in listeners.iter().enumerate() {
        if let Some(sink) = RunningSink::from_listener(listener)
            && let Some(problem) = sink.problem(&by_prefix[sink.target.prefix()])
        {
            problems.push((at, problem));
        }
    }
    for (at, problem) in problems {
        listeners[at].row.problem = Some(problem);
    }
}

/// The host names of a listener and of those whose points it overwrites.
pub(crate) fn overwriting_hosts(listener: &KnownListener, listeners: &[KnownListener]) -> BTreeSet<String> {
    let Some(own) = RunningSink::from_listener(listener) else { return BTreeSet::new() };
    let is_overwritten =
        |other: &&KnownListener| RunningSink::from_listener(other).is_some_and(|it| own.overwrites(&it));
    let profiles = listeners.iter().filter(is_overwritten).chain([listener]).filter_map(|it| it.profile.as_ref());
    profiles.map(|profile| profile.hostname.clone()).collect()
}

/// Returns the problem that a listener with this configured name and profile would have beside `listeners`. That
/// listener may already be running, so it is looked for in the list and not counted as a conflict with itself.
pub(crate) fn predict_overwriting(name: &str, profile: &Profile, listeners: &[KnownListener]) -> Option<String> {
    let mut own = RunningSink { name: "", target: profile.carbon.as_ref()?, started_at: 0, last_contact: i64::MAX };
    for listener in listeners {
        let Some(announced) = &listener.profile else { continue };
        let stored_name = &listener.row.name;
        let has_name = is_stored_name(stored_name, name);
        let is_own = announced.hostname == profile.hostname && (has_name || announced.data == profile.data);
        if is_own && matches!(listener.row.state, State::Up | State::Isolated) && announced.started_at > own.started_at
        {
            own.name = stored_name;
            own.started_at = announced.started_at;
        }
    }
    own.problem(&Vec::from_iter(listeners.iter().filter_map(RunningSink::from_listener)))
}

/// True if a listener that is configured as `name` can be announced under `stored_name`, which may add an ID, as in
/// `web.3f9c`.
pub(crate) fn is_stored_name(stored_name: &str, name: &str) -> bool {
    stored_name == name || stored_name.rsplit_once('.').is_some_and(|(start, _)| start == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use metlog_model::carbon::Naming;
    use std::pin::pin;

    fn profile(hostname: &str) -> Profile {
        let carbon = CarbonTarget::new("10.0.0.9:2003", &Naming::default(), hostname, false);
        Profile::new(hostname, Path::new("/data"), Some(carbon))
    }

    /// A listener whose host name is its name without an ID.
    fn listener(name: &str, state: State, started_at: i64, last_contact: i64) -> KnownListener {
        let row = ListenerRow { name: name.to_owned(), state, last_contact, ..ListenerRow::default() };
        KnownListener { row, profile: Some(Profile { started_at, ..profile(name.split('.').next().unwrap()) }) }
    }

    #[test]
    fn a_start_does_not_wait_for_a_slow_lookup_that_a_check_waits_for() {
        let carbon = CarbonTarget::new("localhost:2003", &Naming::default(), "a", false);
        let unresolved = Profile::new("a", Path::new("/data"), Some(carbon));
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            // Occupy the only blocking thread, which lookups need. The paused clock does not advance by itself
            // meanwhile.
            let (allow_lookups, allowed) = std::sync::mpsc::channel();
            tokio::task::spawn_blocking(move || allowed.recv());
            let mut start = unresolved.clone().follow_carbon(Profile::clone);
            let mut check = pin!(unresolved.clone().resolved());
            assert!(start.as_mut().now_or_never().is_none() && check.as_mut().now_or_never().is_none());
            tokio::time::advance(Duration::from_millis(600)).await;
            let mut announced = start.now_or_never().expect("the start is still waiting");
            assert_eq!(*announced.borrow(), unresolved);
            assert!(check.as_mut().now_or_never().is_none());

            allow_lookups.send(()).unwrap();
            let checked = check.await;
            announced.changed().await.unwrap();
            assert_ne!(checked, unresolved);
            assert_eq!(*announced.borrow(), checked);
        });
    }

    #[test]
    fn only_listeners_that_run_at_the_same_time_overwrite_each_other() {
        for (other, expected) in [
            (listener("b", State::Up, 1, 9), true),
            (listener("b", State::Isolated, 1, 6), true),
            (listener("b", State::Isolated, 1, 4), false),
            (listener("b", State::Stopped, 1, 6), false),
            (listener("b", State::Down, 1, 6), false),
            (listener("b", State::Gone, 1, 6), false),
            (KnownListener { profile: None, ..listener("b", State::Up, 1, 9) }, false),
        ] {
            let mut listeners = [listener("a", State::Up, 5, 9), other];
            mark_overwriting(&mut listeners);
            assert_eq!(listeners.each_ref().map(|it| it.row.problem.is_some()), [expected; 2], "{listeners:?}");
        }
    }

    #[test]
    fn a_problem_names_a_few_of_the_others() {
        let mut listeners = ["a", "b", "c", "d", "e"].map(|name| listener(name, State::Up, 1, 9));
        mark_overwriting(&mut listeners);
        let warning = listeners[1].row.warning().unwrap();
        assert!(warning.starts_with("b shares its paths in carbon at 10.0.0.9:2003 with a, c, d and others,"));
    }

    #[test]
    fn a_configuration_does_not_overwrite_its_own_listener_or_the_one_before() {
        let listeners = [listener("a", State::Isolated, 1, 4), listener("a.3f9c", State::Up, 5, 9)];
        assert_eq!(predict_overwriting("a", &profile("a"), &listeners), None);
        assert_eq!(predict_overwriting("renamed", &profile("a"), &listeners), None);
        assert!(predict_overwriting("a", &profile("b"), &listeners).unwrap().contains("with a, a.3f9c,"));
    }
}
