//! Tests kept tables against a plain model, on a store in which each request takes a millisecond of simulated time.
use super::*;
use arrow::array::{ArrayRef, AsArray, BooleanArray, Float64Array, Int32Array, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::Int64Type;
use arrow::error::ArrowError;
use futures::TryStreamExt;
use metlog_model::table::Table;
use metlog_model::time::{DAY as A_DAY, HOUR};
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout};

const REPORT: &str = "by-user";
const USERS: [&str; 6] = ["ann", "bob", "cy", "dee", "eve", "fay"];
const REQUEST: Duration = Duration::from_millis(1);
/// Later than every period.
const NOW: i64 = 1_000 * A_DAY;

/// Each user's number, by the period's day.
type Rows = BTreeMap<i64, BTreeMap<String, i64>>;

fn warehouse() -> Kept {
    let config = ThrottleConfig {
        wait_delete_per_call: REQUEST,
        wait_get_per_call: REQUEST,
        wait_list_per_call: REQUEST,
        wait_list_with_delimiter_per_call: REQUEST,
        wait_put_per_call: REQUEST,
        ..ThrottleConfig::default()
    };
    Kept::new(Arc::new(ThrottledStore::new(InMemory::new(), config)), Path::from("w"), None)
}

fn terms() -> Terms {
    Terms { keep: 400 * A_DAY, zone: "UTC".to_owned(), readers: Readers::Granted(BTreeSet::new()) }
}

fn day(number: i64) -> Period {
    Period { start: number * A_DAY, end: (number + 1) * A_DAY }
}

fn result(total: i64) -> RecordBatch {
    let users: ArrayRef = Arc::new(StringArray::from(USERS.to_vec()));
    RecordBatch::try_from_iter([("user", users), ("total", Arc::new(Int64Array::from(vec![total; USERS.len()])))])
        .unwrap()
}

async fn put(kept: &Kept, period: Period, rows: RecordBatch) -> Result<()> {
    let mut writer = kept.writer(REPORT, terms()).await?;
    writer.put(period, &rows.schema(), &[rows]).await?;
    writer.finish().await
}

async fn batches(kept: &Kept) -> Result<Vec<RecordBatch>> {
    let view = Arc::new(kept.open(REPORT).await?.unwrap());
    Arc::clone(&view).rows(view.periods().map(|(period, _)| period.start).collect(), view.schema()).try_collect().await
}

async fn read(kept: &Kept) -> Rows {
    let mut all = Rows::new();
    for rows in batches(kept).await.unwrap() {
        for (row, start) in object::starts(&rows).unwrap().iter().enumerate() {
            let user = rows["user"].as_string::<i32>().value(row).to_owned();
            let total = rows["total"].as_primitive::<Int64Type>().value(row);
            assert_eq!(all.entry(start / A_DAY).or_default().insert(user, total), None, "a row is there twice");
        }
    }
    all
}

/// True if any object has a row of the user, whether or not a query would read it.
async fn is_stored(kept: &Kept, user: &str) -> bool {
    let mut is_stored = false;
    for meta in kept.storage.list(SCHEMA).await.unwrap() {
        let bytes = kept.storage.get(&meta.location).await.unwrap().unwrap();
        let batches = object::decode("", bytes, &|_| true).map(|(_, batches)| batches).unwrap_or_default();
        is_stored |= batches.iter().any(|rows| User(user).matches(rows).unwrap().true_count() > 0);
    }
    is_stored
}

struct User<'u>(&'u str);

impl Selector for User<'_> {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        Ok(rows["user"].as_string::<i32>().iter().map(|user| Some(user == Some(self.0))).collect())
    }

    fn deciding_columns(&self, _: &RecordBatch) -> BTreeSet<String> {
        ["user".to_owned()].into()
    }
}

/// Starts a step after some requests' time, and kills it after some more.
async fn interrupted<T>(delay: u32, life: u32, step: impl Future<Output = Result<T>>) -> bool {
    tokio::time::sleep(REQUEST * delay).await;
    match timeout(REQUEST * life, step).await {
        Ok(Ok(_)) => true,
        Err(_) | Ok(Err(Error::Erased)) => false,
        Ok(Err(error)) => panic!("{error}"),
    }
}

