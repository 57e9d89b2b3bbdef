//! Trace search: exact over the whole range, sorted across all matches, and paginated.
use super::load::IN_HALVES;
use super::{Columns, Found, SpanScan, Traces, sql, tags, text};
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

/// A search for the newest traces goes back this far at a time, and then through all the rest, until its page is full.
const WINDOW_NANOS: [u64; 3] = [HOUR_NANOS / 12, 2 * HOUR_NANOS, 24 * HOUR_NANOS];

/// Up to this many spans with the wanted tags are ranked here, which saves planning a query.
const FEW_SPANS_MAX: usize = 2_000;
/// More tags need the checks of a query.
const FEW_TAGS_MAX: usize = 8;

/// A search for the newest traces first reads this many of the newest spans for each, up to a limit.
const SPANS_A_TRACE: usize = 40;
const NEWEST_SPANS_MAX: usize = 20_000;

/// The duration of a trace, from its summaries.
pub(super) const DURATION: &str = "coalesce(max(end_unix_nanos) - min(start_unix_nanos), 0)";

/// The sort order: which trace comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Order {
    /// The trace with the latest matching span.
    #[default]
    Newest,
    /// The one with the earliest.
    Oldest,
    /// The one that took longest.
    Longest,
    /// The one that was quickest.
    Shortest,
    /// The one with the most spans.
    MostSpans,
    /// The one with the most errors.
    MostErrors,
}

impl Order {
    /// All sort orders.
    pub const ALL: [Order; 6] =
        [Order::Newest, Order::Oldest, Order::Longest, Order::Shortest, Order::MostSpans, Order::MostErrors];

    /// Its name in URLs.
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

    /// Looks up an order by name; `None` if unknown.
    pub fn from_name(name: &str) -> Option<Order> {
        Order::ALL.into_iter().find(|order| order.name() == name)
    }

    /// An aggregate by which the first trace is the smallest: over its summaries if the order is of whole traces,
    /// otherwise over its matching spans.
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

    /// True if an order or filter applies to whole traces.
    const fn is_of_traces(self) -> bool {
        !matches!(self, Order::Newest | Order::Oldest)
    }
}

/// Search criteria, all of which a single span must match.
#[derive(Debug, Clone, Default)]
pub struct Search {
    /// Its service; `None` matches any.
    pub service: Option<String>,
    /// Its operation.
    pub operation: Option<String>,
    /// Tags on the span or its scope, resource, events or links, compared as text.
    pub tags: Vec<(String, String)>,
    /// An additional filter.
    pub filter: Option<Filter>,
    /// Extra SQL conditions written by the calling code; never user input.
    pub more: Vec<String>,
    /// Its earliest start, in nanoseconds since 1970.
    pub from: u64,
    /// Its latest start, inclusive.
    pub until: u64,
    /// Minimum span duration, in nanoseconds.
    pub duration_min: Option<u64>,
    /// Maximum span duration.
    pub duration_max: Option<u64>,
    /// Minimum trace duration, in nanoseconds.
    pub trace_min: Option<u64>,
    /// Maximum trace duration.
    pub trace_max: Option<u64>,
    /// The sort order.
    pub order: Order,
    /// How many traces to return.
    pub limit: usize,
    /// How many traces to skip, in sort order.
    pub offset: usize,
}

impl Search {
    /// The SQL condition that a span must match.
    pub fn condition(&self) -> String {
        sql::all(&[vec![sql::within(self.from, self.until)], self.criteria()].concat())
    }

    /// The SQL condition that a span must match apart from the time range, for callers that have a range of their own.
    pub fn condition_at_any_time(&self) -> String {
        sql::all(&self.criteria())
    }

    fn criteria(&self) -> Vec<String> {
        let mut conditions = Vec::new();
        conditions.extend(self.service.iter().map(|service| sql::of_services(&[service])));
        conditions.extend(self.operation.iter().map(|name| format!("name = {}", sql::literal(name))));
        conditions.extend(self.duration_min.map(|nanos| format!("duration_nanos >= {nanos}")));
        conditions.extend(self.duration_max.map(|nanos| format!("duration_nanos <= {nanos}")));
        conditions.extend(self.tags.iter().map(|(key, value)| tags::condition(key, value)));
        conditions.extend(self.filter.iter().filter(|f| !f.is_all()).map(|filter| format!("({})", filter.to_sql())));
        conditions.extend(self.more.iter().cloned());
        conditions
    }

    /// `from … group by … having …` over the summaries of the traces that have a matching span and the wanted duration.
    pub(super) fn whole_traces(&self, summaries: &str, of_pass: &str) -> String {
        let least = self.trace_min.map(|nanos| format!("{DURATION} >= {nanos}"));
        let most = self.trace_max.map(|nanos| format!("{DURATION} <= {nanos}"));
        let wanted = sql::all(&least.into_iter().chain(most).collect::<Vec<_>>());
        format!(
            "from ({}) matches join ({summaries}) summaries on matched = trace_id \
             group by trace_id having {wanted}",
            self.matches(of_pass)
        )
    }

