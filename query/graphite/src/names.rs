//! An in-memory index of series and their Graphite names, so that a name search can skip the hours that an earlier
//! search has recently read.
//!
//! The index records which series have values in each hour, and hours are numbered from 1970. A search uses a [`Tree`],
//! which arranges the series of the searched hours by the dotted parts of their Graphite paths.
//!
//! An hour is loaded with an SQL query. That is cheap once the hour's stored files have been merged, because the query
//! engine then answers from a stored summary of the series. Files can arrive late, so an hour is loaded again once its
//! entry expires ([`is_fresh`]):
//!
//! | the hour ended | the entry expires after |
//! |---|---|
//! | less than 2 hours ago | 10 seconds |
//! | less than 26 hours ago | 10 minutes |
//! | earlier | 6 hours |
//!
//! A name search covers [`FIND_HOURS`] hours unless the request gives a range. The index serves at most
//! [`INDEXED_HOURS_MAX`] hours of a request. `/render` reads the names of any earlier part [as a whole](Names::older).
//! It needs no index for a target that [names its metric and chooses by tag](narrowed).
mod narrowed;

use super::rows::{MetricSource, list_of, text_of};
use super::tree::{Identity, Tree, key_of};
use arrow::array::AsArray;
use arrow::datatypes::{Float64Type, TimestampMicrosecondType};
use metlog_engine::SERIES;
use metlog_model::carbon::{self, Naming};
use metlog_model::omitted_tags::OmittedTags;
use metlog_model::sent::idle;
use metlog_model::time::{HOUR, SECOND};
use metlog_model::window::MetricKind;
use metlog_read::error::{Error, ErrorKind};
use parking_lot::Mutex;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

/// Hours covered by a name search that specifies no range.
pub(crate) const FIND_HOURS: i64 = 7 * 24;
/// The maximum number of hours that one search or fetch looks up hour by hour.
pub(crate) const INDEXED_HOURS_MAX: i64 = 31 * 24;
/// Maximum series in the index.
pub(crate) const SERIES_MAX: usize = 1_000_000;
/// The server's index holds at most one series per this many bytes of the memory budget.
const BUDGET_BYTES_PER_SERIES: u64 = 4 << 10;
/// How many hours a search loads with its first query, while the number of series is unknown. This covers a chart's
/// default range of a day, and the partial hours at both ends.
const HOURS_AT_FIRST: i64 = 26;
/// Each later query reads as many hours as are expected to return this many rows.
const ROWS_AT_ONCE: i64 = 100_000;
/// Maximum number of separate indexes. There is one for each *reader*: a set of users who are allowed to see the same
/// rows.
const READERS_MAX: usize = 16;

/// Parses a value from the `kind` column.
pub(crate) fn kind_of(word: &str) -> Option<MetricKind> {
    [MetricKind::Counter, MetricKind::Gauge, MetricKind::Timer, MetricKind::Set]
        .into_iter()
        .find(|kind| kind.name() == word)
}

/// The index of one reader.
#[derive(Debug, Default)]
struct SeriesIndex {
    series: Vec<Arc<Identity>>,
    /// For each key: the series' index in `series`, and the latest hour in which the series was found.
    places: HashMap<String, (u32, i64)>,
    /// The hours that have been loaded.
    hours: BTreeMap<i64, Read>,
    /// The hours in which no name had an empty part between dots, as `a..b` has, each with the time of that check. See
    /// [`Names::may_share_paths`].
    regular_hours: BTreeMap<i64, i64>,
    /// Incremented whenever a series or the content of an hour changes, which invalidates the cached `tree`.
    version: u64,
    /// The most recently built tree, as `(first hour, last hour, version, tree)`. It is reused while the first three
    /// match.
    tree: Option<(i64, i64, u64, Arc<Tree>)>,
    /// The latest result of [`Names::older`], as `(first hour, last hour, time of reading, tree)`.
    older: Option<(i64, i64, i64, Arc<Tree>)>,
}

/// The series that were found in one hour, as indexes into [`SeriesIndex::series`].
#[derive(Debug)]
struct Read {
    series: BTreeSet<u32>,
    /// When the hour was read, in seconds since 1970 UTC.
    at: i64,
}

/// What one or more rows say of a series.
struct Listed<'r> {
    name: &'r str,
    kind: MetricKind,
    host: &'r str,
    tags: Vec<(&'r str, &'r str)>,
    hour: i64,
    /// The longest window in that hour.
    seconds: f64,
    /// The keys of the column `percentiles`.
    percentiles: Vec<String>,
}

