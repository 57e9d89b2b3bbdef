//! Two servers run a schedule through a simulated year, and a plain model says what must be kept and sent.
//!
//! The progress and the kept table are real, in a store whose requests take simulated time, so that a kill can fall
//! between any two. The query counts the rows of a list. The model finds the periods by reading the zone's clocks.
use super::failure::{Failure, Remedy};
use super::job::Job;
use super::pass::{Host, Sending, Warehouse};
use super::watch::Watch;
use arrow::array::timezone::Tz;
use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use chrono::{DateTime, Timelike};
use futures::TryStreamExt;
use futures::future::BoxFuture;
use metlog_engine::{Batches, Error, ErrorKind};
use metlog_kept::{Kept, Period};
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use metlog_reports::range::{Micros, moment};
use metlog_test_libraries::simulation_seeds;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const REPORT: &str = "sales";
const RECEIVERS: [&str; 2] = ["chat", "finance"];
const OFFSET: Micros = 5 * MINUTE;
const REQUEST: Duration = Duration::from_millis(100);
/// After any trouble, the schedule has caught up within this time: a lease, the longest wait, and the work.
const RECOVERY: Micros = 20 * MINUTE;
/// Rows expire at this age, and kept results at that, in usual periods.
const RETENTION_PERIODS: i64 = 4;
const KEEP_PERIODS: i64 = 20;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Trouble {
    OneServerDown,
    BothServersDown,
    RowsUnreadable,
    ChatDown,
}

#[derive(Default)]
struct Events {
    trouble: Option<Trouble>,
    /// When each period was computed, by its start.
    runs: BTreeMap<Micros, Vec<Micros>>,
    /// For each receiver and period, when it accepted a result, and the number in it.
    inboxes: BTreeMap<(String, Period), Vec<(Micros, i64)>>,
    alerts: Vec<(Micros, String)>,
}

struct World {
    began: (Instant, Micros),
    /// Each row's time, and when it arrives, in order.
    rows: Vec<(Micros, Micros)>,
    retention: Micros,
    events: Mutex<Events>,
}

impl World {
    /// Counts the rows of a period that have arrived by `at`.
    fn count(&self, period: Period, at: Micros) -> i64 {
        let [first, end] = [period.start, period.end].map(|time| self.rows.partition_point(|row| row.0 < time));
        self.rows[first..end].iter().filter(|(_, arrival)| *arrival <= at).count() as i64
    }

    async fn sleep_until(&self, time: Micros) {
        sleep(Duration::from_micros((time - self.now()).max(0) as u64)).await;
    }
}

impl Host for World {
    fn now(&self) -> Micros {
        self.began.1 + self.began.0.elapsed().as_micros() as Micros
    }

    fn receivers(&self, job: &Job) -> Vec<String> {
        job.schedule.receivers.clone()
    }

    fn has_receiver(&self, _: &str) -> bool {
        true
    }

    fn rows<'a>(&'a self, _: &'a Job, period: Period) -> BoxFuture<'a, Result<Batches, Failure>> {
        Box::pin(async move {
            sleep(REQUEST).await;
            let now = self.now();
            let mut events = self.events.lock();
            if events.trouble == Some(Trouble::RowsUnreadable) {
                return Err(Error::new(ErrorKind::Storage, "a listener does not respond").into());
            }
            if period.start < now - self.retention {
                return Err(Failure::new(Remedy::Nothing, "rows have expired"));
            }

            events.runs.entry(period.start).or_default().push(now);
            let count: ArrayRef = Arc::new(Int64Array::from(vec![self.count(period, now)]));
            let rows = RecordBatch::try_from_iter([("n", count)]).unwrap();
            Ok(Batches { schema: rows.schema(), batches: vec![rows], partial: None })
        })
    }

    fn send<'a>(&'a self, receiver: &'a str, result: Sending<'a>) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            sleep(REQUEST).await;
            let mut events = self.events.lock();
            if events.trouble == Some(Trouble::ChatDown) && receiver == "chat" {
                return Err(Failure::new(Remedy::Time, "it returned 503"));
            }
            let count = result.rows.batches[0]["n"].as_primitive::<Int64Type>().value(0);
            events.inboxes.entry((receiver.to_owned(), result.period)).or_default().push((self.now(), count));
            Ok(())
        })
    }
}

