//! Chooses the worker process for a query.
//!
//! Each worker has separate caches, so a repeated query should go to the worker that ran the query before. If that
//! worker is busy, the query waits, but no longer than the query's slowest run on that worker, and no longer than
//! `WAIT_MAX`. A query is recognised by its *template*, which is its text without the times.
use regex::Regex;
use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How many templates a worker remembers.
const REMEMBERED: usize = 128;
/// The longest wait for a busy worker.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// If no worker is idle, but one has just sent its whole result, a query waits this long for that worker before a new
/// one is started.
const RETURN_WAIT: Duration = Duration::from_millis(20);

/// Matches a date with a time, or a number with enough digits to be a Unix timestamp.
static TIMES: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.]+|[0-9]{10,}(\.[0-9]+)?").expect("the expression is valid")
});

/// A hash of a query's text without the times, so that a query is recognised while its time range moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Template(u64);

impl Template {
    pub(crate) fn from_sql(sql: &str) -> Template {
        let mut hasher = DefaultHasher::new();
        TIMES.split(sql).for_each(|part| part.hash(&mut hasher));
        Template(hasher.finish())
    }
}

#[derive(Debug, Clone, Copy)]
struct TemplateCost {
    template: Template,
    /// The longest time that the template took on this worker, which is usually the time of the first run.
    cost: Duration,
}

/// The templates of a worker's latest queries, newest first.
#[derive(Debug, Default, Clone)]
pub(crate) struct Recent(VecDeque<TemplateCost>);

impl Recent {
    pub(crate) fn contains(&self, template: Template) -> bool {
        self.cost(template).is_some()
    }

    fn cost(&self, template: Template) -> Option<Duration> {
        self.0.iter().find(|known| known.template == template).map(|known| known.cost)
    }

    fn note(&mut self, template: Template, time: Duration) {
        let cost = time.max(self.cost(template).unwrap_or_default());
        self.0.retain(|known| known.template != template);
        self.0.push_front(TemplateCost { template, cost });
        self.0.truncate(REMEMBERED);
    }
}

#[derive(Debug)]
struct BusyWorker {
    recent: Recent,
    /// True once the worker has sent its whole result, and so is about to be idle.
    is_returning: bool,
}

/// The workers that are running a query, keyed by the number of the query's [`Lease`].
#[derive(Debug, Default, Clone)]
pub(crate) struct Busy(watch::Sender<HashMap<u64, BusyWorker>>);

impl Busy {
    /// Registers a worker as busy until the lease is dropped.
    pub(crate) fn lease(&self, recent: &Recent, template: Template) -> Lease {
        static LEASES: AtomicU64 = AtomicU64::new(0);
        let number = LEASES.fetch_add(1, Ordering::Relaxed);
        let worker = BusyWorker { recent: recent.clone(), is_returning: false };
        self.0.send_modify(|busy| drop(busy.insert(number, worker)));
        Lease { busy: self.clone(), number, template, start: Instant::now() }
    }

    /// Waits until `idle` reports that a worker that has run the template is idle, or until no busy worker is worth
    /// waiting for.
    pub(crate) async fn wait(&self, template: Template, idle: impl Fn() -> Idle) {
        let start = Instant::now();
        let mut changes = self.0.subscribe();
        loop {
            changes.mark_unchanged();
            let idle = idle();
            // A client's next query often arrives just before the previous query's worker is idle again. Starting a
            // second worker then would double the memory.
            let wait_for = |worker: &BusyWorker| {
                let for_any = (worker.is_returning && idle == Idle::None).then_some(RETURN_WAIT);
                worker.recent.cost(template).max(for_any)
            };
            let wait = changes.borrow().values().filter_map(wait_for).max();
            let Some(wait) = wait.filter(|_| idle != Idle::Knowing) else { return };
            if !matches!(timeout_at(start + wait.min(WAIT_MAX), changes.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }
}

/// The best kind of idle worker that is available for a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Idle {
    None,
    /// Some worker is idle, but no idle worker has run the query's template.
    Other,
    /// An idle worker has run the query's template before.
    Knowing,
}

/// One query's use of a worker. Drop the lease only after the worker is idle again or has ended, because dropping wakes
/// the waiting queries.
#[derive(Debug)]
pub(crate) struct Lease {
    busy: Busy,
    number: u64,
    template: Template,
    start: Instant,
}

impl Lease {
    /// Tells waiting queries that the worker is about to be idle.
    pub(crate) fn expect_return(&self) {
        self.busy.0.send_modify(|busy| busy.get_mut(&self.number).into_iter().for_each(|it| it.is_returning = true));
    }

    /// Records the query's template and running time in the worker's `recent` list.
    pub(crate) fn note_in(&self, recent: &mut Recent) {
        recent.note(self.template, self.start.elapsed());
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.busy.0.send_modify(|busy| drop(busy.remove(&self.number)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_recognised_with_other_times_until_it_is_displaced() {
        let of = |time: &str, nanos: u64, app: u8| {
            Template::from_sql(&format!("t > '{time}' and n > {nanos} and a = {app}"))
        };
        let mut recent = Recent::default();
        recent.note(of("2026-03-04T10:00:00Z", 1_772_618_400_000, 1), Duration::ZERO);
        let later = of("2026-03-04T10:05:00.25Z", 1_772_618_700_250, 1);
        assert!(recent.contains(later) && !recent.contains(of("2026-03-04T10:00:00Z", 1_772_618_400_000, 2)));
        (0..REMEMBERED).for_each(|n| recent.note(Template::from_sql(&"x".repeat(n)), Duration::ZERO));
        assert!(!recent.contains(later));
    }

    /// The clock is paused, so the measured waits are exact.
    #[tokio::test(start_paused = true)]
    async fn a_query_waits_for_its_worker_no_longer_than_it_took_there() {
        let millis = Duration::from_millis;
        let mut recent = Recent::default();
        for (sql, time) in [("slow", 60_000), ("medium", 300), ("medium", 5)] {
            recent.note(Template::from_sql(sql), millis(time));
        }
        let busy = Busy::default();
        let waited = async |sql: &str, idle: Idle| {
            let start = Instant::now();
            busy.wait(Template::from_sql(sql), || idle).await;
            start.elapsed()
        };
        let lease = busy.lease(&recent, Template::from_sql("other"));
        assert_eq!(waited("slow", Idle::Other).await, WAIT_MAX);
        assert_eq!(waited("medium", Idle::Other).await, millis(300));
        assert_eq!(waited("medium", Idle::Knowing).await, Duration::ZERO);
        assert_eq!(waited("new", Idle::None).await, Duration::ZERO);
        lease.expect_return();
        assert_eq!(waited("new", Idle::None).await, RETURN_WAIT);
        assert_eq!(waited("new", Idle::Other).await, Duration::ZERO);
        let finish = async {
            tokio::time::sleep(millis(40)).await;
            drop(lease);
        };
        assert_eq!(tokio::join!(waited("slow", Idle::Other), finish).0, millis(40));
    }
}
