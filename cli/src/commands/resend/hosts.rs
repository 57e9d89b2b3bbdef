//! Decides which hosts' rows are sent, and up to what time the table `metrics` has all rows of each host.
//!
//! The time matters because `metlog resend` sends a window without rows as zeros. If the window's rows have merely not
//! been stored yet, those zeros would overwrite real counts in carbon.
//!
//! The table identifies a listener only by host name. Each listener's announcement links its host name to its state and
//! its Graphite settings.
//!
//! The choice of hosts matters if several send to the same Graphite paths through an aggregator, which adds up their
//! points. A resend replaces those sums, so it must include every host that had a share in them.
use super::rows::Span;
use crate::arguments::ResendOptions;
use crate::config::Config;
use crate::failure::Failure;
use crate::output::logs;
use metlog_fleet::{CarbonTarget, Fleet, KnownListener};
use metlog_model::fleet::{ListenerRow, State};
use metlog_model::time::SECOND;
use metlog_read::escape;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// How long after its end a window is certain to appear among a running listener's rows, in µs.
const CLOSING_TIME: i64 = 2 * SECOND;
/// How long a listener is assumed to need for writing a batch of rows to a healthy warehouse, in µs.
const STORING_TIME: i64 = 5 * SECOND;
/// The most host names that one error message lists.
const NAMES_MAX: usize = 10;

/// The listeners of the warehouse at one moment.
pub(super) struct Listeners {
    /// The announced listeners, or `None` if the fleet is turned off.
    known: Option<Vec<KnownListener>>,
    now: i64,
    /// How long a value waits for its window to end and then to be stored, in µs.
    usual_wait_micros: i64,
}

impl Listeners {
    /// Fetches the state of all listeners from the fleet. Fails if the listeners cannot be listed.
    pub(super) async fn ask(fleet: Option<&Fleet>, config: &Config) -> Result<Listeners, Failure> {
        let now = chrono::Utc::now().timestamp_micros();
        let wait = config.listener.statsd_windows.flush_interval + config.sinks.parquet.roll_after;
        let mut listeners = Listeners { known: None, now, usual_wait_micros: wait.as_micros() as i64 + STORING_TIME };
        if let Some(fleet) = fleet {
            // List the announcements first. `listeners` would wait for that listing only as long as a query can afford
            // to, and this command can wait longer.
            fleet.refresh().await;
            match fleet.listeners().await.map_err(Failure::failed)? {
                (_, Some(error)) => return Err(Failure::failed(error)),
                (known, None) => listeners.known = Some(known),
            }
        }
        Ok(listeners)
    }

    fn iter(&self) -> impl Iterator<Item = &KnownListener> {
        self.known.iter().flatten()
    }

    fn of_host<'a>(&'a self, hostname: &'a str) -> impl Iterator<Item = &'a KnownListener> {
        self.iter().filter(move |listener| hostname_of(listener) == Some(hostname))
    }

    /// The names of the listeners whose unstored rows cannot be read.
    pub(super) fn unreachable(&self) -> BTreeSet<String> {
        self.iter().filter(|listener| listener.row.state != State::Up).map(|it| it.row.name.clone()).collect()
    }

    /// Returns the time up to which the table has all windows of a listener.
    ///
    /// Queries can read the unstored rows of a listener that is `Up`, so its windows are complete almost up to now. For
    /// any other listener, its last status report decides. If it then had no unstored (`held`) rows, its windows are
    /// complete up to that report. Otherwise the time is estimated from how far behind the listener was with storing.
    fn complete_until(&self, row: &ListenerRow) -> i64 {
        match row.state {
            State::Up => self.now - CLOSING_TIME,
            _ if row.report.ledger.held == 0 => row.last_contact.min(self.now),
            _ => (row.last_contact - self.usual_wait_micros).saturating_sub((row.report.lag_seconds * 1e6) as i64),
        }
    }

