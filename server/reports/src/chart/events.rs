//! Selects the rows behind a chart, by a table and a *search*, which is a filter such as `service=web severity<=3`.
//!
//! Also has the helpers that all kinds of chart share for searches and for buckets.
use super::keys::{InvalidChart, Keys, is_search};
use crate::calendar::{interval, stride};
use crate::range::Range;
use metlog_model::sql::{identifier, string};
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use metlog_model::wire::Severity;
use metlog_read::filter::{Filter, Operator};
use metlog_read::sampling::span_weight;
use metlog_read::{as_typed, extract, labels};
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// Matches a term or a keyword of a search.
pub(super) static WORD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?:"(?:\\"|[^"])*"|[^\s()"])+"#).expect("a constant pattern is valid"));

/// The SQL for the time that decides the bucket of a row of `metrics`. Its `timestamp` is the end of its window, so the
/// row at 10:00:00 belongs to the bucket before 10:00.
pub(super) const LAST_INSTANT: &str = "timestamp - interval '1 microsecond'";
/// In an alert, a group without rows in the time range, such as a service that has fallen silent, counts as 0 if the
/// group has had rows since this time. Otherwise the group would be missing from the result.
pub(super) const SEEN_SINCE: &str = ":from - interval '7 days'";

/// Maximum points per chart: the pixel width of a wide screen.
pub const POINTS_MAX: usize = 4_000;

/// Returns the bucket length in seconds that the user chose, or `None` if that length would give more than
/// [`POINTS_MAX`] buckets.
pub(super) fn fitting(chosen: Option<i64>, range: &Range) -> Option<i64> {
    chosen.filter(|every| (range.end - range.start) / SECOND / every <= POINTS_MAX as i64)
}

/// Returns the bucket length of a heat map: the chosen one, unless the map's cells would be too narrow to see.
pub(super) fn of_heat_map(chosen: Option<i64>, range: &Range) -> i64 {
    chosen.filter(|every| *every >= range.bucket_seconds(400)).unwrap_or(range.bucket_seconds(60))
}

/// The kind of rows that a chart counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// Log messages.
    Logs,
    /// The spans of traces.
    Spans,
    /// The increments of counters, and the samples of the timers that a search asks for.
    Counters,
    /// The rows of the [report that the keys name](Keys::report). Its columns are the fields.
    Report,
}

impl Source {
    /// Reads the key `of`. The default is `logs`, and any unknown value is the name of a report.
    pub fn from_keys(keys: &Keys) -> Source {
        let Some(of) = keys.get("of").map(str::trim) else { return Source::Logs };
        let stored = [Source::Logs, Source::Spans, Source::Counters];
        stored.into_iter().find(|source| source.name() == of).unwrap_or(Source::Report)
    }

    /// Returns the word for the source's rows. Except for a report, it is also the value of the key `of`.
    pub fn name(self) -> &'static str {
        match self {
            Source::Logs => "logs",
            Source::Spans => "spans",
            Source::Counters => "counters",
            Source::Report => "rows",
        }
    }

    /// Returns the table that holds the source's rows. A report's are treated like messages.
    pub fn table(self) -> Table {
        match self {
            Source::Logs | Source::Report => Table::Messages,
            Source::Spans => Table::Spans,
            Source::Counters => Table::Metrics,
        }
    }
}

impl Keys {
    /// Creates the keys of a chart that counts a report's rows.
    pub fn from_report(name: &str) -> Keys {
        let keys = Keys::new([("of", name)]);
        if keys.report() == Some(name) { keys } else { keys.with("of", &format!("reports.{name}")) }
    }

    /// Returns the name of the report whose rows the chart reads, if any. With the prefix `reports.`, even a report
    /// called `logs` can be named.
    pub fn report(&self) -> Option<&str> {
        let has_source = matches!(self.kind(), "measure" | "ratio" | "histogram" | "funnel" | "retention");
        let of = self.get("of").filter(|_| has_source && Source::from_keys(self) == Source::Report)?.trim();
        Some(of.strip_prefix("reports.").unwrap_or(of))
    }
}

/// Returns what follows `from` in a query for a report's rows in the time range. It ends with a `where` clause.
pub fn rows_of_report(name: &str) -> String {
    report_between(name, ":from", ":to")
}

