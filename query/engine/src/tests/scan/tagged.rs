//! Tests scans of `metrics` by tags against a plain model, wherever the rows are kept.
use super::daily::daily_keys;
use super::fake_store::FakeStore;
use super::merged::{compact, keys, store_segment, warehouse};
use super::rollups::Matching;
use super::*;
use crate::{Condition, Detail, Permissions, Resolution, SeriesScan, TagCondition, TextCondition, Values, series_runs};
use arrow::array::AsArray;
use arrow::datatypes::Float64Type;
use metlog_catalog::series::directory;
use metlog_compactor::{Compactor, Settings};
use metlog_model::table::RowBuilder;
use metlog_model::table::metrics::{MetricRows, Row};
use metlog_model::time::{HOUR as HOUR_MICROS, SECOND};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

const FIRST: Hour = Hour(HOUR.0 - 5);
const HOURS: i64 = 6;
/// `a.b` sorts after `a`, though its key does not.
const NAMES: [&str; 3] = ["a", "a.b", "disk"];
const KEYS: [&str; 4] = ["", "Zone", "route", "zone"];
const VALUES: [&str; 4] = ["", "1", "10", "é"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    name: String,
    hostname: String,
    tags: Vec<(String, String)>,
}

/// A series, a time and a count.
type Point = (Series, i64, f64);

fn pick(random: &mut StdRng, texts: &[&str]) -> String {
    texts[random.random_range(..texts.len())].to_owned()
}

fn random_series(random: &mut StdRng) -> Series {
    let tag = |key: &&str| random.random_bool(0.6).then(|| ((*key).to_owned(), pick(random, &VALUES)));
    let tags = KEYS.iter().filter_map(tag).collect();
    Series { name: pick(random, &NAMES), hostname: pick(random, &VALUES), tags }
}

/// Returns the points of `windows` windows of 10 s, in which each series is mostly present.
fn points(all: &BTreeSet<Series>, start: i64, windows: i64, random: &mut StdRng) -> Vec<Point> {
    let pairs = (0..windows).flat_map(|nth| all.iter().map(move |series| (series, start + nth * 10 * SECOND)));
    let point = |(series, time): (&Series, i64)| {
        random.random_bool(0.9).then(|| (series.clone(), time, f64::from(random.random_range(1..1_000))))
    };
    pairs.filter_map(point).collect()
}

fn batch(points: &[Point]) -> RecordBatch {
    let mut rows = MetricRows::default();
    for (Series { name, hostname, tags }, time, count) in points {
        let (time, start, count) = (*time, time - 10 * SECOND, Some(*count));
        rows.push_row(&Row { time, start, name, kind: "counter", hostname, tags, count, ..Row::default() });
    }
    rows.finish().unwrap()
}

/// Checks random scans, and returns the most rows that a run had.
async fn check(engine: &Engine, all: &[Point], random: &mut StdRng) -> usize {
    let details = [Detail::Rows, Detail::Listing, Detail::Rollup(Resolution::Minute), Detail::Rollup(Resolution::Hour)];
    let mut longest = 0;
    for (nth, detail) in details.repeat(3).into_iter().enumerate() {
        let name = random.random_bool(0.5).then(|| pick(random, &NAMES));
        let is_restricted = random.random_bool(0.2);
        let first = FIRST.start() + random.random_range(-1..2) * (HOUR_MICROS + 50 * SECOND);
        let times = (first, first + random.random_range(1..=HOURS + 1) * HOUR_MICROS);
        let tag = |_| (pick(random, &KEYS), pick(random, &VALUES), random.random_bool(0.3));
        let tags = Vec::from_iter((0..nth % 3).map(tag));

        let passes = |series: &Series, (key, value, or_hostname): &(String, String, bool)| {
            let named = Vec::from_iter(series.tags.iter().filter(|(own, _)| own.eq_ignore_ascii_case(key)));
            named.len() > 1 || named.iter().any(|(_, own)| own == value) || (*or_hostname && series.hostname == *value)
        };
        let mut expected = BTreeMap::<Series, f64>::new();
        for (series, time, count) in all {
            if name.as_ref().is_none_or(|name| *name == series.name)
                && (!is_restricted || series.name == "disk")
                && (times.0..=times.1).contains(time)
                && tags.iter().all(|tag| passes(series, tag))
            {
                *expected.entry(series.clone()).or_default() += count;
            }
        }

        let condition = |(key, value, or_hostname): (String, String, bool)| {
            let accepts = move |own: &str| own == value;
            let condition = TagCondition::new(move |own| own.eq_ignore_ascii_case(&key), accepts.clone());
            if or_hostname { condition.or_hostname(accepts) } else { condition }
        };
        let conditions = Vec::from_iter(name.map(|name| TextCondition::new("name", vec![Values::Exactly(name)])));
        let tags = tags.into_iter().map(condition).collect();
        let scans = [SeriesScan { conditions, tags, detail, ..SeriesScan::of_metrics(&["count"], times) }];
        let add = |(found, longest): &mut (BTreeMap<Series, f64>, usize), _, rows: &RecordBatch| {
            let counts = rows["count"].as_primitive::<Float64Type>().values();
            for (key, run) in series_runs(rows)? {
                assert_eq!(key.kind(), "counter");
                let tags = key.tags().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
                let series = Series { name: key.name().to_owned(), hostname: key.hostname().to_owned(), tags };
                *longest = run.len().max(*longest);
                *found.entry(series).or_default() += counts[run].iter().sum::<f64>();
            }
            Ok(())
        };
        let reader = match is_restricted {
            true => Permissions::reader("ann", Some(vec!["disk".into()])),
            false => Permissions::everything(),
        };
        let deadline = std::time::Instant::now() + HANG_TIMEOUT;
        let (found, run) = engine.gather_series(&scans, &reader, deadline, Default::default, add).await.unwrap();
        match detail {
            Detail::Listing => assert!(found.keys().eq(expected.keys()), "{scans:?}"),
            _ => assert_eq!(found, expected, "{scans:?}"),
        }
        longest = longest.max(run);
    }
    longest
}

