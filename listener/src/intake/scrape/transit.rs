//! Shares out connections and memory among the scrapes whose pages are on their way.
//!
//! A target that hangs holds its connection, and what has arrived of its page, until the timeout. Thousands do so at
//! once when a network is cut. All scrapes together therefore have a fixed share of the process's descriptors and
//! memory, apart from that of requests.
//!
//! Once a share is used up, a scrape takes the place of the oldest one whose target has a worse [`Record`]. It may also
//! take that of an equal which has waited for [`STALL`]. So failing targets never keep a healthy one out.
use metlog_runtime::budget::{Budget, Reservation, Use};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Scrapes have this fraction of the process's descriptors.
const DESCRIPTOR_FRACTION: usize = 4;
/// Pages on their way have this fraction of the memory budget.
const MEMORY_FRACTION: u64 = 8;
/// A scrape that has taken this long counts as stalled.
const STALL: Duration = Duration::from_secs(1);

/// How a target's last scrape went, from worst to best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Record {
    Failed,
    #[default]
    Untried,
    Answered,
}

/// What a scrape cannot have now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Shortage {
    #[error("more targets hang than a quarter of the limit on open files allows: mend them, or raise `LimitNOFILE`")]
    Connections,
    #[error("more pages are on their way than an eighth of `limits.memory` holds: mend slow targets, or raise that")]
    Memory,
}

/// Orders scrapes by who gives way first: the worst record, and then the earliest start. The number tells equals apart.
type Rank = (Record, Instant, u64);

/// The scrapes in progress.
#[derive(Debug)]
pub(super) struct Transit {
    budget: Budget,
    connections_max: usize,
    bytes_max: u64,
    scrapes: Mutex<Scrapes>,
}

#[derive(Debug, Default)]
struct Scrapes {
    running: BTreeMap<Rank, Holding>,
    /// The bytes of all that are running.
    bytes: u64,
    begun: u64,
}

/// What one scrape holds besides its connection.
#[derive(Debug)]
struct Holding {
    memory: Reservation,
    eviction: Arc<Eviction>,
}

/// Tells a scrape to give way, and why.
#[derive(Debug, Default)]
struct Eviction {
    cause: std::sync::OnceLock<Shortage>,
    signal: Notify,
}

/// A scrape's right to one connection, and to the memory that it has reserved. Both are released on drop.
#[derive(Debug)]
pub(super) struct Slot<'t> {
    transit: &'t Transit,
    rank: Rank,
    eviction: Arc<Eviction>,
}

impl Transit {
    pub(super) fn new(budget: &Budget, descriptor_limit: usize) -> Transit {
        Transit {
            budget: budget.clone(),
            connections_max: (descriptor_limit / DESCRIPTOR_FRACTION).max(1),
            bytes_max: budget.bytes_max() / MEMORY_FRACTION,
            scrapes: Mutex::default(),
        }
    }

    /// Whether each of so many targets can keep a connection open between its scrapes.
    pub(super) fn has_connections_for(&self, targets: usize) -> bool {
        targets <= self.connections_max
    }

    /// Begins a scrape of a target with this record.
    pub(super) fn begin(&self, record: Record) -> Result<Slot<'_>, Shortage> {
        let mut scrapes = self.scrapes.lock();
        scrapes.begun += 1;
        let rank = (record, Instant::now(), scrapes.begun);
        if scrapes.running.len() >= self.connections_max {
            scrapes.evict(rank, Shortage::Connections)?;
        }

        let eviction = Arc::<Eviction>::default();
        let memory = self.budget.charge(Use::Requests, 0);
        scrapes.running.insert(rank, Holding { memory, eviction: Arc::clone(&eviction) });
        Ok(Slot { transit: self, rank, eviction })
    }
}

