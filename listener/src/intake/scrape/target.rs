//! One target: when it is scraped, and how each scrape reaches the journal.
use super::fetch::{Error, Fetched, Fetcher};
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
/// A page's samples are in memory as themselves, as those that are remembered, as a record and as rows.
const COPIES: usize = 5;
/// The markers for the previous page's are a record and rows.
const MARKER_COPIES: usize = 3;
/// The mean wait before another attempt, while other requests have the memory.
const BUSY_WAIT: Duration = Duration::from_millis(250);
/// A scrape that starts within this fraction of its interval gets the planned time: regular times take less space.
const PUNCTUAL_FRACTION: i64 = 100;

/// What a target's task is to do.
#[derive(Debug, Clone)]
pub enum Order {
    Scrape(Arc<Plan>),
    /// End its series as of this millisecond.
    End(i64),
}

#[derive(Debug)]
pub struct Plan {
    pub fetcher: Arc<Fetcher>,
    pub url: Url,
    pub target: Target,
}

/// What is wrong with a target.
pub type Findings = Vec<(Level, String)>;

/// The samples of the last scrape, and their share of the budget.
#[derive(Default)]
struct Previous {
    page: Page,
    _memory: Option<Reservation>,
}

pub struct Scraper {
    submit: Submit,
    active: Arc<ActiveSeries>,
    previous: Arc<Previous>,
    /// The part of the memory for all targets' previous pages that this one has.
    quota: Reservation,
    /// The time of the last scrape.
    last: Option<i64>,
}

/// The time in ms.
pub fn now() -> i64 {
    crate::clock::wall() / 1_000
}

impl Plan {
    /// The first planned time after this one. Each target has its own phase, which a restart does not change.
    fn next_after(&self, time: i64) -> i64 {
        let phase = BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.target.labels) >> 32;
        time + self.interval() - (time - phase.cast_signed()).rem_euclid(self.interval())
    }

    fn interval(&self) -> i64 {
        (self.fetcher.job.interval.as_millis() as i64).max(1)
    }
}

impl Scraper {
    pub fn new(submit: Submit, active: Arc<ActiveSeries>, quota: Reservation) -> Scraper {
        Scraper { submit, active, previous: Arc::default(), quota, last: None }
    }

    /// Follows orders until it has ended its series. `report` gets the findings of each scrape.
    pub async fn run(mut self, mut orders: watch::Receiver<Order>, report: impl Fn(Findings)) {
        loop {
            let order = orders.borrow_and_update().clone();
            let plan = match order {
                Order::Scrape(plan) => plan,
                Order::End(time) => return self.end(time).await,
            };
            // A timer may fire just before the wall clock reaches its time. If the clock is set back, scraping goes on.
            let from = self.last.filter(|last| (now()..now() + plan.interval()).contains(last)).unwrap_or_else(now);
            let due = plan.next_after(from);
            tokio::select! {
                changed = orders.changed() => if changed.is_err() {
                    return;
                },
                () = tokio::time::sleep(Duration::from_millis(u64::try_from(due - now()).unwrap_or_default())) => {
                    report(self.scrape(&plan, due).await);
                }
            }
        }
    }

    async fn scrape(&mut self, plan: &Arc<Plan>, due: i64) -> Findings {
        // Other constant fields make other series, and the markers of the former ones need the former fields.
        if let Some(submit) = self.submit.with_new_constants() {
            self.end(due - 1).await;
            self.submit = submit;
        }
        let started = Instant::now();
        let (time, failure) = loop {
            let time = Some(now()).filter(|now| (now - due).abs() > plan.interval() / PUNCTUAL_FRACTION).unwrap_or(due);
            self.last = Some(time);
            let has_time = || started.elapsed() + 2 * BUSY_WAIT < plan.fetcher.job.timeout;
            match self.attempt(plan, time).await {
                Ok(findings) => return findings,
                Err(Error::Intake(Failure::Unavailable(Unavailable::Busy(_)))) if has_time() => {
                    tokio::time::sleep(BUSY_WAIT.mul_f64(2.0 * rand::random::<f64>())).await;
                }
                Err(failure) => break (time, failure),
            }
        };
        let report = Report { is_up: false, seconds: started.elapsed().as_secs_f64() };
        let stored = match self.submit.begin(0) {
            Ok(room) => self.store_page(plan, Page::default(), report, time, room).await,
            Err(unavailable) => Err(unavailable.into()),
        };
        // Otherwise `up` shows the loss.
        if stored.is_err() {
            self.submit.refuse(NOT_JOURNALED, None, b"");
        }
        vec![(Level::Failure, failure.to_string())]
    }

