//! Builds the query for the [`Figures`] of spans by minute, and parses its rows.
//!
//! The query is shaped so that it rarely reads the spans themselves. The query engine caches the result of an aggregate
//! for each stored Parquet object, and can reuse it for any time range if the range appears only as a filter. An object
//! that is not cached yet is answered from its tallies. That works only while the tallies have every key that the query
//! groups by.
use super::operations::Chosen;
use super::warehouse::{Error, Row};
use crate::judge::baseline::Durations;
use crate::judge::figures::{Bin, Figures, Micros, Minutes};
use crate::judge::system::{Operation, Operations};
use crate::judge::tally::BAD_MIN;
use crate::version::ENVIRONMENT_OF_SPAN;
use metlog_model::time::SECOND;
use std::collections::BTreeMap;

/// Returns the columns that [`sql`] needs from a span. The name and the duration count only for spans that meet the SQL
/// condition `is_timed`. `chosen` has the span names that count as separate operations; a service's other, *rare* names
/// are pooled into one.
pub(super) fn of_span(is_timed: &str, chosen: &Chosen) -> String {
    format!(
        "service, {ENVIRONMENT_OF_SPAN} as environment, case when {is_timed} then {} else '' end as span_name, \
         timestamp, coalesce(1.0 / nullif(sampling_probability, 0.0), 1.0) as weight, status = 'error' as is_error, \
         duration_nanos, ({is_timed}) as is_timed",
        chosen.span_name()
    )
}

/// Returns a query with one row for each time bucket, service, environment, operation and combination of further
/// `keys`. `rows` is a subquery with the `keys` and the columns of [`of_span`]. Each result row also has the time of
/// the first successful span, as `first_success`.
pub(super) fn sql(rows: &str, keys: &[&str], chosen: &Chosen, bucket: Micros) -> String {
    let keys = [&["service", "environment"], keys].concat().join(", ");
    let seconds = bucket / SECOND;
    let bins = format!(
        "select {keys}, span_name, time_bucket(interval '{seconds} seconds', timestamp) as at, \
           case when is_timed then duration_bucket(duration_nanos) end as bin, sum(weight) as n, \
           sum(weight) filter (where is_error) as errors, count(*) as stored, \
           count(*) filter (where is_error) as stored_errors, avg(duration_nanos) / 1e6 as mean, \
           min(timestamp) as earliest, max(timestamp) as latest, \
           min(timestamp) filter (where not is_error) as first_success \
         from ({rows}) group by {keys}, span_name, at, bin"
    );
    let sums = "sum(n) as n, sum(errors) as errors, sum(stored) as stored, sum(stored_errors) as stored_errors, \
         min(earliest) as earliest, max(latest) as latest, min(first_success) as first_success";
    let by_operation = match chosen.operation() {
        None => bins,
        Some(operation) => format!(
            "select *, operation as span_name from ( \
               select {keys}, {operation} as operation, at, bin, {sums}, sum(mean * stored) / sum(stored) as mean \
               from ({bins}) group by {keys}, operation, at, bin)"
        ),
    };
    format!(
        "select {keys}, span_name, at, {sums}, \
           string_agg(concat_ws('', round(mean, 6), ':', n, ':', errors), ' ') filter (where bin is not null) as bins \
         from ({by_operation}) group by {keys}, span_name, at"
    )
}

/// A row of [`sql`].
pub(super) struct Counted {
    pub(super) service: String,
    pub(super) operation: Operation,
    /// The name of the spans, if they are too rare to be an operation of their own. Otherwise empty.
    pub(super) rare_name: String,
    pub(super) at: Micros,
    pub(super) figures: Figures,
}

impl Counted {
    pub(super) fn from_row(row: &Row<'_>, chosen: &Chosen) -> Result<Counted, Error> {
        let bin = |text: &str| {
            let (ms, counts) = text.split_once(':')?;
            let (count, failed) = counts.split_once(':')?;
            let failed = if failed.is_empty() { 0.0 } else { failed.parse().ok()? };
            Some(Bin { ms: ms.parse().ok()?, count: count.parse().ok()?, failed })
        };
        let figures = Figures {
            count: row.number("n")?,
            errors: row.number("errors")?,
            stored: row.number("stored")?,
            stored_errors: row.number("stored_errors")?,
            first: row.time("earliest")?,
            last: row.time("latest")?,
            bins: row.text("bins")?.split(' ').filter_map(bin).collect(),
        };
        let service = row.text("service")?;
        let mut name = row.text("span_name")?;
        let rare_name = if chosen.contains(&service, &name) { String::new() } else { std::mem::take(&mut name) };
        let operation = Operation { environment: row.text("environment")?, name };
        Ok(Counted { service, operation, rare_name, at: row.time("at")?, figures })
    }

    pub(super) fn add_to(&self, operations: &mut Operations) {
        operations.entry(self.operation.clone()).or_default().entry(self.at).or_default().add(&self.figures);
    }
}

/// Gives a rare span name its own operation if all its requests are slow compared with the service's other rare names.
/// If the name stayed pooled with those, a few of its requests in a row, for example to an export that is always slow,
/// would look like a slowdown.
pub(super) fn separate_slow_names<'r>(requests: impl Iterator<Item = &'r mut Counted>) {
    let mut pools: BTreeMap<(String, Operation), Vec<&mut Counted>> = BTreeMap::new();
    for row in requests.filter(|row| !row.rare_name.is_empty()) {
        pools.entry((row.service.clone(), row.operation.clone())).or_default().push(row);
    }
    for mut pool in pools.into_values() {
        let mut minutes = Minutes::new();
        for row in &pool {
            minutes.entry(row.at).or_default().add(&row.figures);
        }
        let Some(limit) = Durations::from_recent(&minutes, Micros::MIN).map(Durations::limit) else { continue };
        pool.sort_unstable_by(|one, two| one.rare_name.cmp(&two.rare_name));
        for rows in pool.chunk_by_mut(|one, two| one.rare_name == two.rare_name) {
            let all = Figures::sum(rows.iter().map(|row| &row.figures));
            if all.stored >= BAD_MIN && all.bins.iter().all(|bin| bin.ms > limit) {
                for row in rows {
                    row.operation.name = std::mem::take(&mut row.rare_name);
                }
            }
        }
    }
}