    /// Whether a listener may hold unstored rows of the range that queries cannot see.
    fn may_withhold(&self, row: &ListenerRow, range: &Range<i64>) -> bool {
        // A listener that is `Up` shows its unstored rows to queries, and a `Stopped` one has none. An `Isolated` one
        // runs, but cannot be queried. `Down` and `Gone` ones have fallen silent, and may have received more rows after
        // their last report.
        let is_hidden = match row.state {
            State::Up | State::Stopped => false,
            State::Isolated => row.report.ledger.held > 0,
            State::Down | State::Gone => range.start <= row.last_contact + self.usual_wait_micros,
        };
        is_hidden && self.complete_until(row) < range.end
    }

    /// True if this host has announced listeners, and none of them sends to carbon under `prefix`.
    fn sends_elsewhere(&self, hostname: &str, prefix: &str) -> bool {
        let profiles = Vec::from_iter(self.of_host(hostname).filter_map(|listener| listener.profile.as_ref()));
        let mut targets = profiles.iter().filter_map(|profile| profile.carbon.as_ref());
        !profiles.is_empty() && targets.all(|target| target.prefix() != prefix)
    }

    /// The carbons that the listeners of this host announce.
    fn carbons_of<'a>(&'a self, hostname: &'a str) -> Vec<&'a CarbonTarget> {
        self.of_host(hostname).filter_map(|listener| listener.profile.as_ref()?.carbon.as_ref()).collect()
    }

    /// False only if both hosts announce their carbons, and have none in common.
    fn may_share_carbon(&self, hostname: &str, other: &str) -> bool {
        let own = self.carbons_of(hostname);
        let others = self.carbons_of(other);
        own.is_empty() || others.is_empty() || own.iter().any(|own| others.iter().any(|it| own.is_same_carbon(it)))
    }

    /// Fails if two listeners had this host name at the same time, but sent to different paths or carbons.
    fn require_one_destination(&self, hostname: &str, range: &Range<i64>) -> Result<(), Failure> {
        let mut sinks = Vec::new();
        for KnownListener { row, profile, .. } in self.of_host(hostname) {
            if let Some(profile) = profile
                && let Some(carbon) = &profile.carbon
                && row.last_contact >= range.start
            {
                sinks.push((row, profile.started_at, carbon));
            }
        }
        for (at, (row, started_at, carbon)) in sinks.iter().enumerate() {
            for (other, other_started_at, other_carbon) in &sinks[..at] {
                let is_concurrent = *started_at <= other.last_contact && *other_started_at <= row.last_contact;
                if is_concurrent && !carbon.shares_paths_with(other_carbon) {
                    return Err(Failure::failed(escape(&format!(
                        "{} and {} send to different paths or carbons, but their rows cannot be told apart: both have \
                         the listener.hostname {hostname}. --all-listeners sends them combined",
                        other.name, row.name
                    ))));
                }
            }
        }
        Ok(())
    }
}

fn hostname_of(listener: &KnownListener) -> Option<&str> {
    listener.profile.as_ref().map(|profile| profile.hostname.as_str())
}

/// The hosts whose rows are sent.
pub(super) struct Hosts {
    /// By host name, the time up to which the table has all of the host's windows.
    pub complete_until: BTreeMap<String, i64>,
    /// The listeners that may hold rows of the range which the table lacks, each with the time from which rows may be
    /// missing.
    withholding: Vec<(String, i64)>,
    /// The hosts that were not chosen, although they have rows in or near the range and may send to the same carbon as
    /// a chosen host.
    omitted: Vec<String>,
    /// The hosts that have the same paths and were not chosen, but announce another carbon than the chosen hosts.
    of_other_carbons: Vec<String>,
}

