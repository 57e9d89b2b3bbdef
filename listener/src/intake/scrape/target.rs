//! The task for one scrape target: schedules the scrapes, and journals their samples. A series that has disappeared
//! from the page gets a staleness marker.
//!
//! `Page` holds the parsed samples of a scrape. The task keeps the previous page to see which series have disappeared.
//! Each scrape also stores a `Report` about itself: whether the target was up, and how long the scrape took. Times are
//! in ms since 1970.
//!
//! Memory is counted in three ways, once a page has [arrived](super::transit):
//! - A `Room` covers one scrape until its samples are on disk.
//! - `Previous` charges the kept page to the process's budget between scrapes.
//! - `Scraper::quota` counts the same page against a smaller limit, which the kept pages of all targets share.
use super::fetch::{Error, Fetched, Fetcher};
use super::transit::{Record, Transit};
use crate::intake::failure::{Failure, Unavailable};
use crate::intake::remote_write::{ActiveSeries, Admission, explain, journal_metadata};
use crate::intake::submit::{Room, Submit};
use crate::pipeline::Trust;
use crate::problems::Level;
use metlog_formats::prometheus::scrape::{self, Page, Report, Target};
use metlog_formats::prometheus::{CODE, Prepared};
use metlog_runtime::budget::{Reservation, Use};
use reqwest::Url;
use std::cell::Cell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The rejection reason for a scrape that the journal did not take.
const NOT_JOURNALED: &str = "scrape_not_stored";
/// The number of copies of a page's samples to reserve memory for. They exist as the parsed page, the page that is
/// remembered, a journal record and rows, and one more copy is a margin.
const COPIES: usize = 5;
/// The number of copies to reserve for the staleness markers of the previous page: a record, rows and a margin.
const MARKER_COPIES: usize = 3;
/// The mean wait before another attempt, if others are using the memory or the connections.
const BUSY_WAIT: Duration = Duration::from_millis(250);
/// A scrape that is late by less than this fraction of its interval is stamped with its planned time, since regular
/// times compress better.
const PUNCTUAL_FRACTION: i64 = 100;

/// An instruction for a target's task.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Order {
    /// Scrape the target periodically.
    Scrape(Arc<Plan>),
    /// End the target's series at this time, in ms since 1970, and stop.
    End(i64),
}

/// What to scrape, and with which settings.
#[derive(Debug, PartialEq)]
pub(super) struct Plan {
    /// The job's settings and HTTP clients.
    pub fetcher: Arc<Fetcher>,
    pub url: Url,
    /// The labels that identify the target.
    pub target: Target,
}

/// The current problems of a target.
pub(super) type Findings = Vec<(Level, String)>;

/// The samples of the last scrape, and their memory reservation.
#[derive(Default)]
struct Previous {
    page: Page,
    _memory: Option<Reservation>,
}

/// A page that has been fetched and parsed.
struct ParsedPage {
    page: Page,
    /// The memory that is reserved for the page.
    room: Room,
    /// True if the page had metrics, and the job's `keep` and `drop` removed them all.
    is_filtered_out: bool,
}

/// The state that one target's task keeps between scrapes.
pub(super) struct Scraper {
    /// The way into the journal.
    submit: Submit,
    /// The listener's active series, whose number is limited.
    active: Arc<ActiveSeries>,
    transit: Arc<Transit>,
    record: Record,
    previous: Arc<Previous>,
    /// This target's share of the memory for the previous pages of all targets.
    quota: Reservation,
    /// The time of the last scrape, in ms since 1970.
    last: Option<i64>,
}

/// The current time in ms since 1970.
pub(super) fn now() -> i64 {
    crate::clock::wall() / 1_000
}

impl Plan {
    /// The first planned scrape time after `time`. Each target has its own phase, which a restart does not change.
    fn next_after(&self, time: i64) -> i64 {
        // Scrapes are planned at `phase` plus any multiple of the interval. The phase is a 32-bit hash of the labels.
        let phase = BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.target.labels) >> 32;
        let since_last_planned = (time - phase.cast_signed()).rem_euclid(self.interval());
        time + self.interval() - since_last_planned
    }

    /// The planned time of the next scrape, given the time of the last scrape.
    fn next_due(&self, last: Option<i64>) -> i64 {
        let current = now();
        match last {
            // A time that passed during the last scrape is due at once, so a hanging target is tried in each interval.
            // A timer may also fire just before the wall clock reaches its time, which must not be planned twice.
            Some(last) if last < current + self.interval() => self.next_after(last.max(current - self.interval())),
            // This is the first scrape, or the clock was set back by an interval or more.
            _ => self.next_after(current),
        }
    }

    /// Parses a fetched page, and leaves out the metrics that the job does not keep.
    fn parse(&self, Fetched { text, syntax, mut room }: Fetched) -> Result<ParsedPage, Error> {
        let reserve = |bytes| room.grow(text.capacity() + bytes).map_err(Error::from);
        let has_metrics = Cell::new(false);
        let keeps_any = Cell::new(false);
        let keeps = |name: &str| {
            let is_kept = self.fetcher.names.keeps(name);
            has_metrics.set(true);
            if is_kept {
                keeps_any.set(true);
            }
            is_kept
        };
        let page = Page::read(&text, syntax, &self.target, keeps, reserve)?;
        Ok(ParsedPage { page, room, is_filtered_out: has_metrics.get() && !keeps_any.get() })
    }

    /// The time between scrapes, in ms.
    fn interval(&self) -> i64 {
        (self.fetcher.job.interval.as_millis() as i64).max(1)
    }
}

