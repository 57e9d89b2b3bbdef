//! Counts the rows that a long time range's pieces can read, by table and hour, with one query.
//!
//! The counts spare the queries about hours without rows, and tell [`ahead`](super::ahead) how much one query can read.
use super::warehouse::{Error, Warehouse, select, union, within};
use super::{histograms, timers};
use crate::judge::days::DAYS;
use crate::judge::figures::Micros;
use metlog_model::table::Table;
use metlog_model::time::{DAY, HOUR};
use std::collections::BTreeMap;
use std::ops::Range;

/// A piece reads up to 7 hours before its end, a bucket 12 hours before those, and PromQL looks back another hour.
const BEFORE: Micros = 20 * HOUR;
/// How much is read of an earlier day before the range's start, and after its end.
const AROUND: [Micros; 2] = [9 * HOUR, 4 * HOUR];
const TABLES: [Table; 4] = [Table::Spans, Table::Messages, Table::Metrics, Table::Samples];

/// The numbers of rows. Of metrics and samples, only those about requests count.
pub(crate) struct Survey {
    /// The times that were counted.
    times: Vec<Range<Micros>>,
    /// The rows by the name of the table and the start of the hour.
    rows: BTreeMap<(&'static str, Micros), u64>,
}

impl Survey {
    /// Counts the rows of `range`, and of the earlier times that show what is usual for it.
    pub(crate) async fn read(warehouse: &dyn Warehouse, range: &Range<Micros>) -> Result<Survey, Error> {
        let start = hour_of(range.start);
        let end = hour_of(range.end) + HOUR;
        let days = DAYS.map(|days| start - AROUND[0] - days * DAY..end + AROUND[1] - days * DAY);
        let times = merged(days.into_iter().chain(std::iter::once(start - BEFORE..end)));

        let conditions = [
            (Table::Spans, "true".to_owned()),
            (Table::Messages, "true".to_owned()),
            (Table::Metrics, timers::of_requests()),
            (Table::Samples, histograms::of_requests()),
        ];
        let count = |(table, wanted): (Table, String)| {
            let name = table.name();
            union(&times, &|time| {
                format!(
                    "select '{name}' as source, time_bucket(interval '3600 seconds', timestamp) as at, count(*) as n \
                     from {name} where {} and {wanted} group by 2",
                    within(time)
                )
            })
        };
        let sql = conditions.map(count).join(" union all ");
        let counted = select(warehouse, sql, |row| {
            let table = Table::from_name(&row.text("source")?).ok_or_else(|| Error::from_column("source"))?;
            Ok(((table.name(), row.time("at")?), row.number("n")? as u64))
        });
        Ok(Survey { rows: counted.await?.into_iter().collect(), times })
    }

    fn hours(&self, table: Table, time: &Range<Micros>) -> impl Iterator<Item = u64> {
        let hours = (table.name(), hour_of(time.start))..(table.name(), time.end.max(time.start));
        self.rows.range(hours).map(|(_, rows)| *rows)
    }

    /// Returns the number of rows in the hours that overlap `times`.
    pub(super) fn count(&self, table: Table, times: &[Range<Micros>]) -> u64 {
        times.iter().flat_map(|time| self.hours(table, time)).sum()
    }

    /// False if all of `times` were counted, and have no rows.
    pub(super) fn may_have_rows(&self, table: Table, times: &[Range<Micros>]) -> bool {
        !covers(&self.times, times) || times.iter().any(|time| self.hours(table, time).next().is_some())
    }

    /// False if a judgement that ends at `end` would find no row, not even on its earliest day.
    pub(crate) fn has_rows_before(&self, end: Micros) -> bool {
        let time = end - (DAYS[DAYS.len() - 1] + 1) * DAY..end;
        TABLES.into_iter().any(|table| self.hours(table, &time).next().is_some())
    }
}

pub(super) fn hour_of(at: Micros) -> Micros {
    at.div_euclid(HOUR) * HOUR
}

/// Sorts time ranges, and joins those that overlap or touch.
pub(super) fn merged(times: impl Iterator<Item = Range<Micros>>) -> Vec<Range<Micros>> {
    let mut times = Vec::from_iter(times);
    times.sort_by_key(|time| time.start);
    times.dedup_by(|next, first| {
        let is_joined = next.start <= first.end;
        if is_joined {
            first.end = first.end.max(next.end);
        }
        is_joined
    });
    times
}

/// True if each of `inner` lies within one of `outer`.
pub(super) fn covers(outer: &[Range<Micros>], inner: &[Range<Micros>]) -> bool {
    inner.iter().all(|inner| outer.iter().any(|outer| outer.start <= inner.start && inner.end <= outer.end))
}