/// The index, kept separately for readers with different permissions.
#[derive(Debug)]
pub(crate) struct Names {
    naming: Naming,
    omitted_tags: OmittedTags,
    /// The SQL condition for the series that this index has.
    condition: String,
    /// See [`Names::of_kept_gauges`].
    kept_gauges: OnceLock<Box<Names>>,
    known: Mutex<HashMap<String, SeriesIndex>>,
    /// A lock for each reader, held while hours are loaded. A dashboard's panels query at the same time, and would
    /// otherwise all load the same hours.
    turns: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

/// Returns whether an hour that was read at `read_at` is still up to date. Recent hours expire sooner, because they
/// still receive rows, and other servers may store their files late.
fn is_fresh(hour: i64, read_at: i64, now: i64) -> bool {
    let age = now - (hour + 1) * 3_600;
    let wait = match age {
        ..7_200 => 10,
        7_200..93_600 => 600,
        _ => 6 * 3_600,
    };
    now - read_at < wait
}

impl Names {
    /// An empty index.
    pub(crate) fn new(naming: Naming, omitted_tags: OmittedTags) -> Names {
        let condition = "true".to_owned();
        Names {
            naming,
            omitted_tags,
            condition,
            kept_gauges: OnceLock::new(),
            known: Mutex::default(),
            turns: Mutex::default(),
        }
    }

    /// Returns an index of only the [kept gauges](idle::is_kept). These must be looked up for days before a range, and
    /// there are usually far fewer of them than of all series.
    pub(crate) fn of_kept_gauges(&self) -> &Names {
        let new = || {
            Box::new(Names {
                condition: idle::is_kept_sql(),
                ..Names::new(self.naming.clone(), self.omitted_tags.clone())
            })
        };
        self.kept_gauges.get_or_init(new)
    }

    /// Returns the rules by which the index builds Graphite paths.
    pub(crate) fn naming(&self) -> &Naming {
        &self.naming
    }

    /// Returns the tags that paths leave out. Series that differ only in these share a path.
    pub(crate) fn omitted_tags(&self) -> &OmittedTags {
        &self.omitted_tags
    }

    /// Returns the tree of the series that have values in a time range, loading any missing hours. Times are in seconds
    /// since 1970 UTC.
    ///
    /// # Errors
    /// Query errors, and [`ErrorKind::Limit`] if there are more than [`SERIES_MAX`] series.
    pub(crate) async fn tree(
        &self,
        rows: &dyn MetricSource,
        from: i64,
        until: i64,
        now: i64,
    ) -> Result<Arc<Tree>, Error> {
        let first = from.div_euclid(3_600);
        let last = until.min(now + 3_600).div_euclid(3_600);
        let first = first.min(last);
        if self.missing(rows.reader(), first, last, now, 1).is_some() {
            let turn = self.turn(rows.reader());
            let _turn = turn.lock().await;
            // Check again, because another request may have read the hours while this one waited for the lock.
            let mut newest = last;
            let mut hours = HOURS_AT_FIRST;
            while let Some((begin, end)) = self.missing(rows.reader(), first, newest, now, hours) {
                let found = rows.rows(self.query("date_trunc('hour', timestamp)", begin, end)).await?;
                // If some rows could not be read, record the time 0. These hours have then already expired, and the
                // next request loads them again.
                let read_at = if found.reason().is_some() { 0 } else { now };
                let found = found.complete_unless_allowed()?;
                self.keep(rows, begin, end, &found, read_at)?;
                newest = begin - 1;
                hours = rows_per_hour(&found).map_or(hours, |rows| (ROWS_AT_ONCE / rows).clamp(1, FIND_HOURS));
            }
        }
        let mut known = self.known.lock();
        let Some(known) = known.get_mut(rows.reader()) else { return Ok(Arc::new(Tree::default())) };
        match &known.tree {
            Some((f, l, version, tree)) if (*f, *l, *version) == (first, last, known.version) => Ok(Arc::clone(tree)),
            _ => {
                let places: BTreeSet<u32> =
                    known.hours.range(first..=last).flat_map(|(_, read)| read.series.iter().copied()).collect();
                let series = places.iter().filter_map(|place| known.series.get(*place as usize));
                let tree = Arc::new(Tree::new(&self.naming, series.cloned()));
                known.tree = Some((first, last, known.version, Arc::clone(&tree)));
                Ok(tree)
            }
        }
    }