fn start_server(number: usize, world: &Arc<World>, store: &Arc<dyn ObjectStore>, job: &Job) -> JoinHandle<()> {
    let waits = ThrottleConfig {
        wait_delete_per_call: REQUEST,
        wait_get_per_call: REQUEST,
        wait_list_per_call: REQUEST,
        wait_put_per_call: REQUEST,
        ..ThrottleConfig::default()
    };
    let store: Arc<dyn ObjectStore> = Arc::new(ThrottledStore::new(Arc::clone(store), waits));
    let kept = Kept::new(Arc::clone(&store), "w".into(), None);
    let warehouse = Warehouse { store, prefix: "w".into(), kept, server: number.to_string(), lease: 150 * SECOND };
    let world = Arc::clone(world);
    let job = job.clone();

    tokio::spawn(async move {
        let mut watch = Watch::default();
        loop {
            watch.pass(&warehouse, &*world, &job).await;
            let now = world.now();
            world.events.lock().alerts.extend(watch.alert(false, now).map(|text| (now, text)));
            world.sleep_until(watch.next_pass).await;
        }
    })
}

/// Returns the periods in a range. One begins whenever the zone's clocks, written in `format`, change. An hour also
/// begins when they show a full hour for the second time.
fn periods(zone: &str, format: &str, range: Range<Micros>) -> Vec<Period> {
    let zone: Tz = zone.parse().unwrap();
    let clocks = |at| DateTime::from_timestamp_micros(at).unwrap().with_timezone(&zone);
    let shown = |at| clocks(at).format(format).to_string();
    let begins = |at: &Micros| shown(*at) != shown(at - 1) || (format.contains("%H") && clocks(*at).minute() == 0);
    let starts = Vec::from_iter(range.step_by(15 * MINUTE as usize).filter(begins));
    starts.array_windows::<2>().map(|&[start, end]| Period { start, end }).collect()
}

/// Returns the number of each period in the kept table.
async fn table(kept: &Kept) -> BTreeMap<Period, i64> {
    let Some(view) = kept.open(REPORT).await.unwrap().map(Arc::new) else { return BTreeMap::new() };
    let periods = BTreeMap::from_iter(view.periods().map(|(period, _)| (period.start, period)));
    let rows = Arc::clone(&view).rows(periods.keys().copied().collect(), view.schema());

    let mut table = BTreeMap::new();
    for rows in rows.try_collect::<Vec<_>>().await.unwrap() {
        let starts = rows["period"].as_primitive::<TimestampMicrosecondType>().values();
        for (start, count) in starts.iter().zip(rows["n"].as_primitive::<Int64Type>().values()) {
            assert_eq!(table.insert(periods[start], *count), None, "a period is kept twice");
        }
    }
    table
}

/// What has happened in a simulation.
struct Story {
    world: Arc<World>,
    job: Job,
    periods: Vec<Period>,
    troubles: Vec<(Trouble, Range<Micros>)>,
    /// Each period's latest number in the kept table, which is read before the number expires.
    kept: BTreeMap<Period, i64>,
}

