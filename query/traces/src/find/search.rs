//! Searches for traces. A search considers every match in the time range, sorts the matches, and returns one page of
//! them.
//!
//! Each matching trace gets a *rank*, and the smallest ranks come first. For "newest first", the rank is the negated
//! start of the trace's latest matching span. Some orders and conditions concern whole traces, such as "longest first"
//! or a minimum trace duration. These use the traces' summaries: their rows in the table `trace_summaries`, which has
//! times and counts of spans.
//!
//! The cheapest sufficient method is used:
//!
//! 1. If a search by tags (attribute values) matches few spans, all matches are fetched and ranked here.
//! 2. If the newest matching spans already decide the page, only these spans are fetched.
//! 3. Otherwise a SQL query ranks all traces. If memory is short, the query runs in several *passes*, each over some of
//!    the traces.
use super::load::IN_HALVES;
use super::{Columns, Found, SpanScan, Traces, sql, tag_condition, tags, text};
use crate::error::Error;
use crate::filter::Filter;
use crate::output::Batches;
use crate::trace::TraceId;
use metlog_runtime::boxed;
use std::collections::{HashMap, HashSet};

/// How far before or after the search range a span still counts when comparing traces by duration or size, in
/// nanoseconds.
const MARGIN_NANOS: u64 = 24 * HOUR_NANOS;
const HOUR_NANOS: u64 = 3_600 * 1_000_000_000;

/// A search for the newest traces goes back in stretches of these lengths, and then through the rest of the range,
/// until the page is full.
const STRETCH_NANOS: [u64; 3] = [HOUR_NANOS / 12, 2 * HOUR_NANOS, 24 * HOUR_NANOS];

/// Up to this many spans with the requested tags are ranked in this process, which saves planning a query.
const FEW_SPANS_MAX: usize = 2_000;
/// A search with more tags runs as a SQL query, so that the usual checks on a query's complexity apply.
const FEW_TAGS_MAX: usize = 8;

/// A search for the newest traces first reads this many of the newest spans per requested trace.
const SPANS_A_TRACE: usize = 40;
/// If [`SPANS_A_TRACE`] would give more spans than this, the search ranks all traces instead.
const NEWEST_SPANS_MAX: usize = 20_000;

/// A SQL aggregate that computes a trace's duration from the trace's summaries.
pub(super) const DURATION: &str = "coalesce(max(end_unix_nanos) - min(start_unix_nanos), 0)";

/// The order in which a search returns traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Order {
    /// The trace with the latest matching span comes first.
    #[default]
    Newest,
    /// The trace with the earliest matching span comes first.
    Oldest,
    /// The trace with the longest duration comes first.
    Longest,
    /// The trace with the shortest duration comes first.
    Shortest,
    /// The trace with the most spans comes first.
    MostSpans,
    /// The trace with the most failed spans comes first.
    MostErrors,
}

impl Order {
    /// All sort orders.
    pub const ALL: [Order; 6] =
        [Order::Newest, Order::Oldest, Order::Longest, Order::Shortest, Order::MostSpans, Order::MostErrors];

    /// Returns the order's name, as used in URLs.
    pub const fn name(self) -> &'static str {
        match self {
            Order::Newest => "newest",
            Order::Oldest => "oldest",
            Order::Longest => "longest",
            Order::Shortest => "shortest",
            Order::MostSpans => "spans",
            Order::MostErrors => "errors",
        }
    }

    /// Returns the order with this name, or `None` if the name is unknown.
    pub fn from_name(name: &str) -> Option<Order> {
        Order::ALL.into_iter().find(|order| order.name() == name)
    }

    /// Returns a SQL aggregate that is smallest for the trace that comes first. The aggregate is over the trace's
    /// summaries if the order depends on whole traces, and otherwise over the matching spans.
    const fn rank(self) -> &'static str {
        match self {
            Order::Newest => "-max(start_unix_nanos)",
            Order::Oldest => "min(start_unix_nanos)",
            Order::Longest => "coalesce(min(start_unix_nanos) - max(end_unix_nanos), 0)",
            Order::Shortest => DURATION,
            Order::MostSpans => "-sum(spans)",
            Order::MostErrors => "-sum(errors)",
        }
    }

    /// Returns true if the order depends on whole traces, and not just on the matching spans.
    const fn is_of_traces(self) -> bool {
        !matches!(self, Order::Newest | Order::Oldest)
    }
}