    /// Returns the tree of the series that have values in the days from `from` to `until`, which are long past.
    ///
    /// One query lists each series once, so that years take no more memory than their series do. Whole days let a
    /// dashboard's requests share the result.
    ///
    /// # Errors
    /// Query errors.
    pub(crate) async fn older(
        &self,
        rows: &dyn MetricSource,
        from: i64,
        until: i64,
        now: i64,
    ) -> Result<Arc<Tree>, Error> {
        let first = from.max(0).div_euclid(86_400) * 24;
        let last = until.max(0).div_euclid(86_400) * 24 + 23;
        let turn = self.turn(rows.reader());
        let _turn = turn.lock().await;
        let cached = self.known.lock().get(rows.reader()).and_then(|known| known.older.clone());
        if let Some((begin, end, read_at, tree)) = cached
            && (begin, end) == (first, last)
            && is_fresh(last, read_at, now)
        {
            return Ok(tree);
        }
        let found = rows.rows(self.query("max(timestamp)", first, last)).await?;
        let is_complete = found.reason().is_none();
        let mut index = SeriesIndex::default();
        for batch in &found.complete_unless_allowed()? {
            self.keep_batch(&mut index, batch, &mut BTreeMap::new()).ok_or_else(unexpected_columns)?;
        }
        let tree = Arc::new(Tree::new(&self.naming, index.series.into_iter()));
        if is_complete && let Some(known) = self.known.lock().get_mut(rows.reader()) {
            known.older = Some((first, last, now, Arc::clone(&tree)));
        }
        Ok(tree)
    }

    /// Returns the SQL that lists the series of the hours `begin..=end`. `time` is the SQL for a row's time: either a
    /// further group or an aggregate.
    fn query(&self, time: &str, begin: i64, end: i64) -> String {
        format!(
            "select {time} as h, name, kind, map_keys(tags) as k, map_values(tags) as v, hostname, \
             map_keys(percentiles) as p, max(window_seconds) as seconds from {SERIES} \
             where {} and {} group by all",
            within(begin, end),
            self.condition
        )
    }

    /// Like [`Names::tree`], but reads only as many hours as are needed to resolve `paths`.
    ///
    /// A path without wildcards usually names a series that is still active, and then the range's last hour is enough.
    /// So older hours are skipped if no path has a wildcard, every path is found in that hour, and no other series in
    /// the older hours can have one of these paths.
    ///
    /// # Errors
    /// Query errors, and [`ErrorKind::Limit`] if there are more than [`SERIES_MAX`] series.
    pub(crate) async fn tree_for(
        &self,
        paths: &[String],
        rows: &dyn MetricSource,
        from: i64,
        until: i64,
        now: i64,
    ) -> Result<Arc<Tree>, Error> {
        let recent = until.min(now) - 3_600;
        let first = from.div_euclid(3_600);
        let last = recent.div_euclid(3_600) - 1;
        let is_plain = |path: &String| !path.contains(['*', '?', '[', '{', '(', ';']);
        if self.missing(rows.reader(), first, last, now, 1).is_some() && paths.iter().all(is_plain) {
            let tree = self.tree(rows, recent, until, now).await?;
            let is_series = |path: &String| tree.find(path, 2).is_ok_and(|it| it.iter().any(|it| it.leaf.is_some()));
            if paths.iter().all(is_series) && !self.may_share_paths(rows, first, last, now).await? {
                return Ok(tree);
            }
        }
        self.tree(rows, from, until, now).await
    }