    /// The traces with a matching span as `matched`, their order `by_time`, and the time of their `first_match`.
    fn matches(&self, of_pass: &str) -> String {
        let rank = if self.order.is_of_traces() { "0" } else { self.order.rank() };
        let condition = self.condition();
        format!(
            "select trace_id as matched, {rank} as by_time, min(timestamp) as first_match \
             from spans where {condition} and {of_pass} group by trace_id"
        )
    }

    /// True if it limits the duration of whole traces, which is no condition on spans.
    pub fn has_trace_duration(&self) -> bool {
        self.trace_min.is_some() || self.trace_max.is_some()
    }

    fn needs_durations(&self) -> bool {
        self.has_trace_duration() || matches!(self.order, Order::Longest | Order::Shortest)
    }

    /// The query for the summaries of the traces that it may find. Stored ones mix the clocks of a span's halves, so
    /// they are made afresh if the range has halves, and durations decide the result.
    pub(super) fn summaries_around(&self, has_halves: bool) -> String {
        let around = sql::near(self.from.saturating_sub(MARGIN_NANOS), self.until.saturating_add(MARGIN_NANOS));
        match has_halves && self.needs_durations() {
            true => sql::joined_summaries(&around),
            false => format!("select * from trace_summaries where {around}"),
        }
    }

    /// How many traces there are up to the end of the page.
    pub(super) fn end(&self) -> usize {
        self.offset.saturating_add(self.limit).min(isize::MAX.unsigned_abs())
    }

    /// The aggregate over [`Search::whole_traces`] by which the first trace is the smallest.
    pub(super) fn whole_rank(&self) -> &'static str {
        if self.order.is_of_traces() { self.order.rank() } else { "min(by_time)" }
    }

    /// The requested page of some traces, each with its rank.
    pub(super) fn page(&self, mut ranked: Vec<(i64, TraceId)>) -> Vec<TraceId> {
        ranked.sort_unstable();
        ranked.into_iter().skip(self.offset).take(self.limit).map(|(_, id)| id).collect()
    }

    /// The first traces of a pass, as `trace_id` and `rank`.
    fn sql(&self, summaries: &str, of_pass: &str) -> String {
        let ranked = match self.order.is_of_traces() || self.has_trace_duration() {
            true => format!("trace_id, {} as rank {}", self.whole_rank(), self.whole_traces(summaries, of_pass)),
            false => format!("matched as trace_id, by_time as rank from ({})", self.matches(of_pass)),
        };
        format!("select {ranked} order by 2, 1 limit {}", self.end())
    }

    /// The time range in parts, such that what is found in one comes before everything that only later ones find.
    fn windows(&self) -> Vec<(u64, u64)> {
        let mut windows = Vec::new();
        let mut until = self.until;
        if self.order == Order::Newest && !self.has_trace_duration() {
            for nanos in WINDOW_NANOS {
                // Long windows begin at whole hours, so that no object is read twice.
                let from = until.saturating_sub(nanos);
                let from = if nanos > HOUR_NANOS { from - from % HOUR_NANOS } else { from };
                if from > self.from.saturating_add(nanos) {
                    windows.push((from, until));
                    until = from - 1;
                }
            }
        }
        windows.push((self.from, until));
        windows
    }
}

impl Traces {
    /// The requested page of matching spans, in sort order.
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

    /// The matching traces in sort order, and the reason if the result is partial.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn search(&self, search: &Search) -> Result<(Vec<TraceId>, Option<String>), Error> {
        let mut ranks = HashMap::new();
        let mut partial = None;
        for (from, until) in search.windows() {
            let window = Search { from, until, ..search.clone() };
            let (found, column, sign) = match self.few_matches(&window).await? {
                Some(spans) => (spans, "start_unix_nanos", if search.order == Order::Newest { -1 } else { 1 }),
                None => {
                    let halves_matter = window.needs_durations() || !window.tags.is_empty();
                    let has_halves = halves_matter && self.has_halves(&window).await?;
                    let summaries = window.summaries_around(has_halves);
                    let window = if has_halves { tags::across_halves(window) } else { window };
                    match self.newest_matches(&window).await? {
                        Some(spans) => (spans, "start_unix_nanos", -1),
                        None => (self.in_passes(1, |of_pass| window.sql(&summaries, of_pass)).await?, "rank", 1),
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

    /// The newest spans that a search matches, if they settle which traces come first. Only the end of the time range
    /// is read for them, whereas ranking all traces reads all of it.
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
        // The limit may have cut off spans of the same microsecond as the oldest.
        let oldest = spans.iter().map(|(micros, _)| *micros).min();
        let settled: HashSet<_> =
            spans.iter().filter(|(micros, _)| Some(*micros) > oldest).flat_map(|(_, id)| id).collect();
        Ok((spans.len() < limit || settled.len() >= search.end()).then_some(found))
    }

    /// All spans that a plain search for tags matches, by time; `None` if it takes a query to rank their traces.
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
