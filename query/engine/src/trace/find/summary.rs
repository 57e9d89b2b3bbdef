//! Trace summaries, computed without loading whole traces.
use super::load::IN_HALVES;
use super::{Columns, Traces, sql, text};
use crate::error::Error;
use crate::trace::TraceId;
use metlog_runtime::boxed;
use std::collections::HashMap;

/// A service's span counts within a trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceCount {
    /// Its name.
    pub name: String,
    /// Its spans.
    pub spans: u64,
    /// How many of them are errors.
    pub errors: u64,
}

/// A one-line summary of a trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Summary {
    /// The trace.
    pub id: TraceId,
    /// The root's service; empty if there is no root.
    pub root_service: String,
    /// The root's operation.
    pub root_name: String,
    /// When its first span began, in nanoseconds since 1970.
    pub start: u64,
    /// When its last span ended.
    pub end: u64,
    /// Its spans.
    pub spans: u64,
    /// How many of them are errors.
    pub errors: u64,
    /// The number of spans whose parent is missing, if requested.
    pub orphans: u64,
    /// Its services, by descending span count.
    pub services: Vec<ServiceCount>,
}

impl Summary {
    /// Nanoseconds from its first start to its last end.
    pub fn duration(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }
}

impl Traces {
    /// Trace summaries in the given order, omitting traces that do not exist.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn summaries(&self, ids: &[TraceId], with_orphans: bool) -> Result<Vec<Summary>, Error> {
        let mut summaries: HashMap<TraceId, (Summary, i64)> = HashMap::new();
        for ids in ids.chunks(super::load::IDS_AT_ONCE) {
            self.summarize(ids, &mut summaries).await?;
            if with_orphans {
                self.count_orphans(ids, &mut summaries).await?;
            }
        }
        let mut found = Vec::with_capacity(summaries.len());
        for id in ids {
            if let Some((mut summary, _)) = summaries.remove(id) {
                summary.services.sort_by(|a, b| b.spans.cmp(&a.spans).then_with(|| a.name.cmp(&b.name)));
                found.push(summary);
            }
        }
        Ok(found)
    }

    async fn summarize(&self, ids: &[TraceId], to: &mut HashMap<TraceId, (Summary, i64)>) -> Result<(), Error> {
        let query = format!(
            "select trace_id, service, count(*) as spans, sum(case when status = 'error' then 1 else 0 end) as errors, \
               min(start_unix_nanos) as first, max(start_unix_nanos + greatest(coalesce(duration_nanos, 0), 0)) as last, \
               min(case when parent_span_id = '' then start_unix_nanos end) as root_start, \
               arg_min(name, case when parent_span_id = '' then start_unix_nanos end) as root_name, \
               sum(case when source = '{IN_HALVES}' then 1 else 0 end) as halves \
             from spans where {} group by trace_id, service",
            sql::of_traces(ids)
        );
        let mut with_halves = Vec::new();
        for batch in &self.sql(query).await?.batches {
            let columns = Columns(batch);
            let ids = columns.texts("trace_id")?;
            let services = columns.texts("service")?;
            let names = columns.texts("root_name")?;
            let [spans, errors, first, last] =
                ["spans", "errors", "first", "last"].map(|name| columns.numbers(name).unwrap_or_default());
            let root_starts = columns.numbers("root_start")?;
            let halves = columns.numbers("halves")?;
            for row in 0..batch.num_rows() {
                let Some(id) = TraceId::parse(text(&ids, row)) else { continue };
                with_halves.extend((halves[row] > 0).then_some(id));
                let start = first[row].cast_unsigned();
                let end = last[row].cast_unsigned();
                let spans = spans[row].unsigned_abs();
                let errors = errors[row].unsigned_abs();
                let new = || (Summary { id, start, end, ..Summary::default() }, i64::MAX);
                let (summary, root_start) = to.entry(id).or_insert_with(new);
                summary.start = summary.start.min(start);
                summary.end = summary.end.max(end);
                summary.spans += spans;
                summary.errors += errors;
                let service = text(&services, row).to_owned();
                if !text(&names, row).is_empty() && root_starts[row] < *root_start {
                    *root_start = root_starts[row];
                    summary.root_name = text(&names, row).to_owned();
                    summary.root_service.clone_from(&service);
                }
                summary.services.push(ServiceCount { name: service, spans, errors });
            }
        }
        // A trace has a row for each of its services.
        with_halves.sort_unstable();
        with_halves.dedup();
        if with_halves.is_empty() { Ok(()) } else { self.join_times(&with_halves, to).await }
    }

    /// Gives these traces the times that they have once the halves of their spans are joined.
    async fn join_times(&self, ids: &[TraceId], to: &mut HashMap<TraceId, (Summary, i64)>) -> Result<(), Error> {
        let query = format!(
            "select trace_id, min(start_unix_nanos) as first, max(end_unix_nanos) as last from ({}) \
             where start_unix_nanos is not null group by trace_id",
            sql::joined_summaries(&sql::of_traces(ids))
        );
        for batch in &self.sql(query).await?.batches {
            let columns = Columns(batch);
            let ids = columns.texts("trace_id")?;
            let first = columns.numbers("first")?;
            let last = columns.numbers("last")?;
            for row in 0..batch.num_rows() {
                if let Some((summary, _)) = TraceId::parse(text(&ids, row)).and_then(|id| to.get_mut(&id)) {
                    summary.start = first[row].cast_unsigned();
                    summary.end = last[row].cast_unsigned();
                }
            }
        }
        Ok(())
    }

    async fn count_orphans(&self, ids: &[TraceId], to: &mut HashMap<TraceId, (Summary, i64)>) -> Result<(), Error> {
        let of_traces = sql::of_traces(ids);
        let query = format!(
            "with s as (select trace_id, span_id, parent_span_id from spans where {of_traces}) \
             select c.trace_id, count(*) as orphans from s c where c.parent_span_id != '' and not exists \
               (select 1 from s p where p.trace_id = c.trace_id and p.span_id = c.parent_span_id) group by c.trace_id"
        );
        for batch in &self.sql(query).await?.batches {
            let ids = Columns(batch).texts("trace_id")?;
            let orphans = Columns(batch).numbers("orphans")?;
            for (row, orphans) in orphans.iter().enumerate() {
                let summary = TraceId::parse(text(&ids, row)).and_then(|id| to.get_mut(&id));
                if let Some((summary, _)) = summary {
                    summary.orphans = orphans.unsigned_abs();
                }
            }
        }
        Ok(())
    }
}