#[tokio::test(start_paused = true)]
async fn random_writers_erasures_and_kills_match_a_model() {
    for seed in 0..6 {
        let mut chance = StdRng::seed_from_u64(seed);
        let kept = warehouse();
        let mut totals = BTreeMap::from([(0, 0)]);
        let mut left = USERS.to_vec();
        put(&kept, day(0), result(0)).await.unwrap();

        for total in 1..12 {
            let days = [chance.random_range(1..5), chance.random_range(1..5)];
            let user = (left.len() > 1 && chance.random_bool(0.4)).then(|| left.remove(0));
            let [a, b, c] = [(); 3].map(|()| (chance.random_range(0..12), chance.random_range(1..40)));
            let (is_first_done, is_second_done, is_erased) = tokio::join!(
                interrupted(a.0, a.1, put(&kept, day(days[0]), result(total))),
                interrupted(b.0, b.1, put(&kept, day(days[1]), result(total))),
                async {
                    let Some(user) = user else { return true };
                    interrupted(c.0, c.1, kept.erase(REPORT, &User(user), NOW)).await
                }
            );

            // A period has its old result or its new one. Whoever was killed does the same again.
            for (number, users) in read(&kept).await {
                let found = BTreeSet::from_iter(users.values().copied());
                let is_new = days.contains(&number) && found == [total].into();
                assert!(is_new || found == [totals[&number]].into(), "seed {seed}");
                assert!(!is_erased || user.is_none_or(|user| !users.contains_key(user)), "seed {seed}");
            }
            if let Some(user) = user.filter(|_| !is_erased) {
                kept.erase(REPORT, &User(user), NOW).await.unwrap();
            }
            for (number, is_done) in days.into_iter().zip([is_first_done, is_second_done]) {
                if !is_done {
                    put(&kept, day(number), result(total)).await.unwrap();
                }
                totals.insert(number, total);
            }

            let users = |total: i64| left.iter().map(|user| ((*user).to_owned(), total)).collect();
            let expected: Rows = totals.iter().map(|(number, total)| (*number, users(*total))).collect();
            assert_eq!(read(&kept).await, expected, "seed {seed}");
            if let Some(user) = user {
                assert!(!is_stored(&kept, user).await, "seed {seed}");
            }
        }
        assert_eq!(kept.inspect(REPORT).await.unwrap().problems, [], "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_year_takes_three_requests_and_expires_by_its_keep() {
    let kept = warehouse();
    let mut writer = kept.writer(REPORT, terms()).await.unwrap();
    for number in 0..365 {
        writer.put(day(number), &result(0).schema(), &[result(number)]).await.unwrap();
    }
    let before_settling = read(&kept).await;
    writer.finish().await.unwrap();

    let began = Instant::now();
    assert_eq!(read(&kept).await, before_settling);
    assert_eq!((began.elapsed(), before_settling.len()), (3 * REQUEST, 365));

    assert_eq!(kept.expire(401 * A_DAY - 1).await.unwrap(), 0);
    assert_eq!(kept.expire(410 * A_DAY).await.unwrap(), 10);
    kept.declare(REPORT, &Terms { keep: 50 * A_DAY, ..terms() }).await.unwrap();
    assert_eq!(kept.count_expired(410 * A_DAY).await.unwrap(), 350);
    assert_eq!(kept.expire(410 * A_DAY).await.unwrap(), 350);
    assert_eq!(Vec::from_iter(read(&kept).await.into_keys()), [360, 361, 362, 363, 364]);
    kept.expire(NOW).await.unwrap();
    assert!(!is_stored(&kept, "ann").await);
}

#[tokio::test(start_paused = true)]
async fn a_column_may_be_added_or_widened_but_not_change_its_type() {
    let kept = warehouse();
    let with = |name: &str, values: ArrayRef| RecordBatch::try_from_iter([(name, values)]).unwrap();
    put(&kept, day(0), with("count(*)", Arc::new(Int32Array::from(vec![1])))).await.unwrap();
    put(&kept, day(1), with("Count", Arc::new(Int64Array::from(vec![2])))).await.unwrap();
    put(&kept, day(2), with("share", Arc::new(Float64Array::from(vec![0.5])))).await.unwrap();

    let all = batches(&kept).await.unwrap();
    let rows = arrow::compute::concat_batches(&all[0].schema(), &all).unwrap();
    assert_eq!(
        Vec::from_iter(rows.schema().fields().iter().map(|it| it.name().clone())),
        ["period", "count", "share", "dt"]
    );
    assert_eq!((rows["count"].null_count(), rows["share"].null_count()), (1, 2));

    for (period, rows, expected) in [
        (day(3), with("count", Arc::new(Float64Array::from(vec![3.0]))), "`count` is double, but was kept as bigint"),
        (day(3), with("DT", Arc::new(Int64Array::from(vec![3]))), "`dt` cannot be kept"),
        (Period { start: -HOUR, end: 23 * HOUR }, result(0), "already has the period from 1970-01-01"),
    ] {
        let error = put(&kept, period, rows).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(matches!(kept.declare("by_user", &terms()).await, Err(Error::Taken { .. })));
    assert_eq!(kept.periods(REPORT).await.unwrap(), [day(0), day(1), day(2)]);
}

#[tokio::test(start_paused = true)]
async fn readers_need_every_logger_that_any_result_had() {
    let kept = warehouse();
    let of = |loggers: &[&str]| Readers::OfLoggers(Some(loggers.iter().map(|it| (*it).to_owned()).collect()));
    let mut writer = kept.writer(REPORT, Terms { readers: of(&["mail", "shop"]), ..terms() }).await.unwrap();
    writer.put(day(0), &result(0).schema(), &[]).await.unwrap();
    for (readers, expected) in [
        (of(&["shop", "web"]), of(&["mail", "shop", "web"])),
        (Readers::OfLoggers(None), Readers::OfLoggers(None)),
        (of(&["shop"]), Readers::OfLoggers(None)),
        (terms().readers, terms().readers),
    ] {
        kept.declare(REPORT, &Terms { readers, ..terms() }).await.unwrap();
        assert_eq!(*kept.open(REPORT).await.unwrap().unwrap().readers(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_from_before_an_erasure_is_refused() {
    let kept = warehouse();
    put(&kept, day(0), result(0)).await.unwrap();
    let mut writer = kept.writer(REPORT, terms()).await.unwrap();
    kept.interrupt_writers(REPORT).await.unwrap();
    assert!(matches!(writer.put(day(1), &result(0).schema(), &[result(1)]).await, Err(Error::Erased)));
    assert_eq!(kept.periods(REPORT).await.unwrap(), [day(0)]);

    // What a person does after the erasure is kept again.
    assert_eq!(kept.erase(REPORT, &User("ann"), 2 * A_DAY).await.unwrap(), 1);
    for number in 0..3 {
        put(&kept, day(number), result(7)).await.unwrap();
    }
    assert_eq!(Vec::from_iter(read(&kept).await.values().map(|users| users.contains_key("ann"))), [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn any_one_damaged_object_is_found_and_repaired() {
    for victim in 0.. {
        let kept = warehouse();
        for number in 0..2 {
            put(&kept, day(number), result(number)).await.unwrap();
        }
        let expected = read(&kept).await;
        let Some(meta) = kept.storage.list(SCHEMA).await.unwrap().into_iter().nth(victim) else {
            return assert!(victim > 4);
        };
        let key = kept.storage.key(&meta.location);
        let mut bytes = kept.storage.get(&meta.location).await.unwrap().unwrap().to_vec();
        bytes[20] ^= 1;
        kept.storage.put(key, bytes.into()).await.unwrap();

        let problems = kept.inspect(REPORT).await.unwrap().problems;
        assert!(matches!(&problems[..], [only] if only.key == key && only.is_repairable()), "{key}: {problems:?}");
        kept.repair(REPORT).await.unwrap();
        assert_eq!((kept.inspect(REPORT).await.unwrap().problems, read(&kept).await), (vec![], expected), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn notes_of_expiry_outlast_the_rules_that_they_were_made_under() {
    let kept = warehouse();
    let cutoff = |filter: &str, before| Cutoff { filter: filter.to_owned(), before };
    for cutoffs in [
        vec![cutoff("", 3)],
        vec![cutoff("request", 50), cutoff("purchase", 1), cutoff("", 20)],
        vec![cutoff("request", 40), cutoff("purchase", 2), cutoff("", 10)],
    ] {
        Expired::note(&kept, Table::Messages, &cutoffs).await.unwrap();
    }

    let expired = Expired::read(&kept).await.unwrap();
    let of = |kind: &str| expired.before(Table::Messages, |filter| Some(filter.is_empty() || filter == kind));
    assert_eq!([of("request"), of("purchase"), of("login")], [50, 3, 20]);
    assert_eq!([Table::Messages, Table::Spans].map(|table| expired.before(table, |_| None)), [50, 0]);
}