impl Hosts {
    /// Selects the hosts named by `--listener`, or else all hosts with rows. `spans` has the hosts with rows in or near
    /// the range, each with the times of its first row and last window. Fails if a name is unknown, or if the selected
    /// hosts' rows cannot be sent unambiguously.
    pub(super) fn select(
        options: &ResendOptions,
        config: &Config,
        listeners: &Listeners,
        spans: BTreeMap<String, Span>,
        range: &Range<i64>,
    ) -> Result<Hosts, Failure> {
        let mut selected = BTreeSet::new();
        for name in &options.listeners {
            selected.insert(resolve(name, config, listeners, &spans)?);
        }
        let with_rows = spans.iter().filter(|(_, span)| span.first < range.end).map(|(name, _)| name.clone());
        // A host with other paths, or without a Graphite sink, never had a share in an aggregator's sums.
        let sends_elsewhere = |hostname: &str| {
            let prefix = config.sinks.naming.prefix_of(hostname);
            config.sinks.graphite.is_aggregator() && listeners.sends_elsewhere(hostname, &prefix)
        };
        let (elsewhere, sharing): (Vec<String>, Vec<String>) =
            with_rows.partition(|hostname| sends_elsewhere(hostname));
        if selected.is_empty() {
            if !elsewhere.is_empty() {
                let names = list(elsewhere.iter());
                logs::say(&format!("left out, because they do not send to these paths: {names}"));
            }
            selected.extend(sharing.iter().cloned());
            if selected.len() > 1 && !config.sinks.naming.names_hosts() && !options.all_listeners {
                return Err(Failure::usage(format!(
                    "the hosts {} would get the same paths, since sink.graphite.prefix has no {{hostname}}: choose \
                     one with --listener, or combine them with --all-listeners",
                    list(selected.iter())
                )));
            }
        }
        let last_window = |hostname: &str| spans.get(hostname).and_then(|span| span.last_window);
        let not_selected = sharing.into_iter().filter(|hostname| !selected.contains(hostname));
        let (omitted, of_other_carbons): (Vec<String>, Vec<String>) =
            not_selected.partition(|hostname| selected.iter().any(|it| listeners.may_share_carbon(hostname, it)));
        let mut hosts = Hosts { complete_until: BTreeMap::new(), withholding: Vec::new(), omitted, of_other_carbons };
        for hostname in &selected {
            if !options.all_listeners {
                listeners.require_one_destination(hostname, range)?;
            }
            let announced = listeners.of_host(hostname).map(|listener| listeners.complete_until(&listener.row));
            // A listener stores its windows in order, so a stored window proves that all earlier windows are stored.
            let until = announced.chain(last_window(hostname)).max().unwrap_or(i64::MIN);
            hosts.complete_until.insert(hostname.clone(), until);
        }

        // An announcement may lack the host name. Its listener could then be on any selected host that has no
        // announcement of its own.
        let has_unannounced = selected.iter().any(|hostname| listeners.of_host(hostname).next().is_none());
        let is_past_range = |hostname: &str| last_window(hostname) >= Some(options.to);
        for listener in listeners.iter().filter(|listener| listeners.may_withhold(&listener.row, range)) {
            // Whether this listener's missing rows matter. The cases, in order:
            // - An `Isolated` listener that has stored a window past the range has stored the whole range too.
            // - Without `--listener`, every host matters unless it sends to other paths.
            // - With `--listener`, the selected hosts matter.
            // - A listener whose host name is unknown matters if it could be on a selected host.
            let is_wanted = match hostname_of(listener) {
                Some(hostname) if listener.row.state == State::Isolated && is_past_range(hostname) => false,
                hostname if options.listeners.is_empty() => !hostname.is_some_and(sends_elsewhere),
                Some(hostname) => selected.contains(hostname),
                None => has_unannounced,
            };
            if is_wanted {
                hosts.withholding.push((listener.row.name.clone(), listeners.complete_until(&listener.row)));
            }
        }
        let usually_stored = listeners.now - listeners.usual_wait_micros;
        let is_stored = !selected.is_empty() && selected.iter().all(|hostname| is_past_range(hostname));
        // Without a fleet, no listener can be asked. Assume that the rows of the last `usual_wait_micros` are not
        // stored yet.
        if listeners.known.is_none() && usually_stored < options.to && !is_stored {
            hosts.withholding.push(("the listeners".to_owned(), usually_stored));
        }
        Ok(hosts)
    }

