//! Prometheus scraping: runs a task for each target, and collects the targets' problems. When a series disappears from
//! a target's page, the task stores a staleness marker.
//!
//! A target is identified by its labels, so a target keeps its series when its address or settings change.
//!
//! A *job* is a group of targets with the same settings. A target's task is steered through a channel that holds its
//! latest `Order`: scrape with these settings, or end the series and stop. After each scrape, the task reports its
//! `Findings`, a list of failures and warnings.
mod fetch;
mod lookups;
mod names;
mod target;
mod tls;
mod transit;

pub use fetch::check_files;
pub use names::as_regex;

use super::remote_write::ActiveSeries;
use super::submit::Submit;
use crate::config::ScrapeJob;
use crate::problems::{Level, Problems};
use fetch::Fetcher;
use metlog_runtime::budget::{Budget, Use};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use target::{Findings, Order, Plan, Scraper};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use transit::Transit;

/// The previous page of each target is kept to compute staleness markers. These pages take at most this fraction of the
/// memory budget.
const MEMORY_FRACTION: u64 = 4;

type Labels = BTreeMap<String, String>;

/// All targets of a listener.
#[derive(Debug)]
pub(crate) struct Scrapers {
    /// The active series, whose limit is shared with remote write.
    active: Arc<ActiveSeries>,
    submit: Submit,
    /// The memory for the previous pages of all targets.
    quota: Budget,
    runtime: Handle,
    transit: Arc<Transit>,
    problems: Arc<Problems>,
    /// The channel to the task of each target, by the target's labels.
    running: Mutex<BTreeMap<Labels, watch::Sender<Order>>>,
    /// The number of tasks so far. Each reports its problems under its own number.
    started: AtomicU64,
    /// The fetchers in use, which outlast a change of targets.
    fetchers: Mutex<Vec<Arc<Fetcher>>>,
    /// `None` once the listener stops.
    tasks: Mutex<Option<JoinSet<()>>>,
}

impl Scrapers {
    pub(crate) fn new(
        submit: Submit,
        active: Arc<ActiveSeries>,
        problems: Arc<Problems>,
        runtime: &Handle,
    ) -> Scrapers {
        Scrapers {
            active,
            quota: Budget::new(submit.ingest.budget().bytes_max() / MEMORY_FRACTION),
            transit: Arc::new(Transit::new(submit.ingest.budget(), metlog_net::descriptor_limit())),
            submit,
            runtime: runtime.clone(),
            problems,
            running: Mutex::default(),
            started: AtomicU64::new(0),
            fetchers: Mutex::default(),
            tasks: Mutex::new(Some(JoinSet::new())),
        }
    }

    /// Makes the running targets match `jobs`. A known target gets its new settings, a new target gets a task, and a
    /// target that is no longer listed is ordered to end its series.
    fn set_jobs(&self, jobs: Vec<ScrapeJob>) {
        let mut tasks = self.tasks.lock();
        let Some(tasks) = tasks.as_mut() else { return };
        // Free the tasks of targets that were removed earlier, and have ended.
        while let Some(ended) = tasks.try_join_next() {
            drop(ended);
        }

        let keeps_connections = self.transit.has_connections_for(jobs.iter().map(|job| job.targets.len()).sum());
        let mut running = self.running.lock();
        let mut previous = std::mem::take(&mut *running);
        self.fetchers.lock().retain(|fetcher| Arc::strong_count(fetcher) > 1);
        for mut job in jobs {
            let targets = std::mem::take(&mut job.targets);
            for (url, target) in targets {
                let fetcher = self.fetcher(&job, url.scheme() == "https", keeps_connections);
                let plan = Plan { fetcher, url, target: target.clone() };
                let order = Order::Scrape(Arc::new(plan));
                // A target that is configured twice is in `running` already.
                let known = previous.remove(&target.labels).or_else(|| running.remove(&target.labels));
                let known = match known {
                    Some(known) => known,
                    None => self.start(&target.labels, order.clone(), tasks),
                };
                // An order interrupts the wait for the next scrape, which could then be missed.
                let is_unchanged = *known.borrow() == order;
                if !is_unchanged {
                    known.send_replace(order);
                }
                running.insert(target.labels, known);
            }
        }

        for removed in previous.into_values() {
            removed.send_replace(Order::End(target::now()));
        }
    }

    fn fetcher(&self, job: &ScrapeJob, has_tls: bool, keeps_connections: bool) -> Arc<Fetcher> {
        let mut fetchers = self.fetchers.lock();
        let fits = |known: &&Arc<Fetcher>| {
            known.job == *job && known.has_tls == has_tls && known.keeps_connections == keeps_connections
        };
        if let Some(known) = fetchers.iter().find(fits) {
            return Arc::clone(known);
        }
        let new = Arc::new(Fetcher::new(job.clone(), has_tls, keeps_connections));
        fetchers.push(Arc::clone(&new));
        new
    }

    /// Spawns the task of a new target, whose share of `quota` starts at 0 bytes.
    fn start(&self, labels: &Labels, order: Order, tasks: &mut JoinSet<()>) -> watch::Sender<Order> {
        let [job, instance] = ["job", "instance"].map(|name| labels.get(name).map_or("", String::as_str));
        let prefix = format!("listener.scrape: {job} at {instance}");
        let number = self.started.fetch_add(1, Ordering::Relaxed);
        let problems = Arc::clone(&self.problems);
        let report = move |findings: Findings| {
            for level in [Level::Failure, Level::Warning] {
                let found = findings.iter().filter(|(found_level, _)| *found_level == level);
                problems.set_of_item((level, "scrape"), number, found.map(|(_, text)| format!("{prefix}: {text}")));
            }
        };

        let (orders, received) = watch::channel(order);
        let quota = self.quota.charge(Use::Requests, 0);
        let scraper = Scraper::new(self.submit.clone(), Arc::clone(&self.active), Arc::clone(&self.transit), quota);
        tasks.spawn_on(scraper.run(received, report), &self.runtime);
        orders
    }

    /// Abandons the scrapes in progress. No staleness markers are written, since the series continue after a restart.
    pub(crate) fn stop(&self) {
        // Dropping a `JoinSet` aborts its tasks.
        self.tasks.lock().take();
    }
}

impl crate::Listener {
    /// Replaces the scrape jobs. Targets with unchanged labels keep their series; the series of removed targets get
    /// staleness markers.
    pub fn set_scrape_jobs(&self, jobs: Vec<ScrapeJob>) {
        self.inner.scrapers.set_jobs(jobs);
    }

    /// Replaces the problems of the files from which the targets come. They are logged, and shown in the status.
    pub fn set_target_file_problems(&self, problems: Vec<String>) {
        self.inner.problems.set((Level::Warning, "target files"), problems);
    }
}
