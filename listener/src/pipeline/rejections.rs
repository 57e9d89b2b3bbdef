//! Counts the rejected input of each sender's address, for as long as it is [recent](metlog_model::losses).
use super::rejects::Source;
use metlog_formats::Counts;
use metlog_model::losses::is_recent;
use metlog_model::status::Run;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The most pairs of address and reason. Addresses can be forged, so further ones count as unknown.
const PAIRS_MAX: usize = 256;

/// The messages from one address that were rejected for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The sender's address, if it has one and there was room for it.
    pub address: Option<IpAddr>,
    /// The reason, as the ledger names it.
    pub reason: String,
    /// How many messages were rejected, and when the last one was.
    pub run: Run,
}

/// An address and a reason.
type Pair = (Option<IpAddr>, Cow<'static, str>);

/// The recent [`Rejection`]s. No other lock is taken while theirs is held.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    runs: Mutex<BTreeMap<Pair, Run>>,
}

impl Rejections {
    /// Counts messages that were rejected at `now`, in µs since 1970 UTC.
    pub(super) fn count(&self, reason: &'static str, source: Source, messages: u64, now: i64) {
        if messages > 0 {
            // A sender's port changes with every socket that it opens.
            let address = source.map(|source| source.ip().to_canonical());
            self.add((address, Cow::Borrowed(reason)), Run { count: messages, last_at: now });
        }
    }

    /// Counts what a decoder has rejected beyond `counted`, and brings `counted` up to date.
    #[cold]
    pub(super) fn count_growth(
        &self,
        counts: &Counts,
        counted: &mut Vec<(&'static str, u64)>,
        source: Source,
        now: i64,
    ) {
        for &(reason, total) in &counts.rejected {
            let before = counted.iter().find(|(known, _)| *known == reason).map_or(0, |(_, count)| *count);
            self.count(reason, source, total.saturating_sub(before), now);
        }
        counted.clone_from(&counts.rejected);
    }

    /// Takes over the counts of an earlier process.
    pub(crate) fn restore(&self, saved: &[Rejection]) {
        for Rejection { address, reason, run } in saved {
            self.add((*address, Cow::Owned(reason.clone())), *run);
        }
    }

    /// Forgets the rejections that are no longer recent at `now`, and returns the others.
    pub(crate) fn recent(&self, now: i64) -> Vec<Rejection> {
        let mut runs = self.runs.lock();
        runs.retain(|_, run| {
            // A date in the future, after the clock was set back, would stay recent for too long.
            run.last_at = run.last_at.min(now);
            is_recent(run.last_at, now)
        });

        let rejection = |((address, reason), run): (&Pair, &Run)| Rejection {
            address: *address,
            reason: reason.to_string(),
            run: *run,
        };
        runs.iter().map(rejection).collect()
    }

    fn add(&self, mut pair: Pair, more: Run) {
        let mut runs = self.runs.lock();
        if runs.len() >= PAIRS_MAX && !runs.contains_key(&pair) {
            pair.0 = None;
        }

        let run = runs.entry(pair).or_default();
        let before = if is_recent(run.last_at, more.last_at) { run.count } else { 0 };
        *run = Run { count: before.saturating_add(more.count), last_at: run.last_at.max(more.last_at) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::time::DAY;
    use std::net::{Ipv4Addr, SocketAddr};

    #[test]
    fn a_flood_of_addresses_is_counted_in_bounded_memory_for_a_day() {
        let rejections = Rejections::default();
        for number in 0..10_000_u32 {
            rejections.count("not_json", Some(SocketAddr::from((Ipv4Addr::from(number), 1))), 2, 5);
        }

        let recent = rejections.recent(DAY);
        assert_eq!(recent.len(), PAIRS_MAX + 1);
        assert_eq!(recent.iter().map(|rejection| rejection.run.count).sum::<u64>(), 20_000);
        assert!(rejections.recent(DAY + 5).is_empty());
    }
}