    /// The names of the selected hosts.
    pub(super) fn names(&self) -> Vec<&str> {
        self.complete_until.keys().map(String::as_str).collect()
    }

    /// Fails if a host that was not chosen also feeds the aggregator, since the resent sums would lack that host's
    /// share. Hosts that send to another address cause only a warning, since nothing tells whether that address is
    /// another aggregator or a proxy of the same one.
    pub(super) fn require_whole_sums(&self) -> Result<(), Failure> {
        if !self.omitted.is_empty() {
            return Err(Failure::usage(format!(
                "carbon would replace its sums by ones without {}: pass --all-listeners instead of --listener",
                list(self.omitted.iter())
            )));
        }
        if !self.of_other_carbons.is_empty() {
            logs::say(&format!(
                "warning: the sums leave out the hosts that send to another address: {}. If those feed the same \
                 aggregator, run this again with --all-listeners",
                list(self.of_other_carbons.iter())
            ));
        }
        Ok(())
    }

    /// Tells the user which hosts' series are combined. Warns if the warehouse knows only one host that feeds the
    /// aggregator. An aggregator normally has several, so the others may write to other warehouses, and the resend
    /// would erase their share.
    pub(super) fn say_combined(&self, is_for_aggregator: bool) {
        let names = list(self.complete_until.keys());
        match self.complete_until.len() {
            2.. => logs::say(&format!("combining the hosts {names}")),
            1 if is_for_aggregator && self.of_other_carbons.is_empty() => logs::say(&format!(
                "warning: this warehouse has only the host {names} for these paths, so its values replace the sums in \
                 carbon. If other hosts feed the aggregator, they must all share one warehouse, or their share is lost"
            )),
            _ => (),
        }
    }

    /// Fails if a listener might have had rows of the range that the table lacked. `alternative` ends the error's
    /// message.
    pub(super) fn require_complete(&self, alternative: &str) -> Result<(), Failure> {
        let Some(since) = self.withholding.iter().map(|(_, since)| *since).min() else { return Ok(()) };
        Err(Failure::failed(format!(
            "rows after {} may be missing, because {} had not stored them: run this again when they are \
             stored{alternative}",
            super::time_text(since),
            list(self.withholding.iter().map(|(name, _)| name))
        )))
    }
}

/// Resolves the value of `--listener`, which is a host name or a listener's name, to a host name.
fn resolve(
    name: &str,
    config: &Config,
    listeners: &Listeners,
    spans: &BTreeMap<String, Span>,
) -> Result<String, Failure> {
    if spans.contains_key(name) || name == config.listener.hostname || listeners.of_host(name).next().is_some() {
        return Ok(name.to_owned());
    }
    let announced = listeners.iter().find(|listener| listener.row.name == name).and_then(hostname_of);
    let own = (name == config.listener.name).then_some(config.listener.hostname.as_str());
    announced.or(own).map(str::to_owned).ok_or_else(|| {
        let hosts = if spans.is_empty() { "none".to_owned() } else { list(spans.keys()) };
        Failure::usage(format!("--listener: `{name}` is not known; hosts with metrics at that time: {hosts}"))
    })
}

/// Joins the first `NAMES_MAX` names, with control characters escaped.
fn list<'a>(mut names: impl Iterator<Item = &'a String>) -> String {
    let shown: Vec<String> = names.by_ref().take(NAMES_MAX).map(|name| escape(name)).collect();
    shown.join(", ") + if names.next().is_some() { " and others" } else { "" }
}
