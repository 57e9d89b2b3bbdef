//! Finds the host names that no listener has any more. A statsd gauge belongs to a host name, and ends with it.
//!
//! | the last listener with the name | the name is gone |
//! |---|---|
//! | has stopped | after [`RESTART_MICROS`] |
//! | is silent | `fleet.gone_after` after it was last heard from |
//! | runs under another host name | since it started under that one |
//!
//! A listener that comes back takes its name again, so its gauges then have no gap.
use crate::profile::Profile;
use metlog_model::time::MINUTE;
use std::collections::BTreeMap;

/// How long a listener that has stopped keeps its host name, so that a restart ends no gauge even for a moment.
pub(crate) const RESTART_MICROS: i64 = 5 * MINUTE;

/// Returns when each such name was gone. Each of the `listeners` comes with the time at which it is gone, or `None` if
/// it runs.
pub(crate) fn gone_hosts<'p>(listeners: impl Iterator<Item = (&'p Profile, Option<i64>)>) -> BTreeMap<String, i64> {
    let mut gone = BTreeMap::<&str, i64>::new();
    let mut running = Vec::new();
    for (profile, gone_at) in listeners {
        let former = profile.former_hostnames.iter().map(|(name, at)| (name, *at));
        for (name, at) in former.chain(gone_at.map(|at| (&profile.hostname, at))) {
            let latest = gone.entry(name).or_insert(at);
            *latest = at.max(*latest);
        }
        running.extend(gone_at.is_none().then_some(profile.hostname.as_str()));
    }

    for name in running {
        gone.remove(name);
    }
    gone.into_iter().map(|(name, at)| (name.to_owned(), at)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile(hostname: &str, former: &[(&str, i64)]) -> Profile {
        let former_hostnames = former.iter().map(|(name, at)| ((*name).to_owned(), *at)).collect();
        Profile { hostname: hostname.to_owned(), former_hostnames, ..Profile::default() }
    }

    #[test]
    fn a_name_is_gone_with_the_last_listener_that_had_it() {
        let listeners = [
            (profile("replaced", &[]), Some(10)),
            (profile("replaced", &[]), None),
            (profile("twice", &[]), Some(30)),
            (profile("twice", &[]), Some(20)),
            (profile("new", &[("old", 5), ("replaced", 6)]), None),
        ];
        let gone = gone_hosts(listeners.iter().map(|(profile, gone_at)| (profile, *gone_at)));
        assert_eq!(gone, [("old".to_owned(), 5), ("twice".to_owned(), 30)].into());
    }
}