/// Runs a schedule from the day `first` for some days. `length` is that of a usual period.
async fn simulate(seed: u64, every: &str, zone: &str, first: &str, days: i64) -> Story {
    let (format, length) = match every {
        "1h" => ("%F %H", HOUR),
        "1d" => ("%F", DAY),
        "7d" => ("%G %V", 7 * DAY),
        _ => ("%Y %m", 31 * DAY),
    };
    let began = moment(first, 0).unwrap();
    let periods = periods(zone, format, began..began + days * DAY);
    let keep = KEEP_PERIODS * length;
    let text = format!(
        "title = 'Sales'\nsql = 'select :from'\n[schedule]\nevery = '{every}'\nzone = '{zone}'\nkeep = '{}s'\nreceiver = {RECEIVERS:?}",
        keep / SECOND
    );
    let job = Job::read(REPORT, &text, None).unwrap();

    // Each period has a row at either end, and some that arrive after its first run.
    let mut random = StdRng::seed_from_u64(seed);
    let mut rows = Vec::new();
    for Period { start, end } in periods.iter().copied() {
        rows.extend([(start, start), (end - 1, end + OFFSET - 1)]);
        rows.extend((0..3).map(|_| (random.random_range(start..end), end + random.random_range(0..length / 2))));
    }
    rows.sort_unstable();

    let retention = RETENTION_PERIODS * length;
    let began = (Instant::now(), periods[0].start + 2 * OFFSET);
    let world = Arc::new(World { began, rows, retention, events: Mutex::default() });
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let reader = Kept::new(Arc::clone(&store), "w".into(), None);
    let mut servers = [0, 1].map(|number| start_server(number, &world, &store, &job));
    let mut troubles = Vec::new();
    let mut kept: BTreeMap<Period, i64> = BTreeMap::new();

    for period in &periods {
        let due = period.end + OFFSET;
        if due < world.now() {
            continue;
        }
        world.sleep_until(due - MINUTE).await;
        if random.random_bool(0.4) || kept.keys().next_back().is_none_or(|last| due - last.end > 6 * length) {
            reader.expire(world.now()).await.unwrap();
            kept.extend(table(&reader).await);
        }
        if random.random_bool(0.65) {
            continue;
        }

        // Most troubles begin while the servers are at work on the period.
        world.sleep_until(due + random.random_range(-SECOND..6 * SECOND)).await;
        let all = [Trouble::OneServerDown, Trouble::BothServersDown, Trouble::RowsUnreadable, Trouble::ChatDown];
        let trouble = all[random.random_range(0..all.len())];
        let killed = match trouble {
            Trouble::OneServerDown => vec![random.random_range(0..2)],
            Trouble::BothServersDown => vec![0, 1],
            Trouble::RowsUnreadable | Trouble::ChatDown => Vec::new(),
        };
        // A failing server retries every ten minutes, which would make months of failure slow to simulate.
        let longest = if killed.is_empty() { 7 * HOUR } else { 7 * length };
        let lasts = if random.random_bool(0.3) { longest } else { RECOVERY };
        let start = world.now();

        world.events.lock().trouble = Some(trouble);
        killed.iter().for_each(|number: &usize| servers[*number].abort());
        world.sleep_until(start + random.random_range(1..lasts)).await;
        world.events.lock().trouble = None;
        for number in killed {
            assert!((&mut servers[number]).await.unwrap_err().is_cancelled());
            servers[number] = start_server(number, &world, &store, &job);
        }
        troubles.push((trouble, start..world.now()));
    }

    world.sleep_until(world.now().max(periods[periods.len() - 1].end) + 2 * RECOVERY).await;
    for server in servers {
        server.abort();
        assert!(server.await.unwrap_err().is_cancelled());
    }
    kept.extend(table(&reader).await);
    reader.expire(world.now()).await.unwrap();
    assert!(table(&reader).await.keys().all(|period| period.end + keep > world.now()));
    Story { world, job, periods, troubles, kept }
}

impl Story {
    fn troubles_in(&self, time: Range<Micros>) -> impl Iterator<Item = &(Trouble, Range<Micros>)> {
        self.troubles.iter().filter(move |(_, it)| it.start < time.end && time.start < it.end)
    }

    /// Returns the end of the first stretch from `due` on that has only `harmless` troubles, and lasts for [`RECOVERY`].
    fn recovered(&self, due: Micros, harmless: &[Trouble]) -> Micros {
        let chances = [due].into_iter().chain(self.troubles.iter().map(|(_, time)| time.end).filter(|end| *end > due));
        let is_calm = |start: &Micros| self.troubles_in(*start..start + RECOVERY).all(|(it, _)| harmless.contains(it));
        chances.filter(is_calm).min().unwrap() + RECOVERY
    }

