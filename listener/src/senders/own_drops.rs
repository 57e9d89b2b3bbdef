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
//! Dropped heartbeats and JSON leave no gap. Nobody can claim them once all senders have been heard again. A new
//! sender gives back the drops that it has claimed if its age shows that it began after them.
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
pub(super) struct Burst {
    /// The burst's number, from 1.
    serial: u64,
    /// In µs since 1970.
    pub noted_at: i64,
    /// Those that are unclaimed or, in the result of a claim, those that were claimed.
    pub datagrams: u64,
}

impl OwnDrops {
    pub(super) fn add(&mut self, datagrams: u64, now: i64) {
        self.serial += 1;
        self.insert(Burst { serial: self.serial, noted_at: now, datagrams });
    }

    /// Makes drops claimable: new ones, or those of a claim that has proved wrong.
    pub(super) fn insert(&mut self, burst: Burst) {
        self.bursts.insert(self.bursts.partition_point(|other| other.serial <= burst.serial), burst);
        if self.bursts.len() > BURSTS_MAX
            && let Some(oldest) = self.bursts.pop_front()
        {
            self.bursts[0].datagrams = self.bursts[0].datagrams.saturating_add(oldest.datagrams);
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

    /// Claims drops after `mark` for a gap, and returns them as a part of the latest burst among them. The oldest go
    /// first, because the fewest other senders can claim those.
    pub(super) fn claim(&mut self, gap: u64, mark: u64) -> Option<Burst> {
        if gap == 0 || mark == self.serial {
            return None;
        }

        let mut claim = None;
        let mut rest = gap;
        for burst in self.bursts.iter_mut().filter(|burst| burst.serial > mark) {
            let claimed = rest.min(burst.datagrams);
            burst.datagrams -= claimed;
            rest -= claimed;
            claim = Some(Burst { datagrams: gap - rest, ..*burst });
            if rest == 0 {
                break;
            }
        }
        self.bursts.retain(|burst| burst.datagrams > 0);
        claim
    }
}
