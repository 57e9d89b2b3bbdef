//! Computes the one-line summaries that a list of traces shows, without loading whole traces.
use super::load::IN_HALVES;
use super::{Columns, SpanScan, Traces, sql, text, undated};
use crate::error::{Error, ErrorKind};
use crate::trace::{Status, Trace, TraceId};
use metlog_runtime::boxed;
use std::collections::{BTreeMap, HashMap};

/// For up to this many traces, the spans are fetched and added up in this process, which saves planning a query.
const FEW_TRACES_MAX: usize = 100;
/// If the traces have more spans than this in total, a SQL query adds them up instead.
const FEW_SPANS_MAX: usize = 10_000;

/// A service's span counts within a trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceCount {
    /// The name of the service.
    pub name: String,
    /// The number of spans that the service has in the trace.
    pub spans: u64,
    /// How many of the service's spans have the status `error`.
    pub errors: u64,
}

/// A one-line summary of a trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Summary {
    /// The id of the summarised trace.
    pub id: TraceId,
    /// The service of the root span, or empty if there is no root.
    pub root_service: String,
    /// The operation name of the root span, or empty if there is no root.
    pub root_name: String,
    /// When the trace's first span began, in nanoseconds since 1970.
    pub start: u64,
    /// When the trace's last span ended, in nanoseconds since 1970.
    pub end: u64,
    /// The number of spans in the trace.
    pub spans: u64,
    /// How many of the spans have the status `error`.
    pub errors: u64,
    /// The number of spans whose parent is missing. Zero unless the caller asked for this count.
    pub orphans: u64,
    /// The services in the trace, by descending span count.
    pub services: Vec<ServiceCount>,
}

impl Summary {
    /// Summarises a trace whose spans are at hand.
    pub(super) fn from_trace(trace: &Trace) -> Summary {
        let mut counts: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for span in &trace.spans {
            let (spans, errors) = counts.entry(&span.service).or_default();
            *spans += 1;
            *errors += u64::from(span.status == Status::Error);
        }
        let count = |(name, (spans, errors)): (&str, _)| ServiceCount { name: name.to_owned(), spans, errors };
        let mut services: Vec<ServiceCount> = counts.into_iter().map(count).collect();
        services.sort_by_key(|service| std::cmp::Reverse(service.spans));

        let root = trace.root().map(|root| &trace.spans[root]);
        Summary {
            id: trace.id,
            root_service: root.map(|root| root.service.clone()).unwrap_or_default(),
            root_name: root.map(|root| root.name.clone()).unwrap_or_default(),
            start: trace.start(),
            end: trace.end(),
            spans: trace.spans.len() as u64,
            errors: services.iter().map(|service| service.errors).sum(),
            orphans: 0,
            services,
        }
    }

    /// Returns the nanoseconds from the first span's start to the last span's end.
    pub fn duration(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }
}

/// Totals for some or all of the spans that one service has in a trace.
struct Share {
    id: TraceId,
    service: ServiceCount,
    start: u64,
    end: u64,
    /// The start and the name of the earliest root among these spans.
    root: Option<(i64, String)>,
    /// True if some of these spans are halves, whose hosts' clocks may differ, or may be undated. [`Traces::join_times`]
    /// must then correct the trace's start and end.
    has_doubtful_times: bool,
}

impl Share {
    /// Adds these totals to `summary`. `root_start` is the start of the root that `summary` names so far, and an
    /// earlier root replaces that root.
    fn add_to(self, summary: &mut Summary, root_start: &mut i64) {
        summary.start = summary.start.min(self.start);
        summary.end = summary.end.max(self.end);
        summary.spans += self.service.spans;
        summary.errors += self.service.errors;
        if let Some((start, name)) = self.root
            && start < *root_start
        {
            *root_start = start;
            summary.root_name = name;
            summary.root_service.clone_from(&self.service.name);
        }
        match summary.services.iter_mut().find(|known| known.name == self.service.name) {
            Some(known) => {
                known.spans += self.service.spans;
                known.errors += self.service.errors;
            }
            None => summary.services.push(self.service),
        }
    }
}

impl Traces {
    /// Returns the summaries of the traces `ids`, in the same order. An id without a trace is ignored.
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

    /// Adds the summaries of the traces `ids` to `to`, each with the start time of the root that it names.
    async fn summarize(&self, ids: &[TraceId], to: &mut HashMap<TraceId, (Summary, i64)>) -> Result<(), Error> {
        let shares = match self.shares_by_span(ids).await? {
            Some(shares) => shares,
            None => self.shares_by_service(ids).await?,
        };
        let mut doubtful = Vec::new();
        for share in shares {
            let Share { id, start, end, .. } = share;
            doubtful.extend(share.has_doubtful_times.then_some(id));
            let new = || (Summary { id, start, end, ..Summary::default() }, i64::MAX);
            let (summary, root_start) = to.entry(id).or_insert_with(new);
            share.add_to(summary, root_start);
        }
        doubtful.sort_unstable();
        doubtful.dedup();
        if doubtful.is_empty() { Ok(()) } else { self.join_times(&doubtful, to).await }
    }