/// Flips a bit in each part of each directory, and returns the number of parts.
async fn damage_directories(store: &FakeStore) -> usize {
    let mut parts = 0;
    for key in keys(store, "merged").await {
        let path = Path::from(key.as_str());
        let object = store.inner.get(&path).await.unwrap().bytes().await.unwrap();
        let footer = parquet::file::metadata::ParquetMetaDataReader::new().parse_and_finish(&object).unwrap();
        let mut bytes = metlog_store::checksum::without_checksums(&object).into_owned();
        for place in directory::places(&footer) {
            bytes[place.bytes.start as usize + 20] ^= 1;
            parts += 1;
        }
        store.inner.put(&path, metlog_store::checksum::add_to_parquet(bytes, &[]).unwrap().into()).await.unwrap();
    }
    parts
}

#[tokio::test]
async fn random_tags_select_the_same_from_hot_unmerged_merged_daily_and_erased_rows() {
    for seed in 0..metlog_test_libraries::random_cases(1_u64, 20) {
        let random = &mut StdRng::seed_from_u64(seed);
        let usual = BTreeSet::from_iter((0..60).map(|_| random_series(random)));
        let store = FakeStore::new(Arc::default());
        let mut all = Vec::new();
        for (segment, (hour, half)) in (0..).zip((0..HOURS).flat_map(|hour| [(hour, 0), (hour, 1)])) {
            let start = Hour(FIRST.0 + hour).start() + half * HOUR_MICROS / 2;
            // The second hour has several row groups. In the third, most series have one row, so no directory lists them.
            let mut some = points(&usual, start, if hour == 1 { 180 } else { 10 }, random);
            let once = |nth: i64| Series { hostname: format!("pod-{half}-{nth}"), ..random_series(random) };
            some.extend((0..400).filter(|_| hour == 2).map(once).map(|series| (series, start, 1.0)));
            store_segment(&store, "b", segment, vec![(Table::Metrics, batch(&some))]).await;
            all.append(&mut some);
        }
        let hot = FakeHot::new(1, Vec::new());
        let unstored = points(&usual, FIRST.start() + HOUR_MICROS + SECOND, 2, random);
        *hot.metrics.lock() = vec![batch(&unstored)];
        all.extend(unstored);
        let engine = |hot| store.engine(Config::default(), hot);

        check(&engine(Some(hot.clone())), &all, random).await;
        compact(&store, 8, None).await;
        assert!(!daily_keys(&store).await.is_empty());
        assert!(check(&engine(Some(hot.clone())), &all, random).await > 10, "seed {seed}: a series' rows are adjacent");

        let condition = Matching(Condition::new(Table::Metrics, "tags['route'] = '10'").unwrap());
        Compactor::new(warehouse(&store), Settings::default()).erase(Table::Metrics, &condition).await.unwrap();
        all.retain(|(series, time, _)| {
            !series.tags.contains(&("route".into(), "10".into())) && time % (10 * SECOND) == 0
        });
        check(&engine(None), &all, random).await;
        compact(&store, 8, None).await;
        assert!(damage_directories(&store).await > 0);
        check(&engine(None), &all, random).await;
    }
}