/// The report runs for the times that the chart reads, which for a funnel reach beyond the time range. Its `timestamp`
/// gets the type that it has in the stored tables, since a funnel counts in µs.
fn report_between(name: &str, start: &str, end: &str) -> String {
    format!(
        "(select * replace (cast(timestamp as timestamptz(6)) as timestamp)\n       \
           from reports.{}(\"from\" => {start}, \"to\" => {end}))\n      \
         where timestamp >= {start} and timestamp < {end}",
        identifier(name)
    )
}

/// The rows of a source that match a search.
#[derive(Debug, Clone)]
pub struct Events {
    /// The kind of rows, from the key `of`.
    pub source: Source,
    /// The name of the report, if that is the source.
    pub report: Option<String>,
    /// The search that the rows must match, from the key `filter`.
    pub filter: Filter,
    /// True if any of the chart's searches [asks for timers](asks_for_timers).
    pub(super) reads_timers: bool,
}

/// A timer's samples are no increments, so a chart of counters has them only for a search that chooses metrics by
/// their name or kind, as in a ratio of `name=errors` to `name=request_time`. Ruling names out chooses none.
fn asks_for_timers(search: &Filter) -> bool {
    let chooses = |term: &Filter| {
        labels::is_of_names(term)
            && term.as_comparison().is_none_or(|it| matches!(it.operator, Operator::Equal | Operator::Matches))
    };
    let parts = Vec::from_iter(search.parts().iter().map(Filter::to_string));
    let words = parts.iter().filter(|part| !part.starts_with("not ")).flat_map(|part| WORD.find_iter(part));
    words.filter_map(|word| Filter::parse(Table::Metrics, word.as_str()).ok()).any(|term| chooses(&term))
}

/// Returns the SQL condition for the kinds of metrics that a chart of counters reads.
fn counted_kinds(has_timers: bool) -> &'static str {
    if has_timers { "kind in ('counter', 'timer')" } else { "kind = 'counter'" }
}

impl Events {
    pub(super) fn from_keys(keys: &Keys) -> Result<Events, InvalidChart> {
        let source = Source::from_keys(keys);
        let mut searches =
            keys.pairs().filter(|(key, _)| is_search(key)).filter_map(|(_, it)| keys.parse_alone(it).ok());
        Ok(Events {
            source,
            report: keys.report().map(str::to_owned),
            filter: keys.filter("filter", source.table())?,
            reads_timers: source == Source::Counters && searches.any(|search| asks_for_timers(&search)),
        })
    }

    /// True if one of the chart's further searches must leave out the timers that another one has asked for.
    pub(super) fn skips_timers(&self, search: &Filter) -> bool {
        self.reads_timers && !asks_for_timers(&self.filter) && !asks_for_timers(search)
    }

    /// Returns the SQL condition for those of the rows that count for one of the chart's further searches.
    pub(super) fn condition(&self, search: &Filter) -> String {
        match self.skips_timers(search) {
            true => format!("({}) and {}", search.to_sql(), counted_kinds(false)),
            false => search.to_sql(),
        }
    }

    /// Returns the SQL condition for the rows of `metrics` that a chart of counters counts for a search.
    pub fn of_counters(&self, search: &Filter) -> String {
        format!("{} and ({})", counted_kinds(self.reads_timers && asks_for_timers(search)), search.to_sql())
    }

    /// Returns the table name and the `where` clause for the rows from `start` until `:to`.
    pub(super) fn since(&self, start: &str) -> String {
        self.between(start, ":to")
    }

    /// Returns the table name and the `where` clause for the rows between two SQL times.
    pub(super) fn between(&self, start: &str, end: &str) -> String {
        let within = match self.source {
            Source::Counters => {
                format!("timestamp > {start} and timestamp <= {end} and {}", counted_kinds(self.reads_timers))
            }
            _ => format!("timestamp >= {start} and timestamp < {end}"),
        };
        let search = if self.filter.is_all() { String::new() } else { format!(" and ({})", self.filter.to_sql()) };
        match &self.report {
            Some(name) => report_between(name, start, end) + &search,
            None => format!("{}\n      where {within}{search}", self.source.table().name()),
        }
    }

    /// Returns the SQL for the start of a row's bucket. `length` is the SQL for the bucket's length.
    pub(super) fn bucket(&self, length: &str) -> String {
        let time = if self.source == Source::Counters { LAST_INSTANT } else { "timestamp" };
        format!("calendar_bucket({length}, {time}, :time_zone)")
    }