    /// Returns one share per span, without planning a query, or `None` if there are too many traces or spans.
    async fn shares_by_span(&self, ids: &[TraceId]) -> Result<Option<Vec<Share>>, Error> {
        if ids.len() > FEW_TRACES_MAX {
            return Ok(None);
        }
        let names = [
            "trace_id",
            "parent_span_id",
            "service",
            "name",
            "status",
            "source",
            "start_unix_nanos",
            "duration_nanos",
            "received_at",
        ];
        let columns = Some(names.map(str::to_owned).into());
        let scan = SpanScan { columns, conditions: vec![sql::of_traces(ids)], limit: FEW_SPANS_MAX + 1 };
        let found = match self.scan(scan).await {
            Ok(found) if found.rows() <= FEW_SPANS_MAX => found,
            Err(error) if error.kind != ErrorKind::Limit => return Err(error),
            Ok(_) | Err(_) => return Ok(None),
        };
        let mut shares = Vec::new();
        for batch in &found.batches {
            let columns = Columns(batch);
            let ids = columns.texts("trace_id")?;
            let parents = columns.texts("parent_span_id")?;
            let services = columns.texts("service")?;
            let names = columns.texts("name")?;
            let statuses = columns.texts("status")?;
            let sources = columns.texts("source")?;
            let durations = columns.numbers("duration_nanos")?;
            let received = columns.numbers("received_at")?;
            for (row, start) in columns.numbers("start_unix_nanos")?.into_iter().enumerate() {
                let Some(id) = TraceId::parse(text(&ids, row)) else { continue };
                let errors = u64::from(text(&statuses, row) == "error");
                let name = text(&names, row);
                shares.push(Share {
                    id,
                    service: ServiceCount { name: text(&services, row).to_owned(), spans: 1, errors },
                    start: start.cast_unsigned(),
                    end: start.saturating_add(durations[row].max(0)).cast_unsigned(),
                    root: (text(&parents, row).is_empty() && !name.is_empty()).then(|| (start, name.to_owned())),
                    has_doubtful_times: text(&sources, row) == IN_HALVES || undated::is_possible(start, received[row]),
                });
            }
        }
        Ok(Some(shares))
    }

    /// Returns one share for each service of each trace, aggregated in SQL.
    async fn shares_by_service(&self, ids: &[TraceId]) -> Result<Vec<Share>, Error> {
        let query = format!(
            "select trace_id, service, count(*) as spans, sum(case when status = 'error' then 1 else 0 end) as errors, \
               min(start_unix_nanos) as first, max(start_unix_nanos + greatest(coalesce(duration_nanos, 0), 0)) as last, \
               min(case when parent_span_id = '' then start_unix_nanos end) as root_start, \
               arg_min(name, case when parent_span_id = '' then start_unix_nanos end) as root_name, \
               sum(case when source = '{IN_HALVES}' or start_unix_nanos = 0 or timestamp = received_at \
                 then 1 else 0 end) as doubtful \
             from spans where {} group by trace_id, service",
            sql::of_traces(ids)
        );
        let mut shares = Vec::new();
        for batch in &self.sql(query).await?.batches {
            let columns = Columns(batch);
            let ids = columns.texts("trace_id")?;
            let services = columns.texts("service")?;
            let names = columns.texts("root_name")?;
            let [spans, errors, first, last] =
                ["spans", "errors", "first", "last"].map(|name| columns.numbers(name).unwrap_or_default());
            let root_starts = columns.numbers("root_start")?;
            let doubtful = columns.numbers("doubtful")?;
            for row in 0..batch.num_rows() {
                let Some(id) = TraceId::parse(text(&ids, row)) else { continue };
                let name = text(&names, row);
                shares.push(Share {
                    id,
                    service: ServiceCount {
                        name: text(&services, row).to_owned(),
                        spans: spans[row].unsigned_abs(),
                        errors: errors[row].unsigned_abs(),
                    },
                    start: first[row].cast_unsigned(),
                    end: last[row].cast_unsigned(),
                    root: (!name.is_empty()).then(|| (root_starts[row], name.to_owned())),
                    has_doubtful_times: doubtful[row] > 0,
                });
            }
        }
        Ok(shares)
    }

    /// Recomputes the start and end of these traces' summaries, with each pair of halves joined into one span, and
    /// without undated spans.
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