impl Scraper {
    pub(super) fn new(submit: Submit, active: Arc<ActiveSeries>, transit: Arc<Transit>, quota: Reservation) -> Scraper {
        Scraper { submit, active, transit, record: Record::Untried, previous: Arc::default(), quota, last: None }
    }

    /// Scrapes the target until an order ends its series. `report` gets the problems found by each scrape.
    pub(super) async fn run(mut self, mut orders: watch::Receiver<Order>, report: impl Fn(Findings)) {
        loop {
            let order = orders.borrow_and_update().clone();
            let plan = match order {
                Order::Scrape(plan) => plan,
                Order::End(time) => {
                    report(Findings::new());
                    return self.end(time).await;
                }
            };
            let due = plan.next_due(self.last);
            tokio::select! {
                biased;
                changed = orders.changed() => if changed.is_err() {
                    return;
                },
                () = tokio::time::sleep(Duration::from_millis(u64::try_from(due - now()).unwrap_or_default())) => {
                    report(self.scrape(&plan, due).await);
                }
            }
        }
    }

    /// Runs the scrape that is planned for the time `due`. A failed scrape is stored as the sample `up = 0`.
    async fn scrape(&mut self, plan: &Arc<Plan>, due: i64) -> Findings {
        // Changed constant fields (labels from the configuration) start new series. End the old series first, while
        // `self.submit` still has the old fields.
        if let Some(submit) = self.submit.with_new_constants() {
            self.end(due - 1).await;
            self.submit = submit;
        }
        let started = Instant::now();
        let (time, outcome) = self.attempt_with_retries(plan, due, started).await;
        tracing::info!(host = plan.url.host_str(), port = plan.url.port(), path = plan.url.path(), is_up = outcome.is_ok(), took = ?started.elapsed(), "scraped");
        let failure = match outcome {
            Ok(findings) => return findings,
            Err(failure) => failure,
        };
        let report = Report { is_up: false, seconds: started.elapsed().as_secs_f64() };
        let stored = match self.submit.begin(0) {
            Ok(room) => self.store_page(plan, Page::default(), report, time, room).await,
            Err(unavailable) => Err(unavailable.into()),
        };
        // Count a rejection only if the sample `up = 0` could not be stored, since that sample would show the failure.
        // A scrape that a stop cuts short is like one that was not due yet.
        if stored.is_err_and(|failure| !matches!(failure, Failure::Unavailable(Unavailable::Stopping))) {
            self.submit.refuse(NOT_JOURNALED, None, b"");
        }
        vec![(Level::Failure, failure.to_string())]
    }

    /// Repeats [`Scraper::attempt`] while others use what it needs, within the job's timeout. Returns the
    /// timestamp and the outcome of the last attempt.
    async fn attempt_with_retries(
        &mut self,
        plan: &Arc<Plan>,
        due: i64,
        started: Instant,
    ) -> (i64, Result<Findings, Error>) {
        loop {
            let actual = now();
            let is_punctual = (actual - due).abs() <= plan.interval() / PUNCTUAL_FRACTION;
            let time = if is_punctual { due } else { actual };
            self.last = Some(time);
            let outcome = self.attempt(plan, time).await;
            let is_busy = outcome.as_ref().is_err_and(Error::is_busy);
            let has_time = started.elapsed() + 2 * BUSY_WAIT < plan.fetcher.job.timeout;
            if !is_busy || !has_time {
                return (time, outcome);
            }
            // Wait for a random time of up to twice `BUSY_WAIT`, so that the targets do not all retry at once.
            tokio::time::sleep(BUSY_WAIT.mul_f64(2.0 * rand::random::<f64>())).await;
        }
    }