    /// Returns the SQL for the number of events that a row stands for, or `None` if that is always one. With
    /// `is_scaled`, a span also counts for the spans that sampling dropped.
    pub(super) fn weight(&self, is_scaled: bool) -> Option<&'static str> {
        match self.source {
            Source::Logs | Source::Report => None,
            Source::Spans => is_scaled.then_some(span_weight(true)),
            Source::Counters => Some("count"),
        }
    }

    /// Appends the search, in words, to a title.
    pub(super) fn titled(&self, title: &str) -> String {
        let search = extract::left_out(&self.filter);
        if search.is_all() { title.to_owned() } else { format!("{title}: {}", in_words(&search)) }
    }
}

/// The SQL for the length of a chart's buckets.
#[derive(Debug, Clone)]
pub(super) struct Buckets {
    pub(super) length: String,
    /// The interval to add to a bucket's start to land in the next bucket. It equals `length`, except that it is 31
    /// days for a month.
    stride: String,
}

impl Buckets {
    pub(super) fn from_seconds(seconds: i64) -> Buckets {
        Buckets { length: interval(seconds), stride: interval(stride(seconds)) }
    }

    /// Creates buckets from an SQL length, such as `:bucket`, which depends on the time range.
    pub(super) fn from_sql(length: &str) -> Buckets {
        Buckets { length: length.to_owned(), stride: length.to_owned() }
    }

    /// Returns the SQL for the end of the bucket at `start`. When the clocks change, a bucket can be an hour longer
    /// than usual. So if adding `stride` lands in the same bucket, the SQL adds another hour.
    pub(super) fn end(&self, start: &str) -> String {
        let Buckets { length, stride } = self;
        let bucket_at = |more: &str| format!("calendar_bucket({length}, {start} + {stride}{more}, :time_zone)");
        format!("coalesce(nullif({}, {start}), {})", bucket_at(""), bucket_at(" + interval '1 hour'"))
    }

    /// Returns the SQL for the seconds of the bucket at `start` that lie in the time range.
    pub(super) fn seconds_covered(&self, start: &str) -> String {
        format!("extract(epoch from least({}, :to) - greatest({start}, :from))", self.end(start))
    }
}

/// Rewords a search for a title: `tokens=paid and fields.status>=500` becomes `paid and status>=500`.
pub fn in_words(filter: &Filter) -> String {
    let shorten = |word: &Captures<'_>| {
        if let Some(severity) = severity_in_words(&word[0]) {
            return severity;
        }
        let prefixes =
            ["tokens=", "token=", "token:", "fields.", "field.", "attributes.", "attribute.", "tags.", "tag."];
        prefixes.iter().find_map(|prefix| word[0].strip_prefix(prefix)).unwrap_or(&word[0]).to_owned()
    };
    WORD.replace_all(&as_typed::text(filter), shorten).into_owned()
}

/// Replaces the number of a severity with its name: `severity<=3` becomes `severity error or worse`.
fn severity_in_words(term: &str) -> Option<String> {
    let comparison = term.strip_prefix("severity")?;
    let (operator, number) = comparison.split_at(comparison.find(|c: char| c.is_ascii_digit())?);
    let name = Severity::find(number)?.name();
    Some(if operator == "<=" { format!("severity {name} or worse") } else { format!("severity{operator}{name}") })
}

/// Returns the search for the rows that match all `searches`. An empty search matches every row.
pub fn all_of(searches: impl IntoIterator<Item = String>) -> String {
    let searches = Vec::from_iter(searches.into_iter().filter(|search| !search.is_empty()));
    if let [one] = searches.as_slice() {
        return one.clone();
    }
    let has_or = |search: &str| search.split([' ', '(', ')']).any(|word| word.eq_ignore_ascii_case("or"));
    Vec::from_iter(searches.into_iter().map(|search| if has_or(&search) { format!("({search})") } else { search }))
        .join(" ")
}

/// If the search selects one service, returns the start of a select list that adds the service as a column. An alert on
/// the chart then has a `service` label, and appears on that service's page.
pub(super) fn service_label(filter: &Filter) -> String {
    let mut comparisons = filter.parts().into_iter().filter_map(|part| part.as_comparison());
    let service = comparisons.find(|it| it.column == "service" && it.operator == Operator::Equal);
    service.map(|it| format!("{} as service, ", string(&it.value))).unwrap_or_default()
}
