//! Matches the datagrams that the kernel or the listener has dropped with the gaps that they leave, so that none also
//! counts as lost in transit.
//!
//! Nobody knows whose datagram was dropped, only when. A gap therefore *claims* drops that happened since its sender was
//! last heard, each of them once:
//!
//! ```text
//! journal     a0   b0   3 dropped   a3        b3
//! gap                               2         2
//! claimed                           2         1     so one datagram was lost in transit
//! ```
//!
//! Dropped heartbeats and JSON leave no gap. Nobody can claim them once all senders have been heard again.
use super::coverage::HEARD_WITHIN;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The most bursts that are told apart. Beyond this, the two oldest become one.
const BURSTS_MAX: usize = 256;

/// The drops that no gap has claimed yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OwnDrops {
    /// The number of bursts so far.
    serial: u64,
    /// Oldest first.
    bursts: VecDeque<Burst>,
}

/// Datagrams that were dropped between two that arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Burst {
    /// The burst's number, from 1.
    serial: u64,
    /// In µs since 1970.
    noted_at: i64,
    unclaimed: u64,
}

impl OwnDrops {
    pub(super) fn add(&mut self, datagrams: u64, now: i64) {
        self.serial += 1;
        self.bursts.push_back(Burst { serial: self.serial, noted_at: now, unclaimed: datagrams });
        if self.bursts.len() > BURSTS_MAX
            && let Some(oldest) = self.bursts.pop_front()
        {
            self.bursts[0].unclaimed = self.bursts[0].unclaimed.saturating_add(oldest.unclaimed);
        }
    }

    /// The *mark* of a sender that is heard now: the number of the last burst that cannot hold its later datagrams.
    pub(super) fn mark(&self) -> u64 {
        self.serial
    }

    /// The mark of a sender that was never heard. It would have been heard earlier, had older bursts held its datagrams.
    pub(super) fn first_mark(&self, now: i64) -> u64 {
        let recent = self.bursts.iter().find(|burst| now.saturating_sub(burst.noted_at) < HEARD_WITHIN);
        recent.map_or(self.serial, |burst| burst.serial - 1)
    }

    /// Claims drops after `mark` for a gap, and returns how many there were. The oldest go first, because the fewest
    /// other senders can claim those.
    pub(super) fn claim(&mut self, gap: u64, mark: u64) -> u64 {
        if gap == 0 || mark == self.serial {
            return 0;
        }

        let mut rest = gap;
        for burst in self.bursts.iter_mut().filter(|burst| burst.serial > mark) {
            let claimed = rest.min(burst.unclaimed);
            burst.unclaimed -= claimed;
            rest -= claimed;
        }
        self.bursts.retain(|burst| burst.unclaimed > 0);
        gap - rest
    }
}
