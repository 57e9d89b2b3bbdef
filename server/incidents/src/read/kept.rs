//! Caches the results of queries about the past hour by hour, so that a later judgement reads only the missing hours.
//!
//! ```text
//! judgement   needs the hours   reads the hours
//! first       0 1 2 3 4         0 1 2 3 4
//! second      0 1 2 3 4         none
//! third         1 2 3 4 5       5
//! ```
use super::cache::{Cache, copy, times_in};
use super::warehouse::{Error, NewException, Reply, Rows, SqlForTime, Trouble, Warehouse, normalised, rows};
use crate::judge::figures::Micros;
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use metlog_model::table::Table;
use metlog_model::time::{HOUR, MINUTE};
use std::ops::Range;
use std::sync::Arc;

/// A wrapper around a warehouse that caches the results of queries.
pub(super) struct Kept<'w> {
    warehouse: &'w dyn Warehouse,
    /// A number that the caller changes when the rows may have changed. A result that was cached with another digest is
    /// stale.
    digest: u64,
}

/// The column of a result that holds each row's time.
#[derive(Clone, Copy)]
struct TimeColumn {
    name: &'static str,
    /// How long after the start of its bucket a row is dated. PromQL dates a minute by its end, and SQL by its start.
    delay: Micros,
}

impl<'w> Kept<'w> {
    pub(super) fn new(warehouse: &'w dyn Warehouse, digest: u64) -> Kept<'w> {
        Kept { warehouse, digest }
    }

    /// Caches a result as a whole, for as long as the digest stays the same. `query` is the cache key, and `run` reads
    /// the result on a miss.
    async fn whole(&self, query: &str, run: Rows<'_>) -> Result<Vec<RecordBatch>, Error> {
        let Some((cache, reader)) = self.warehouse.cache_of_past() else { return run.await };
        let key = format!("{reader}\n{query}");
        if let Some(batches) = cache.get(&key, self.digest) {
            return Ok(batches);
        }
        let mut batches = Vec::new();
        for batch in run.await? {
            batches.push(copy(&normalised(&batch)?, |_| true).map_err(Error::new)?);
        }
        if !self.warehouse.is_partial() {
            cache.put_past(key, Some(self.digest), batches.clone());
        }
        Ok(batches)
    }

    /// Returns the rows in `times`, and caches each hour separately. `query` identifies the query apart from the time,
    /// and `run` reads the times that are not cached.
    async fn by_hour<'r>(
        &self,
        times: &[Range<Micros>],
        query: &str,
        column: TimeColumn,
        run: impl FnOnce(&[Range<Micros>]) -> Rows<'r>,
    ) -> Result<Vec<RecordBatch>, Error> {
        let Some((cache, reader)) = self.warehouse.cache_of_past() else { return run(times).await };
        let key = |hour: &Range<Micros>| format!("{hour:?}\n{reader}\n{query}");
        let mut all = Vec::new();
        let mut missing = Vec::new();
        for time in times {
            for hour in hours(time) {
                let Some(batches) = cache.get(&key(&hour), self.digest) else {
                    missing.push(hour.start..time.end);
                    break;
                };
                all.extend(batches);
            }
        }
        if missing.is_empty() {
            return Ok(all);
        }
        let read: Vec<RecordBatch> = run(&missing).await?.iter().map(normalised).collect::<Result<_, _>>()?;
        if !self.warehouse.is_partial() {
            let hours = Vec::from_iter(missing.iter().flat_map(hours));
            for (hour, batches) in hours.iter().zip(split(&read, column, &hours)?) {
                // An empty hour is cached only until the digest changes. Its rows may yet be imported, and reading an
                // empty hour again is quick.
                let digest = batches.is_empty().then_some(self.digest);
                cache.put_past(key(hour), digest, batches);
            }
        }
        all.extend(read);
        Ok(all)
    }
}

/// Cuts a time range at each whole hour.
fn hours(time: &Range<Micros>) -> impl Iterator<Item = Range<Micros>> {
    let starts = (time.start.div_euclid(HOUR) * HOUR..time.end).step_by(HOUR as usize);
    starts.map(|start| start.max(time.start)..time.end.min(start + HOUR))
}