    /// Like [`Story::recovered`], or `None` if the period's rows have begun to expire by then.
    fn deadline(&self, period: Period, due: Micros, harmless: &[Trouble]) -> Option<Micros> {
        Some(self.recovered(due, harmless)).filter(|end| *end < period.start + self.world.retention)
    }

    /// Compares the story with the model, and returns how many periods were given up.
    fn check(&self, case: &str) -> usize {
        let Story { world, periods, .. } = self;
        let events = world.events.lock();
        let mut lost = 0;

        // The table begins with the period before the first, which nobody is sent.
        let is_known = |period: &Period| periods.contains(period) || period.start >= periods[periods.len() - 1].end;
        assert!(events.inboxes.keys().all(|(_, period)| is_known(period)), "{case}");
        assert!(self.kept.keys().skip(1).all(is_known), "{case}");

        for (period, next) in periods.iter().copied().zip(periods[1..].iter().map(Some).chain([None])) {
            let case = format!("{case}, {}", self.job.schedule.label(period.start));
            let due = period.end + OFFSET;
            let runs = events.runs.get(&period.start).cloned().unwrap_or_default();
            assert!(runs.iter().all(|at| *at >= due), "{case}: ran early");

            let mut is_lost = false;
            for name in RECEIVERS {
                let inbox = events.inboxes.get(&(name.to_owned(), period)).cloned().unwrap_or_default();
                let harmless =
                    [Trouble::OneServerDown, if name == "chat" { Trouble::OneServerDown } else { Trouble::ChatDown }];
                if let Some(deadline) = self.deadline(period, due, &harmless) {
                    assert!(inbox.first().is_some_and(|(at, _)| *at <= deadline), "{case}: {name} has {inbox:?}");
                }
                for [(at, _), _] in inbox.array_windows::<2>() {
                    let is_kill = |it: &Trouble| matches!(it, Trouble::OneServerDown | Trouble::BothServersDown);
                    let is_excused =
                        self.troubles.iter().any(|(it, time)| is_kill(it) && (*at..at + SECOND).contains(&time.start));
                    assert!(is_excused, "{case}: {name} has it twice");
                }
                assert!(
                    inbox.iter().all(|(_, count)| runs.iter().any(|at| world.count(period, *at) == *count)),
                    "{case}"
                );
                is_lost |= inbox.is_empty();
            }

            // Late rows are taken in by the next period's run. Expiry takes nothing out.
            let harmless = [Trouble::OneServerDown, Trouble::ChatDown];
            let redone =
                next.map(|next| next.end + OFFSET).filter(|at| self.deadline(period, *at, &harmless).is_some());
            let least = redone.or(self.deadline(period, due, &harmless).map(|_| due)).map(|at| world.count(period, at));
            let kept = self.kept.get(&period).copied();
            assert!(kept >= least && kept <= Some(world.count(period, Micros::MAX)), "{case}: {kept:?} is kept");

            if let Some(next) = next.filter(|next| self.troubles_in(due - RECOVERY..next.end + RECOVERY).count() == 0) {
                assert_eq!(runs.len(), 2, "{case}: it runs once, and once more with {next}");
            }
            if is_lost || kept.is_none() {
                lost += 1;
                let expiry = period.start + world.retention;
                let told = expiry..self.recovered(expiry, &[]);
                assert!(
                    events.alerts.iter().any(|(at, text)| told.contains(at) && text.contains("given up")),
                    "{case}"
                );
            }
        }

        // An alert has a cause, and a failure that lasts raises one.
        for (at, text) in events.alerts.iter().filter(|(_, text)| !text.contains("given up")) {
            assert!(self.troubles_in(at - RECOVERY..*at).next().is_some(), "{case}: {text}");
        }
        for (_, time) in
            self.troubles.iter().filter(|(it, _)| matches!(it, Trouble::RowsUnreadable | Trouble::ChatDown))
        {
            let has_failed =
                periods.iter().any(|period| (time.start..time.end - RECOVERY).contains(&(period.end + OFFSET)));
            assert!(
                !has_failed || events.alerts.iter().any(|(at, _)| time.contains(at)),
                "{case}: no alert in {time:?}"
            );
        }
        lost
    }
}