impl Scrapes {
    /// Ends one scrape that holds what is short, in favour of the scrape `claimant`.
    fn evict(&mut self, claimant: Rank, shortage: Shortage) -> Result<(), Shortage> {
        let holds = |holding: &Holding| shortage == Shortage::Connections || holding.memory.bytes() > 0;
        let mut ahead = self.running.range(..claimant);
        let (&victim, _) = ahead.find(|(_, holding)| holds(holding)).ok_or(shortage)?;
        let (record, started, _) = victim;
        if record == claimant.0 && started.elapsed() < STALL {
            return Err(shortage);
        }

        if let Some(Holding { eviction, .. }) = self.remove(victim) {
            eviction.cause.get_or_init(|| shortage);
            eviction.signal.notify_one();
        }
        Ok(())
    }

    fn remove(&mut self, rank: Rank) -> Option<Holding> {
        self.running.remove(&rank).inspect(|holding| self.bytes -= holding.memory.bytes())
    }
}

impl Slot<'_> {
    /// Grows the scrape's memory to `bytes` in total.
    pub(super) fn grow(&self, bytes: u64) -> Result<(), Shortage> {
        let mut scrapes = self.transit.scrapes.lock();
        let held = scrapes.running.get(&self.rank).ok_or(Shortage::Memory)?.memory.bytes();
        let added = bytes.saturating_sub(held);
        while scrapes.bytes + added > self.transit.bytes_max {
            scrapes.evict(self.rank, Shortage::Memory)?;
        }

        if !scrapes.running.get_mut(&self.rank).is_some_and(|holding| holding.memory.grow(bytes)) {
            return Err(Shortage::Memory);
        }
        scrapes.bytes += added;
        Ok(())
    }

    /// Waits until another scrape takes this one's place.
    pub(super) async fn evicted(&self) -> Shortage {
        loop {
            if let Some(cause) = self.eviction.cause.get() {
                return *cause;
            }
            self.eviction.signal.notified().await;
        }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.transit.scrapes.lock().remove(self.rank);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn evicted(slot: &Slot<'_>) -> Option<Shortage> {
        slot.evicted().now_or_never()
    }

    #[tokio::test(start_paused = true)]
    async fn a_better_record_takes_a_connection_at_once_and_an_equal_one_only_from_a_stalled_scrape() {
        let transit = Transit::new(&Budget::default(), 2 * DESCRIPTOR_FRACTION);
        let [older, newer] = [(); 2].map(|()| transit.begin(Record::Failed).unwrap());
        assert_eq!(transit.begin(Record::Failed).err(), Some(Shortage::Connections));

        let healthy = transit.begin(Record::Answered).unwrap();
        assert_eq!([&older, &newer].map(evicted), [Some(Shortage::Connections), None]);

        tokio::time::advance(STALL).await;
        let failing = transit.begin(Record::Failed).unwrap();
        let untried = transit.begin(Record::Untried).unwrap();
        assert!(evicted(&newer).is_some() && evicted(&failing).is_some());

        tokio::time::advance(STALL).await;
        assert!(transit.begin(Record::Failed).is_err());
        assert_eq!([&healthy, &untried].map(evicted), [None, None]);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_pages_give_their_memory_to_a_healthy_one_and_all_is_released() {
        let budget = Budget::new(100 * MEMORY_FRACTION);
        let transit = Transit::new(&budget, 1_000);
        let [silent, first, second, third] = [(); 4].map(|()| transit.begin(Record::Failed).unwrap());
        for slot in [&first, &second, &third] {
            slot.grow(30).unwrap();
        }
        assert_eq!(third.grow(41), Err(Shortage::Memory));

        let healthy = transit.begin(Record::Answered).unwrap();
        healthy.grow(60).unwrap();
        let memory = Some(Shortage::Memory);
        assert_eq!([&silent, &first, &second, &third].map(evicted), [None, memory, memory, None]);
        assert_eq!((first.grow(1), budget.used()), (Err(Shortage::Memory), 90));

        drop((silent, first, second, third, healthy));
        assert_eq!((budget.used(), transit.scrapes.lock().bytes), (0, 0));
    }
}