/// Splits the rows by hour. A row outside all `hours` goes to the nearest one. For example, a metric's row with the
/// timestamp 10:00 is read with the hour from 10:00, but its bucket lies just before 10:00, since the timestamp is the
/// end of the time that the row covers.
fn split(batches: &[RecordBatch], column: TimeColumn, hours: &[Range<Micros>]) -> Result<Vec<Vec<RecordBatch>>, Error> {
    let mut by_hour = vec![Vec::new(); hours.len()];
    for batch in batches {
        let mut places = Vec::new();
        for time in times_in(batch, column.name)? {
            let at = time - column.delay;
            places
                .push((0..hours.len()).min_by_key(|place| (hours[*place].start - at).max(at + 1 - hours[*place].end)));
        }
        for (place, of_hour) in by_hour.iter_mut().enumerate().filter(|(place, _)| places.contains(&Some(*place))) {
            of_hour.push(copy(batch, |row| places[row] == Some(place)).map_err(Error::new)?);
        }
    }
    Ok(by_hour)
}

/// Converts an exception to record batches, which is the only form that the cache stores.
fn as_rows(exception: Option<NewException>) -> Result<Vec<RecordBatch>, Error> {
    let Some(NewException { id, name }) = exception else { return Ok(Vec::new()) };
    let column = |text: String| Arc::new(StringArray::from(vec![text])) as ArrayRef;
    Ok(vec![RecordBatch::try_from_iter([("id", column(id)), ("name", column(name))]).map_err(Error::new)?])
}