    /// Returns whether an untagged series in the hours `first..=last` could have the same path as a different, known
    /// series. A path shows the merged points of all its series, so skipping these hours could then lose points.
    async fn may_share_paths(&self, rows: &dyn MetricSource, first: i64, last: i64, now: i64) -> Result<bool, Error> {
        // With `legacy_namespace`, the counter `gauges.a` can get the same path as the gauge `a`. With hosts in the
        // paths, the hosts `a.b` and `a_b` get the same path.
        if self.naming.legacy_namespace || self.naming.names_hosts() || !self.omitted_tags.is_empty() {
            return Ok(true);
        }
        // Otherwise only names with an empty part between dots can collide: `a..b` has the same path as `a.b`.
        let unchecked: Vec<i64> = match self.known.lock().get(rows.reader()) {
            Some(known) if !known.series.iter().any(|series| series.name.split('.').any(str::is_empty)) => {
                let is_checked = |hour: i64| known.regular_hours.get(&hour).is_some_and(|at| is_fresh(hour, *at, now));
                (first..=last).filter(|hour| !is_checked(*hour)).collect()
            }
            _ => return Ok(true),
        };
        let (Some(&begin), Some(&end)) = (unchecked.first(), unchecked.last()) else { return Ok(false) };
        let hours = within(begin, end);
        let irregular = "name like '%..%' or name like '.%' or name like '%.'";
        let found = rows.rows(format!("select name from {SERIES} where {hours} and ({irregular}) limit 1")).await?;
        if found.reason().is_some() || found.complete_unless_allowed()?.iter().any(|batch| batch.num_rows() > 0) {
            return Ok(true);
        }
        if let Some(known) = self.known.lock().get_mut(rows.reader()) {
            known.regular_hours.extend((begin..=end).map(|hour| (hour, now)));
        }
        Ok(false)
    }

    /// Returns the lock that a reader's requests hold while they load hours.
    fn turn(&self, reader: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock();
        if turns.len() >= READERS_MAX && !turns.contains_key(reader) {
            turns.clear();
        }
        Arc::clone(turns.entry(reader.to_owned()).or_default())
    }

    /// Returns the newest run of hours that are missing or expired, as an inclusive range of at most `length` hours.
    fn missing(&self, reader: &str, first: i64, last: i64, now: i64, length: i64) -> Option<(i64, i64)> {
        let known = self.known.lock();
        let hours = known.get(reader).map(|known| &known.hours);
        let is_known =
            |hour: i64| hours.and_then(|hours| hours.get(&hour)).is_some_and(|read| is_fresh(hour, read.at, now));
        let end = (first..=last).rev().find(|hour| !is_known(*hour))?;
        let begin = (first.max(end + 1 - length)..=end).rev().take_while(|hour| !is_known(*hour)).last()?;
        Some((begin, end))
    }

    /// Stores the result of a [`Names::query`] for the hours `begin..=end` in the reader's index. If there are too many
    /// series or readers, the other readers' indexes are dropped first.
    fn keep(
        &self,
        source: &dyn MetricSource,
        begin: i64,
        end: i64,
        found: &[arrow::array::RecordBatch],
        now: i64,
    ) -> Result<(), Error> {
        let reader = source.reader();
        let series_max = SERIES_MAX.min((source.budget_bytes() / BUDGET_BYTES_PER_SERIES) as usize);
        let mut all = self.known.lock();
        let of_all: usize = all.values().map(|known| known.series.len()).sum();
        if of_all > series_max || (all.len() >= READERS_MAX && !all.contains_key(reader)) {
            all.retain(|other, _| other == reader);
        }
        let known = all.entry(reader.to_owned()).or_default();
        let mut hours: BTreeMap<i64, BTreeSet<u32>> = (begin..=end).map(|hour| (hour, BTreeSet::new())).collect();
        for batch in found {
            self.keep_batch(known, batch, &mut hours).ok_or_else(unexpected_columns)?;
            if known.series.len() > series_max {
                all.remove(reader);
                let mut message = format!("there are more than {series_max} series; choose a shorter time range");
                if series_max < SERIES_MAX {
                    message += &format!(", or raise `limits.memory` ({}MiB)", source.budget_bytes() >> 20);
                }
                return Err(Error::new(ErrorKind::Limit, message));
            }
        }
        for (hour, series) in hours {
            let is_same = known.hours.get(&hour).is_some_and(|read| read.series == series);
            known.version += u64::from(!is_same);
            known.hours.insert(hour, Read { series, at: now });
        }
        Ok(())
    }