/// The criteria and paging of a search. A trace is found if a single span matches all the criteria on spans.
#[derive(Debug, Clone, Default)]
pub struct Search {
    /// The span's service. `None` matches any service.
    pub service: Option<String>,
    /// The span's operation name. `None` matches any operation.
    pub operation: Option<String>,
    /// Keys and values that must each be on the span or on its scope, resource, events or links. Values are compared as
    /// text.
    pub tags: Vec<(String, String)>,
    /// A further condition on the span, in the filter language in which users write searches.
    pub filter: Option<Filter>,
    /// Extra SQL conditions written by the calling code; never user input.
    pub more: Vec<String>,
    /// The earliest start of the span, in nanoseconds since 1970.
    pub from: u64,
    /// The latest start of the span, inclusive, in nanoseconds since 1970.
    pub until: u64,
    /// Minimum span duration, in nanoseconds.
    pub duration_min: Option<u64>,
    /// Maximum span duration, in nanoseconds.
    pub duration_max: Option<u64>,
    /// Minimum trace duration, in nanoseconds.
    pub trace_min: Option<u64>,
    /// Maximum trace duration, in nanoseconds.
    pub trace_max: Option<u64>,
    /// The order of the results, which also decides which traces are on the page.
    pub order: Order,
    /// How many traces to return.
    pub limit: usize,
    /// How many traces to skip, in sort order.
    pub offset: usize,
}

impl Search {
    /// Returns the SQL condition that a span must match.
    pub fn condition(&self) -> String {
        sql::all(&[vec![sql::within(self.from, self.until)], self.criteria()].concat())
    }

    /// Like [`Search::condition`], but without the time range, for callers that have a range of their own.
    pub(crate) fn condition_at_any_time(&self) -> String {
        sql::all(&self.criteria())
    }

    fn criteria(&self) -> Vec<String> {
        let mut conditions = Vec::new();
        conditions.extend(self.service.iter().map(|service| sql::of_services(&[service])));
        conditions.extend(self.operation.iter().map(|name| format!("name = {}", sql::literal(name))));
        conditions.extend(self.duration_min.map(|nanos| format!("duration_nanos >= {nanos}")));
        conditions.extend(self.duration_max.map(|nanos| format!("duration_nanos <= {nanos}")));
        conditions.extend(self.tags.iter().map(|(key, value)| tag_condition::condition(key, value)));
        conditions.extend(self.filter.iter().filter(|f| !f.is_all()).map(|filter| format!("({})", filter.to_sql())));
        conditions.extend(self.more.iter().cloned());
        conditions
    }

    /// Returns the SQL clauses `from … group by … having …` over the summaries of the traces that have a matching span
    /// and the requested duration. `summaries` is the query for the summaries, and `of_pass` is the condition on
    /// `trace_id` that selects the traces of one pass.
    pub(super) fn whole_traces(&self, summaries: &str, of_pass: &str) -> String {
        let least = self.trace_min.map(|nanos| format!("{DURATION} >= {nanos}"));
        let most = self.trace_max.map(|nanos| format!("{DURATION} <= {nanos}"));
        let predicate = sql::all(&least.into_iter().chain(most).collect::<Vec<_>>());
        format!(
            "from ({}) matches join ({summaries}) summaries on matched = trace_id \
             group by trace_id having {predicate}",
            self.matches(of_pass)
        )
    }

    /// Returns SQL with one row per trace that has a matching span. `matched` is the trace id, `by_time` is the rank if
    /// the order is by time, and `first_match` is the time of the first matching span.
    fn matches(&self, of_pass: &str) -> String {
        let rank = if self.order.is_of_traces() { "0" } else { self.order.rank() };
        let condition = self.condition();
        format!(
            "select trace_id as matched, {rank} as by_time, min(timestamp) as first_match \
             from spans where {condition} and {of_pass} group by trace_id"
        )
    }

    /// Returns true if the search limits the duration of whole traces, which no condition on single spans can express.
    pub fn has_trace_duration(&self) -> bool {
        self.trace_min.is_some() || self.trace_max.is_some()
    }

    fn needs_durations(&self) -> bool {
        self.has_trace_duration() || matches!(self.order, Order::Longest | Order::Shortest)
    }