impl Warehouse for Kept<'_> {
    fn query(&self, sql: String) -> Rows<'_> {
        Box::pin(async move { self.whole(&sql, Box::pin(async { self.warehouse.query(sql.clone()).await })).await })
    }

    fn may_have_rows(&self, table: Table, times: &[Range<Micros>]) -> bool {
        self.warehouse.may_have_rows(table, times)
    }

    fn query_buckets<'q>(&'q self, table: Table, times: &'q [Range<Micros>], sql: SqlForTime<'q>) -> Rows<'q> {
        Box::pin(async move {
            let run = |missing: &[Range<Micros>]| -> Rows<'q> {
                let missing = missing.to_vec();
                Box::pin(async move { self.warehouse.query_buckets(table, &missing, sql).await })
            };
            self.by_hour(times, &sql(&(0..HOUR)), TimeColumn { name: "at", delay: 0 }, run).await
        })
    }

    fn query_or_buckets<'q>(
        &'q self,
        exact: String,
        table: Table,
        times: &'q [Range<Micros>],
        sql: SqlForTime<'q>,
    ) -> Rows<'q> {
        Box::pin(async move {
            let run = async { self.warehouse.query_or_buckets(exact.clone(), table, times, sql).await };
            self.whole(&exact, Box::pin(run)).await
        })
    }

    fn promql(&self, expression: String, first: Micros, last: Micros, step: Micros) -> Rows<'_> {
        Box::pin(async move {
            let minutes = first - MINUTE..last;
            let run = |missing: &[Range<Micros>]| {
                self.warehouse.promql(expression.clone(), missing[0].start + MINUTE, last, step)
            };
            let column = TimeColumn { name: "time", delay: MINUTE };
            self.by_hour(std::slice::from_ref(&minutes), &expression, column, run).await
        })
    }

    fn cache(&self) -> Option<&Cache> {
        None
    }

    fn cache_of_past(&self) -> Option<(&Cache, String)> {
        None
    }

    fn is_partial(&self) -> bool {
        self.warehouse.is_partial()
    }

    fn may_see(&self, service: &str) -> bool {
        self.warehouse.may_see(service)
    }

    fn new_exception(&self, trouble: Trouble, time: Range<Micros>, start: Micros) -> Reply<'_, Option<NewException>> {
        Box::pin(async move {
            let query = format!("the new exception of {trouble:?} in {time:?} since {start}");
            let run = async { as_rows(self.warehouse.new_exception(trouble, time, start).await?) };
            let batches = self.whole(&query, Box::pin(run)).await?;
            Ok(rows(&batches, |row| Ok(NewException { id: row.text("id")?, name: row.text("name")? }))?.pop())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::TimestampMicrosecondArray;
    use futures::FutureExt;
    use metlog_model::time::DAY;
    use parking_lot::Mutex;

    const BUCKET: Micros = 10 * MINUTE;

    /// A fake warehouse with a window of metrics that ends at each multiple of [`BUCKET`], from the time `first` on.
    #[derive(Default)]
    struct Windows {
        cache: Cache,
        first: Mutex<Micros>,
        hours_read: Mutex<Micros>,
    }

    impl Windows {
        fn answer(&self, column: &str, times: Vec<Micros>) -> Rows<'_> {
            let first = *self.first.lock();
            let times = TimestampMicrosecondArray::from_iter_values(times.into_iter().filter(|at| *at >= first));
            let batch = RecordBatch::try_from_iter([(column, Arc::new(times) as ArrayRef)]).unwrap();
            Box::pin(async move { Ok(vec![batch]) })
        }

        /// Returns the sorted times in a result, and the number of hours that were read to produce the result.
        fn outcome(&self, rows: Rows<'_>, column: &str) -> (Vec<Micros>, Micros) {
            let batches = rows.now_or_never().unwrap().unwrap();
            let mut times = Vec::from_iter(batches.iter().flat_map(|it| times_in(it, column).unwrap()).copied());
            times.sort_unstable();
            (times, std::mem::take(&mut *self.hours_read.lock()))
        }

        fn buckets(&self, warehouse: &dyn Warehouse, times: &[Range<Micros>]) -> (Vec<Micros>, Micros) {
            let sql = |time: &Range<Micros>| format!("{} {}", time.start, time.end);
            self.outcome(warehouse.query_buckets(Table::Metrics, times, &sql), "at")
        }
    }

    impl Warehouse for Windows {
        fn query(&self, sql: String) -> Rows<'_> {
            let bounds = Vec::from_iter(sql.split([' ', '(', ')']).filter_map(|word| word.parse::<Micros>().ok()));
            let mut buckets = Vec::new();
            for time in bounds.chunks(2) {
                *self.hours_read.lock() += (time[1] - time[0]) / HOUR;
                buckets.extend((time[0]..time[1]).step_by(BUCKET as usize).map(|end| end - BUCKET));
            }
            self.answer("at", buckets)
        }

        fn promql(&self, _: String, first: Micros, last: Micros, _: Micros) -> Rows<'_> {
            *self.hours_read.lock() += (last + MINUTE - first) / HOUR;
            self.answer("time", (first..=last).step_by(MINUTE as usize).collect())
        }

        fn cache(&self) -> Option<&Cache> {
            None
        }

        fn cache_of_past(&self) -> Option<(&Cache, String)> {
            Some((&self.cache, String::new()))
        }

        fn is_partial(&self) -> bool {
            false
        }

        fn may_see(&self, _: &str) -> bool {
            true
        }

        fn new_exception(&self, _: Trouble, _: Range<Micros>, _: Micros) -> Reply<'_, Option<NewException>> {
            let first = *self.first.lock();
            Box::pin(
                async move { Ok((first > 0).then(|| NewException { id: first.to_string(), name: "E".to_owned() })) },
            )
        }
    }

    #[test]
    fn each_hour_is_read_once_and_no_row_is_lost() {
        let windows = Windows::default();
        for (hour, hours_read) in [(0_i64, 5), (0, 0), (1, 1), (3, 2), (3, 0)] {
            let kept = Kept::new(&windows, i64::cast_unsigned(hour));
            let days = [3 * DAY, DAY].map(|day| day + hour * HOUR..day + (hour + 5) * HOUR);
            let (mut expected, _) = windows.buckets(&windows, &days);
            let (mut found, read) = windows.buckets(&kept, &days);
            for buckets in [&mut expected, &mut found] {
                buckets.retain(|at| days.iter().any(|day| day.contains(at)));
            }
            assert_eq!((found, read), (expected, 2 * hours_read));

            let minutes = |warehouse: &dyn Warehouse| {
                windows.outcome(warehouse.promql("up".to_owned(), days[0].start + MINUTE, days[0].end, MINUTE), "time")
            };
            assert_eq!(minutes(&kept), (minutes(&windows).0, hours_read));
        }
    }

    #[test]
    fn a_new_exception_is_looked_for_again_once_the_digest_changes() {
        let windows = Windows::default();
        let id = |digest| {
            let kept = Kept::new(&windows, digest);
            let trouble =
                Trouble { service: "shop".to_owned(), rows: crate::TroubledRows::Messages("true".to_owned()) };
            let found = kept.new_exception(trouble, 5..9, 0).now_or_never().unwrap().unwrap();
            found.map(|exception| exception.id)
        };
        assert_eq!(id(1), None);
        *windows.first.lock() = 7;
        assert_eq!([id(1), id(2)], [None, Some("7".to_owned())]);
        *windows.first.lock() = 8;
        assert_eq!(id(2), Some("7".to_owned()));
    }

    #[test]
    fn empty_hours_are_read_again_once_old_rows_have_arrived() {
        let windows = Windows { first: Mutex::new(Micros::MAX), ..Windows::default() };
        let day = DAY..DAY + HOUR;
        let count = |first| windows.buckets(&Kept::new(&windows, first), std::slice::from_ref(&day)).0.len();
        assert_eq!(count(9), 0);
        *windows.first.lock() = 0;
        assert_eq!([count(9), count(8)], [0, 6]);
    }
}