    /// Fetches and parses the page once, and journals its samples with the timestamp `time`.
    async fn attempt(&mut self, plan: &Arc<Plan>, time: i64) -> Result<Findings, Error> {
        let started = Instant::now();
        let fetched = plan.fetcher.fetch(&plan.url, self.transit.begin(self.record)?, &self.submit).await;
        match &fetched {
            Ok(_) => self.record = Record::Answered,
            // That is not the target's fault.
            Err(error) if error.is_busy() => (),
            Err(_) => self.record = Record::Failed,
        }

        let fetched = fetched?;
        let shared_plan = Arc::clone(plan);
        let parsed = tokio::task::spawn_blocking(move || shared_plan.parse(fetched)).await;
        let ParsedPage { page, room, is_filtered_out } = parsed.map_err(|_| Failure::from(Unavailable::Stopping))??;
        let report = Report { is_up: true, seconds: started.elapsed().as_secs_f64() };
        let mut findings = self.store_page(plan, page, report, time, room).await?;
        if is_filtered_out {
            findings.push((Level::Warning, "`keep` and `drop` leave none of the page's metrics".to_owned()));
        }
        Ok(findings)
    }

    /// Journals a page's samples, the scrape's own samples (`report`), and staleness markers for the series that have
    /// disappeared.
    async fn store_page(
        &mut self,
        plan: &Arc<Plan>,
        page: Page,
        report: Report,
        time: i64,
        room: Room,
    ) -> Result<Findings, Failure> {
        let plan = Arc::clone(plan);
        let bytes = page.bytes();
        let prepare = move |previous: &Page, admission: &mut Admission<'_>| {
            scrape::prepare(&plan.target, page, report, time, previous, admission)
        };
        self.store(bytes, room, prepare).await
    }

    /// Journals the record that `prepare` builds from a new page of size `bytes`. `prepare` gets the previous page, and
    /// an `Admission` that applies the limit on active series. It returns the samples with the counts of rejections
    /// (`Prepared`), and the page to keep for the next scrape.
    async fn store(
        &mut self,
        bytes: usize,
        mut room: Room,
        prepare: impl FnOnce(&Page, &mut Admission<'_>) -> (Prepared, Page) + Send + 'static,
    ) -> Result<Findings, Failure> {
        // `grow` and `shrink` take the new total. The quota covers the larger of the old and the new page until the new
        // page has replaced the old one.
        if !self.quota.grow(bytes as u64) {
            return Err(Failure::OverBudget);
        }
        // Reserve the larger of the two sizes, not their sum: most series continue, and so need no staleness marker.
        room.grow((COPIES * bytes).max(MARKER_COPIES * self.previous.page.bytes()))?;
        let previous = Arc::clone(&self.previous);
        let active = Arc::clone(&self.active);
        // `append` runs on another thread, and can only return the journal's outcome. The channel brings back the
        // counts of rejected samples, and the page to remember.
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let append = move |submit: &Submit, _: &mut Room| {
            let mut admission = active.begin().except(submit.dropped_series());
            let (mut prepared, page) = prepare(&previous.page, &mut admission);
            journal_metadata(submit, &prepared, admission, None)?;
            let record = std::mem::take(&mut prepared.samples);
            let _ = sender.send((prepared, page));
            let records = if record.is_empty() { None } else { Some(record.as_slice()) };
            submit.append_items(CODE, records.into_iter(), None, Trust::Authorised)
        };
        self.submit.run_until_synced(room, append).await?;
        let (prepared, page) = receiver.await.map_err(|_| Unavailable::Stopping)?;
        let memory = self.submit.ingest.budget().charge(Use::Requests, page.bytes() as u64);
        self.quota.shrink(page.bytes() as u64);
        self.previous = Arc::new(Previous { page, _memory: Some(memory) });
        Ok(self.report_rejections(&prepared))
    }

    /// Counts the samples that were rejected, and returns a warning for each reason.
    fn report_rejections(&self, prepared: &Prepared) -> Findings {
        let mut findings = Findings::new();
        // `examples` has, for each reason, the name of the first metric that was rejected for it.
        for ((reason, count), (_, name)) in prepared.counts.rejected.iter().zip(&prepared.examples) {
            self.submit.ingest.reject(reason, *count, None, name.as_bytes());
            let advice = explain(reason, self.active.series_max);
            findings.push((Level::Warning, format!("samples are rejected as {reason}, first in `{name}`: {advice}")));
        }
        findings
    }

    /// Journals a staleness marker for each series of the last scrape, and retries while the failure is temporary.
    async fn end(&mut self, time: i64) {
        let Some(last) = self.last else { return };
        // A marker must be later than the last sample of its series.
        let time = time.max(last + 1);
        let prepare = move |previous: &Page, admission: &mut Admission<'_>| {
            (scrape::prepare_end(time, previous, admission), Page::default())
        };
        loop {
            // There is no new page, so the sizes are 0. `store` reserves the memory for the markers.
            let stored = match self.submit.begin(0) {
                Ok(room) => self.store(0, room, prepare).await,
                Err(unavailable) => Err(unavailable.into()),
            };
            let Err(failure) = stored else { return };
            let Some(wait) = failure.retry_after() else { return };
            tokio::time::sleep(wait).await;
        }
    }
}