    /// Returns SQL for the summaries of all traces that the search may find.
    ///
    /// Some senders report a call as two halves. The two hosts' clocks may differ, and a stored summary takes its start
    /// and end from both, so its duration can be wrong. If the range `has_halves` and durations affect the result, the
    /// summaries are therefore computed from the spans, with each pair of halves joined.
    pub(super) fn summaries_around(&self, has_halves: bool) -> String {
        let around = sql::near(self.from.saturating_sub(MARGIN_NANOS), self.until.saturating_add(MARGIN_NANOS));
        match has_halves && self.needs_durations() {
            true => sql::joined_summaries(&around),
            false => format!("select * from trace_summaries where {around}"),
        }
    }

    /// Returns the number of traces up to the end of the page, including the skipped traces.
    pub(super) fn end(&self) -> usize {
        self.offset.saturating_add(self.limit).min(isize::MAX.unsigned_abs())
    }

    /// Returns the aggregate over [`Search::whole_traces`] that is smallest for the trace that comes first.
    pub(super) fn whole_rank(&self) -> &'static str {
        if self.order.is_of_traces() { self.order.rank() } else { "min(by_time)" }
    }

    /// Sorts traces by rank, and returns the ids on the requested page.
    pub(super) fn page(&self, mut ranked: Vec<(i64, TraceId)>) -> Vec<TraceId> {
        ranked.sort_unstable();
        ranked.into_iter().skip(self.offset).take(self.limit).map(|(_, id)| id).collect()
    }

    /// Returns SQL for the top-ranked traces of one pass, with the columns `trace_id` and `rank`.
    fn sql(&self, summaries: &str, of_pass: &str) -> String {
        let ranked = match self.order.is_of_traces() || self.has_trace_duration() {
            true => format!("trace_id, {} as rank {}", self.whole_rank(), self.whole_traces(summaries, of_pass)),
            false => format!("matched as trace_id, by_time as rank from ({})", self.matches(of_pass)),
        };
        format!("select {ranked} order by 2, 1 limit {}", self.end())
    }

    /// Splits the time range into stretches to search in turn, newest first. Only a search for the newest traces gets
    /// more than one. A trace found in one stretch ranks before every trace that only later stretches find, so the
    /// search can stop once the page is full.
    fn stretches(&self) -> Vec<(u64, u64)> {
        let mut stretches = Vec::new();
        let mut until = self.until;
        if self.order == Order::Newest && !self.has_trace_duration() {
            for nanos in STRETCH_NANOS {
                // Spans are stored by the hour. Long stretches begin at whole hours, so that no object is read for two
                // stretches.
                let from = until.saturating_sub(nanos);
                let from = if nanos > HOUR_NANOS { from - from % HOUR_NANOS } else { from };
                if from > self.from.saturating_add(nanos) {
                    stretches.push((from, until));
                    until = from - 1;
                }
            }
        }
        stretches.push((self.from, until));
        stretches
    }
}