/// Returns a world without rows or troubles, a minute after January's last period is due, and a server in it.
fn calm_world() -> (World, Warehouse) {
    let began = (Instant::now(), moment("2026-02-01", 0).unwrap() + OFFSET + MINUTE);
    let world = World { began, rows: Vec::new(), retention: 365 * DAY, events: Mutex::default() };
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let kept = Kept::new(Arc::clone(&store), "w".into(), None);
    (world, Warehouse { store, prefix: "w".into(), kept, server: "one".to_owned(), lease: MINUTE })
}

fn job(name: &str, schedule: &str) -> Job {
    Job::read(name, &format!("title = 'Sales'\nsql = 'select :from'\n[schedule]\n{schedule}"), None).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_month_waits_until_the_table_that_it_reads_has_every_day() {
    let (world, warehouse) = calm_world();
    let days = job("days", "every = '1d'\nkeep = '400d'");
    let month = Job { awaited: vec!["days".to_owned()], ..job("month", "every = '1mo'\nreceiver = 'finance'") };
    let mut watch = Watch::default();
    Watch::default().pass(&warehouse, &world, &days).await;
    watch.pass(&warehouse, &world, &month).await;

    sleep(Duration::from_hours(28 * 24)).await;
    watch.pass(&warehouse, &world, &month).await;
    assert!(watch.failure_of(&month).unwrap().message.contains("`days` has yet to keep"));
    assert!(world.events.lock().inboxes.is_empty());

    Watch::default().pass(&warehouse, &world, &days).await;
    watch.pass(&warehouse, &world, &month).await;
    let february = month.period(world.now() - DAY);
    assert_eq!(Vec::from_iter(world.events.lock().inboxes.keys().cloned()), [("finance".to_owned(), february)]);
    assert_eq!(watch.alert(false, world.now()), None);
}

#[tokio::test(start_paused = true)]
async fn a_period_that_is_owed_when_the_zone_changes_raises_an_alert() {
    let (world, warehouse) = calm_world();
    let in_zone = |zone| job(REPORT, &format!("every = '1d'\nreceiver = 'chat'\nzone = '{zone}'"));
    let mut watch = Watch::default();
    watch.pass(&warehouse, &world, &in_zone("Asia/Tokyo")).await;
    watch.pass(&warehouse, &world, &in_zone("UTC")).await;
    assert_eq!(watch.alert(false, world.now()), None);

    world.events.lock().trouble = Some(Trouble::ChatDown);
    sleep(Duration::from_hours(24)).await;
    watch.pass(&warehouse, &world, &in_zone("UTC")).await;
    watch.pass(&warehouse, &world, &in_zone("Europe/Berlin")).await;
    let alert = watch.alert(false, world.now()).unwrap();
    assert!(alert.contains("the period from 2026-02-01T00:00") && alert.contains("given up"), "{alert}");
}

#[tokio::test(start_paused = true)]
async fn each_period_is_kept_and_sent_once_unless_its_rows_expire_first() {
    // Santiago skips a midnight, Havana repeats one, and Lord Howe changes its clocks by half an hour.
    let zones = ["America/Santiago", "Europe/Berlin", "America/Havana", "Australia/Lord_Howe", "Asia/Kathmandu"];
    let mut lost = 0;
    for seed in 0..simulation_seeds(1, 20) {
        let zone = |nth: usize| zones[(seed as usize + nth) % zones.len()];
        for (every, zone, first, days) in [
            ("1d", zone(0), "2026-01-01", 367),
            ("7d", zone(1), "2026-01-01", 380),
            ("1mo", zone(2), "2025-12-30", 400),
            ("1h", "Europe/Berlin", "2026-03-28", 2),
            ("1h", "America/New_York", "2026-10-31", 2),
            ("1h", "Australia/Lord_Howe", "2026-04-04", 1),
        ] {
            let story = simulate(seed, every, zone, first, days).await;
            lost += story.check(&format!("seed {seed}, every {every} in {zone}"));
        }
    }
    assert!(lost > 0, "no downtime was long enough for rows to expire");
}