    async fn attempt(&mut self, plan: &Arc<Plan>, time: i64) -> Result<Findings, Error> {
        let started = Instant::now();
        let Fetched { text, syntax, mut room } = plan.fetcher.fetch(&plan.url, &self.submit).await?;
        let own = Arc::clone(plan);
        let read = move || {
            let reserve = |bytes| room.grow(text.capacity() + bytes).map_err(Error::from);
            // It stays `None` if the page is empty.
            let keeps_any = Cell::new(None);
            let keeps = |name: &str| {
                let is_kept = own.fetcher.names.keeps(name);
                keeps_any.set(keeps_any.get().max(Some(is_kept)));
                is_kept
            };
            let page = Page::read(&text, syntax, &own.target, keeps, reserve)?;
            Ok::<_, Error>((page, room, keeps_any.get() == Some(false)))
        };
        let read = tokio::task::spawn_blocking(read).await;
        let (page, room, leaves_nothing) = read.map_err(|_| Failure::from(Unavailable::Stopping))??;
        let report = Report { is_up: true, seconds: started.elapsed().as_secs_f64() };
        let mut findings = self.store_page(plan, page, report, time, room).await?;
        if leaves_nothing {
            findings.push((Level::Warning, "`keep` and `drop` leave none of the page's metrics".to_owned()));
        }
        Ok(findings)
    }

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

    /// Journals what `prepare` makes of a page of this size, and remembers the samples that it returns.
    async fn store(
        &mut self,
        bytes: usize,
        mut room: Room,
        prepare: impl FnOnce(&Page, &mut Admission<'_>) -> (Prepared, Page) + Send + 'static,
    ) -> Result<Findings, Failure> {
        if !self.quota.grow(bytes as u64) {
            return Err(Failure::OverBudget);
        }
        // Most series stay, and then take no markers.
        room.grow((COPIES * bytes).max(MARKER_COPIES * self.previous.page.bytes()))?;
        let previous = Arc::clone(&self.previous);
        let active = Arc::clone(&self.active);
        let (sender, outcome) = tokio::sync::oneshot::channel();
        let journal = move |submit: &Submit, _: &mut Room| {
            let privacy = submit.ingest.privacy_rules();
            let mut admission = active.begin(&privacy);
            let (mut prepared, page) = prepare(&previous.page, &mut admission);
            journal_metadata(submit, &prepared, admission, None)?;
            let record = std::mem::take(&mut prepared.samples);
            let _ = sender.send((prepared, page));
            submit.journal(
                CODE,
                Some(record.as_slice()).filter(|it| !it.is_empty()).into_iter(),
                None,
                Trust::Authorised,
            )
        };
        self.submit.sync_with(room, journal).await?;
        let (prepared, page) = outcome.await.map_err(|_| Unavailable::Stopping)?;
        let memory = self.submit.ingest.budget().charge(Use::Requests, page.bytes() as u64);
        self.quota.shrink(page.bytes() as u64);
        self.previous = Arc::new(Previous { page, _memory: Some(memory) });
        let mut findings = Findings::new();
        for ((reason, count), (_, name)) in prepared.counts.rejected.iter().zip(&prepared.examples) {
            self.submit.ingest.reject(reason, *count, None, name.as_bytes());
            let advice = explain(reason, self.active.series_max);
            findings.push((Level::Warning, format!("samples are rejected as {reason}, first in `{name}`: {advice}")));
        }
        Ok(findings)
    }

    async fn end(&mut self, time: i64) {
        let Some(time) = self.last.map(|last| time.max(last + 1)) else { return };
        let prepare = move |previous: &Page, admission: &mut Admission<'_>| {
            (scrape::prepare_end(time, previous, admission), Page::default())
        };
        loop {
            let stored = match self.submit.begin(0) {
                Ok(room) => self.store(0, room, prepare).await,
                Err(unavailable) => Err(unavailable.into()),
            };
            let Some(wait) = stored.err().and_then(|failure| failure.retry_after()) else { return };
            tokio::time::sleep(wait).await;
        }
    }
}