impl Traces {
    /// Loads the requested page of matching spans, instead of traces, in sort order.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn found_spans(&self, search: &Search) -> Result<Found, Error> {
        let order = match search.order {
            Order::Oldest => "start_unix_nanos asc",
            Order::Longest => "duration_nanos desc nulls last",
            Order::Shortest => "duration_nanos asc",
            Order::MostErrors => "(status = 'error') desc, start_unix_nanos desc",
            Order::Newest | Order::MostSpans => "start_unix_nanos desc",
        };
        let mut condition = search.condition();
        if search.has_trace_duration() {
            let summaries = search.summaries_around(self.has_halves(search).await?);
            let traces = search.whole_traces(&summaries, "true");
            condition = format!("{condition} and trace_id in (select trace_id {traces})");
        }
        self.spans_by(&condition, order, search.limit, search.offset).await
    }

    /// Returns the ids of the traces on the requested page, and the reason if the result is partial.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn search(&self, search: &Search) -> Result<(Vec<TraceId>, Option<String>), Error> {
        let mut ranks = HashMap::new();
        let mut partial = None;
        for (from, until) in search.stretches() {
            let stretch = Search { from, until, ..search.clone() };
            // Try the three methods of the module's comment in order. Each gives rows with a trace id, and a `column`
            // that becomes the rank when multiplied by `sign`.
            let (found, column, sign) = match self.few_matches(&stretch).await? {
                Some(spans) => (spans, "start_unix_nanos", if search.order == Order::Newest { -1 } else { 1 }),
                None => {
                    let halves_matter = stretch.needs_durations() || !stretch.tags.is_empty();
                    let has_halves = halves_matter && self.has_halves(&stretch).await?;
                    let summaries = stretch.summaries_around(has_halves);
                    let stretch = if has_halves { tags::across_halves(stretch) } else { stretch };
                    match self.newest_matches(&stretch).await? {
                        Some(spans) => (spans, "start_unix_nanos", -1),
                        None => (self.in_passes(1, |of_pass| stretch.sql(&summaries, of_pass)).await?, "rank", 1),
                    }
                }
            };
            for batch in &found.batches {
                let ids = Columns(batch).texts("trace_id")?;
                for (row, rank) in Columns(batch).numbers(column)?.into_iter().enumerate() {
                    let rank = rank.saturating_mul(sign);
                    if let Some(id) = TraceId::parse(text(&ids, row)) {
                        ranks.entry(id).and_modify(|best: &mut i64| *best = rank.min(*best)).or_insert(rank);
                    }
                }
            }
            partial = partial.or(found.partial);
            if ranks.len() >= search.end() {
                break;
            }
        }
        Ok((search.page(ranks.into_iter().map(|(id, rank)| (rank, id)).collect()), partial))
    }

    /// Returns the newest matching spans, if these are enough to decide which traces come first. This reads only the
    /// end of the time range, whereas ranking all traces reads the whole range.
    async fn newest_matches(&self, search: &Search) -> Result<Option<Batches>, Error> {
        let limit = search.end().saturating_mul(SPANS_A_TRACE);
        if search.order != Order::Newest || search.has_trace_duration() || limit > NEWEST_SPANS_MAX {
            return Ok(None);
        }
        let condition = search.condition();
        let newest = format!("select trace_id, start_unix_nanos from spans where {condition} order by timestamp desc");
        let found = self.sql(format!("{newest} limit {limit}")).await?;
        let mut spans = Vec::new();
        for batch in &found.batches {
            let ids = Columns(batch).texts("trace_id")?;
            let starts = Columns(batch).numbers("start_unix_nanos")?.into_iter().enumerate();
            spans.extend(starts.map(|(row, start)| (start.div_euclid(1_000), TraceId::parse(text(&ids, row)))));
        }
        // The spans are sorted by `timestamp`, which has only microseconds, but are ranked by nanoseconds. So the limit
        // may have cut off a span that is in the same microsecond as the oldest fetched span, but a few nanoseconds
        // newer. Only the traces with a span in a later microsecond are certain of their place.
        let oldest = spans.iter().map(|(micros, _)| *micros).min();
        let settled: HashSet<_> =
            spans.iter().filter(|(micros, _)| Some(*micros) > oldest).flat_map(|(_, id)| id).collect();
        Ok((spans.len() < limit || settled.len() >= search.end()).then_some(found))
    }

    /// Returns all spans that a plain search by tags matches.
    ///
    /// Returns `None` if a SQL query must rank the traces: if the search is complex, if the spans are many, or if the
    /// range has halves of calls (see [`Search::summaries_around`]). With halves, one tag may be on the client's
    /// half and another on the server's, so that no single row matches.
    async fn few_matches(&self, search: &Search) -> Result<Option<Batches>, Error> {
        let has_more = search.filter.as_ref().is_some_and(|filter| !filter.is_all()) || !search.more.is_empty();
        let is_of_traces = search.order.is_of_traces() || search.has_trace_duration();
        if has_more || is_of_traces || !(1..=FEW_TAGS_MAX).contains(&search.tags.len()) {
            return Ok(None);
        }
        let columns = Some(["trace_id", "start_unix_nanos", "source"].map(str::to_owned).into());
        let conditions = vec![search.condition(), tags::halves(search)];
        let found = self.scan(SpanScan { columns, conditions, limit: FEW_SPANS_MAX + 1 }).await?;
        for batch in &found.batches {
            if Columns(batch).texts("source")?.iter().any(|source| source == Some(IN_HALVES)) {
                return Ok(None);
            }
        }
        Ok((found.rows() <= FEW_SPANS_MAX).then_some(found))
    }
}
