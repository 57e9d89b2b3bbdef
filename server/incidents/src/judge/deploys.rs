//! Detects deploys and rollbacks from the versions that a service's spans or messages name.
//!
//! A new version is a deploy. A version that ends while an older one keeps running was rolled back. For example:
//!
//! | version | sends in minutes | change |
//! |---|---|---|
//! | a | 0 to 40 | |
//! | b | 20 to 30 | a deploy from a to b at 20, and a rollback to a at 30 |
//! | c | 40 to 60 | a deploy from a to c at 40 |
use super::activity::{Seen, Sender, sum_by};
use super::figures::Micros;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A version counts as ended only after it has sent nothing for this long (two minutes), so that rows that are still on
/// their way do not make it seem ended.
const SILENCE_MIN: Micros = 120_000_000;
/// The silence must also last this many of the version's usual gaps between rows. If rows come at random times, only
/// about one gap in 3,000 is that long.
const GAPS: Micros = 8;

/// A change of a service's version in one environment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Deploy {
    /// The service whose version changed.
    pub service: String,
    /// The environment, or the empty string if the service names none.
    pub environment: String,
    /// The time of the new version's first row or, for a rollback, of the withdrawn version's last row.
    pub at: Micros,
    /// The version before the change.
    pub from: String,
    /// The version after the change.
    pub to: String,
    /// True if an older version took over again.
    pub is_rollback: bool,
}

/// Returns the longest silence that is plausible for a running version, or `None` if there are too few rows to tell.
pub fn silence(seen: &Seen) -> Option<Micros> {
    let length = seen.last - seen.first;
    let between_rows = length.checked_div(seen.count as i64 - 1)?;
    let between_bursts = (length - seen.busy).checked_div(seen.buckets - 1).unwrap_or_default();
    Some(SILENCE_MIN.max(GAPS.saturating_mul(between_rows.max(between_bursts))))
}

/// Returns each change between `versions` as `(time, from, to, is_rollback)`. The rows were read from `start` on.
fn changes(mut versions: Vec<(&str, Seen)>, start: Micros) -> Vec<(Micros, &str, &str, bool)> {
    versions.sort_by_key(|(_, seen)| seen.first);
    let mut changes = Vec::new();
    for (at, (name, seen)) in versions.iter().enumerate() {
        let (older, newer) = versions.split_at(at);
        let Some((previous, _)) = older.iter().max_by_key(|(_, it)| it.last.min(seen.first)) else { continue };
        changes.push((seen.first, *previous, *name, false));
        // Look for a rollback only if this version appeared clearly after `start`. Otherwise it may have been running
        // already and be the older version, whose end is no rollback.
        let Some(silence) = silence(seen).filter(|silence| seen.first - start > *silence) else { continue };
        let ended = seen.last.saturating_add(silence);
        let is_replaced = newer[1..].iter().any(|(_, next)| next.first <= ended);
        if let Some((back, _)) = older.iter().rfind(|(_, it)| it.last > ended).filter(|_| !is_replaced) {
            changes.push((seen.last, *name, *back, true));
        }
    }
    changes
}

fn among(senders: &[Sender], start: Micros) -> Vec<Deploy> {
    let versioned = senders.iter().filter(|it| !it.version.is_empty());
    let mut groups: BTreeMap<(&str, &str), Vec<(&str, Seen)>> = BTreeMap::new();
    for ((service, environment, version), seen) in sum_by(versioned, |it| (&it.service, &it.environment, &it.version)) {
        groups.entry((service, environment)).or_default().push((version, seen));
    }
    let deploys = groups.into_iter().flat_map(|((service, environment), versions)| {
        changes(versions, start).into_iter().map(move |(at, from, to, is_rollback)| Deploy {
            service: service.to_owned(),
            environment: environment.to_owned(),
            at,
            from: from.to_owned(),
            to: to.to_owned(),
            is_rollback,
        })
    });
    deploys.collect()
}

/// Returns the deploys that spans and messages show, with the latest first. The rows were read from `start` on.
pub fn between(spans: &[Sender], messages: &[Sender], start: Micros) -> Vec<Deploy> {
    let mut deploys = among(spans, start);
    // Messages often name no environment, or a different one than the spans of the same process. A deploy between two
    // versions that both have spans is therefore taken from the spans only, or it would appear twice.
    let traced: BTreeSet<(&str, &str)> = spans.iter().map(|it| (&*it.service, &*it.version)).collect();
    let is_traced = |it: &Deploy| [&it.from, &it.to].iter().all(|version| traced.contains(&(&it.service, version)));
    deploys.extend(among(messages, start).into_iter().filter(|deploy| !is_traced(deploy)));
    deploys.sort_by_key(|deploy| std::cmp::Reverse(deploy.at));
    deploys
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::time::MINUTE;

    /// Returns a version that sends a burst of `rows` rows every `every` minutes, from minute `first` to minute `last`.
    fn sending(first: i64, last: i64, rows: i64, every: i64) -> Seen {
        let buckets = (last - first) / every + 1;
        let count = (rows * buckets) as f64;
        Seen { count, errors: 0.0, buckets, busy: buckets * MINUTE, first: first * MINUTE, last: last * MINUTE }
    }

    fn found(versions: &[(&str, Seen)]) -> String {
        let words = |(at, from, to, is_rollback): (Micros, &str, &str, bool)| {
            format!("{}:{from}>{to}{}", at / MINUTE, if is_rollback { "!" } else { "" })
        };
        changes(versions.to_vec(), 0).into_iter().map(words).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_rollback_differs_from_a_rolling_update() {
        let busy = |first, last| sending(first, last, 100, 1);
        assert_eq!(found(&[("a", busy(0, 60))]), "");
        assert_eq!(found(&[("a", busy(0, 25)), ("b", busy(20, 60))]), "20:a>b");
        assert_eq!(found(&[("a", busy(0, 60)), ("b", busy(20, 59))]), "20:a>b");
        assert_eq!(found(&[("a", busy(0, 40)), ("b", busy(20, 30)), ("c", busy(40, 60))]), "20:a>b 30:b>a! 40:a>c");
        assert_eq!(found(&[("a", busy(0, 60)), ("b", busy(20, 30)), ("c", busy(30, 60))]), "20:a>b 30:b>c");
        assert_eq!(found(&[("a", busy(0, 60)), ("b", busy(1, 40))]), "1:a>b", "b may be the old one");
    }

    #[test]
    fn a_quiet_version_is_not_rolled_back() {
        let beside = |quiet, end| found(&[("a", sending(0, end, 100, 1)), ("b", quiet)]);
        assert_eq!(beside(sending(60, 90, 1, 5), 110), "60:a>b");
        assert_eq!(beside(sending(60, 90, 500, 5), 110), "60:a>b", "it sends in bursts");
        assert_eq!(beside(sending(60, 60, 1, 1), 110), "60:a>b");
        assert_eq!(beside(sending(60, 90, 1, 5), 140), "60:a>b 90:b>a!");
    }
}