    /// Adds each row's series to `known`, and to the set of the row's hour in `hours`. Returns `None` if the batch has
    /// unexpected columns.
    fn keep_batch(
        &self,
        known: &mut SeriesIndex,
        batch: &arrow::array::RecordBatch,
        hours: &mut BTreeMap<i64, BTreeSet<u32>>,
    ) -> Option<()> {
        let column = |name: &str| batch.column_by_name(name);
        let hour = column("h")?.as_primitive_opt::<TimestampMicrosecondType>()?;
        let seconds = column("seconds")?.as_primitive_opt::<Float64Type>()?;
        let name = text_of(batch, "name")?;
        let kind = text_of(batch, "kind")?;
        let host = text_of(batch, "hostname")?;
        let keys = list_of(batch, "k")?;
        let values = list_of(batch, "v")?;
        let parts = list_of(batch, "p")?;
        for row in 0..batch.num_rows() {
            let Some(kind) = kind_of(kind.value(row)) else { continue };
            let tag_names = keys.texts(row);
            let tag_values = values.texts(row);
            let tags = tag_names.iter().map(String::as_str).zip(tag_values.iter().map(String::as_str)).collect();
            let hour = hour.value(row).div_euclid(HOUR);
            let listed = Listed {
                name: name.value(row),
                kind,
                host: host.value(row),
                tags,
                hour,
                seconds: seconds.value(row),
                percentiles: parts.texts(row),
            };
            let place = self.note(known, listed);
            if let Some(series) = hours.get_mut(&hour) {
                series.insert(place);
            }
        }
        Some(())
    }

    /// Adds or updates a series, and returns its index in [`SeriesIndex::series`].
    fn note(&self, known: &mut SeriesIndex, listed: Listed<'_>) -> u32 {
        let Listed { name, kind, host, tags, hour, seconds, mut percentiles } = listed;
        let tags = || tags.iter().copied();
        let is_kept = idle::is_kept(kind.name(), host, tags());
        let host = if self.naming.names_hosts() { host } else { "" };
        let key = key_of(name, kind.name(), host, tags());
        let (place, latest) = known.places.entry(key.clone()).or_insert_with(|| {
            known.version += 1;
            known.series.push(Arc::new(Identity {
                name: name.to_owned(),
                kind,
                is_kept,
                tags: sorted_tags(tags().filter(|(key, value)| !self.omitted_tags.has(key, value))),
                stored_tags: tags().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
                key,
                prefix: self.naming.prefix_of(host),
                percentiles: Vec::new(),
                seconds: 0.0,
            }));
            ((known.series.len() - 1) as u32, hour)
        });

        let identity = &mut known.series[*place as usize];
        // `seconds` is the length of time that each row of the series sums up, which can change. Use the value from the
        // latest hour, in whatever order the hours are read.
        let seconds = match hour.cmp(latest) {
            Ordering::Less => identity.seconds,
            Ordering::Equal => identity.seconds.max(seconds),
            Ordering::Greater => seconds,
        };
        *latest = hour.max(*latest);

        // A metric from OpenTelemetry also uses the `percentiles` map for details of how it was sent. Those keys are not
        // statistics.
        percentiles.retain(|key| !key.starts_with(metlog_model::sent::PREFIX));
        if identity.seconds != seconds || percentiles.iter().any(|p| !identity.percentiles.contains(p)) {
            known.version += 1;
            let identity = Arc::make_mut(identity);
            identity.seconds = seconds;
            identity.percentiles.extend(percentiles);
            identity.percentiles.sort_unstable();
            identity.percentiles.dedup();
        }
        *place
    }
}

/// Returns the largest number of rows for one hour in the result of a [`Names::query`], or `None` if it is empty.
fn rows_per_hour(found: &[arrow::array::RecordBatch]) -> Option<i64> {
    let mut rows: HashMap<i64, i64> = HashMap::new();
    let columns = found.iter().filter_map(|it| it.column_by_name("h")?.as_primitive_opt::<TimestampMicrosecondType>());
    columns.flat_map(|hours| hours.values()).for_each(|hour| *rows.entry(*hour).or_default() += 1);
    rows.into_values().max()
}

/// Formats tags as `;key=value…`, sorted as Graphite sorts them: by the whole pair rather than by the key.
fn sorted_tags<'t>(tags: impl Iterator<Item = (&'t str, &'t str)>) -> String {
    let mut each: Vec<String> = tags.map(|tag| carbon::tags([tag])).collect();
    each.sort_unstable();
    each.concat()
}

fn unexpected_columns() -> Error {
    Error::new(ErrorKind::Internal, "the series name query returned unexpected columns")
}

/// Returns the SQL condition for the hours `begin..=end`.
fn within(begin: i64, end: i64) -> String {
    let time = |hour: i64| format!("to_timestamp_micros({})", hour * 3_600 * SECOND);
    format!("timestamp >= {} and timestamp < {}", time(begin), time(end + 1))
}
