//! Reads exceptions from messages and spans, and merges the reports of the same exception. Occurrences that are the
//! same bug, by their type and stack trace, form a [`Group`].
//!
//! One exception is often logged once and also recorded on a span and on the span's parent. The messages are therefore
//! counted, unless there are too many spans for the messages to explain:
//!
//! | messages | spans | reported count |
//! |---|---|---|
//! | 5 | 10 | 5, from the messages |
//! | 1 | 10 | 10, from the spans |
use super::environments::{Environments, Times};
use super::marks::Mark;
use super::rows::{self, IS_ERROR, Source};
use crate::range::{Micros, Range, timestamp, within};
use crate::version;
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use futures::future::BoxFuture;
use metlog_engine::{Error, ErrorKind};
use metlog_incidents::{Row, read_rows};
use metlog_model::sql::string;
use metlog_read::exception::Group;
use metlog_runtime::boxed;
use std::collections::{BTreeMap, BTreeSet};

/// The SQL for the exception's text in a log message.
pub const MESSAGE_TEXT: &str = "coalesce(fields['exception.message'], fields['err.message'], fields['error.message'], \
     case when contains(payload, 'Traceback (most') then split_part(payload, '\n', -1) else payload end)";
/// Maximum length of an exception's text.
const TEXT_CHARS_MAX: usize = 200;
/// The most spans that one message can explain. An exception that is logged once often fails a span and the span's
/// parent.
const SPANS_PER_MESSAGE_MAX: i64 = 2;

/// Runs SQL with a user's permissions.
pub type Run<'r> = &'r (dyn Fn(String) -> BoxFuture<'static, Result<Vec<RecordBatch>, Error>> + Send + Sync);

/// One group of exceptions in one service, with the counts and times of its occurrences.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Exception {
    /// The service that raised the exception.
    pub service: String,
    /// The ID of the exception's [`Group`].
    pub id: String,
    /// The exception's type and, if there is a stack trace, the place where the exception was last raised.
    pub name: String,
    /// The name at the first occurrence. Unlike `name`, this does not change when a deploy moves the code.
    pub first_name: String,
    /// Every name under which the exception was read, including the names that earlier releases of metlog used.
    pub names: BTreeSet<String>,
    /// The IDs that earlier releases of metlog gave these occurrences, with the first and last time for each ID.
    pub(super) former_ids: BTreeMap<String, [Micros; 2]>,
    /// True if the count comes from messages. False if spans are counted, because too few messages report the
    /// exception.
    pub is_logged: bool,
    /// The exception's text at the last occurrence.
    pub text: String,
    /// The number of occurrences in the time range.
    pub count: i64,
    /// The number of occurrences in each step of a chart's time axis, by the start of the step.
    pub trend: BTreeMap<Micros, i64>,
    /// The time of the earliest occurrence that was read.
    pub first: Micros,
    /// The service's version at the first occurrence, or the empty string if the service named none.
    pub version: String,
    /// The time of the last occurrence in the time range.
    pub last: Micros,
    /// The only environment whose occurrences were counted, or `None` for all.
    pub environment: Option<String>,
    /// The occurrences that were read, including those before the time range.
    pub(super) environments: Environments,
    /// True if the exception was reported without a stack trace.
    pub(super) lacks_stack: bool,
    /// The IDs that some occurrences would have if they had been reported without a stack trace.
    ids_without_stack: BTreeSet<String>,
    /// The latest decision of a user to resolve or ignore the exception, if there is one.
    pub mark: Option<Mark>,
    /// Hashes of [`Group::PART_DIGITS`] digits each, joined without separators: one for the exception's type, one for
    /// each cause, and one for each stack frame from the innermost to the outermost.
    ///
    /// A report that lacks the outer frames, or has only a type, thus has a prefix of the full report's `parts`. With
    /// one letter for each hash, `T` and `Ta` may both be the same exception as `Tab`.
    parts: String,
}

impl Exception {
    /// Returns whether the count comes from messages or from spans.
    pub fn source(&self) -> Source {
        if self.is_logged { Source::Messages } else { Source::Spans }
    }

    /// Returns the names of the environments in which the exception has occurred at or after `start`.
    pub fn environments_since(&self, start: Micros) -> impl Iterator<Item = &str> {
        let named = self.environments.0.iter().filter(move |(name, times)| !name.is_empty() && times.last >= start);
        named.map(|(name, _)| name.as_str())
    }

    /// Returns the query for the occurrences that one source reports in a period.
    pub fn occurrences(&self, source: Source, period: &std::ops::Range<Micros>) -> String {
        let rows = rows::occurrences(source, &self.service, &self.id, period);
        match &self.environment {
            Some(name) => format!("{rows} and environment = {}", string(name)),
            None => rows,
        }
    }

    /// Returns true if `other` is this exception, or may be the same one with less of its stack trace.
    pub(super) fn covers(&self, other: &Exception) -> bool {
        let has_same_text = other.lacks_stack && !self.ids_without_stack.is_disjoint(&other.ids_without_stack);
        self.parts.starts_with(&other.parts) || has_same_text || (!other.lacks_stack && self.name == other.name)
    }

    /// Moves the first occurrence back to that of `other` if that is earlier, and adds the environments of `other`.
    fn occurred_earlier(&mut self, other: &Exception) {
        self.environments.add(&other.environments);
        if other.first < self.first {
            self.first = other.first;
            self.version.clone_from(&other.version);
            if other.id == self.id {
                self.first_name.clone_from(&other.first_name);
            }
        }
    }

    /// Adds the names and former IDs of other occurrences.
    fn add_names(&mut self, other: &Exception) {
        self.names.extend(other.names.iter().cloned());
        for (id, [first, last]) in &other.former_ids {
            let known = self.former_ids.entry(id.clone()).or_insert([*first, *last]);
            *known = [known[0].min(*first), known[1].max(*last)];
        }
    }

    /// Adds other occurrences. Both must be counted from messages, or both from spans.
    fn add(&mut self, other: Exception) {
        self.occurred_earlier(&other);
        self.count += other.count;
        self.lacks_stack |= other.lacks_stack;
        self.add_names(&other);
        self.ids_without_stack.extend(other.ids_without_stack);
        for (at, count) in other.trend {
            *self.trend.entry(at).or_default() += count;
        }
        if other.last > self.last {
            self.last = other.last;
            self.text = other.text;
            self.name = other.name;
        }
    }
}

/// A row of the query.
struct Counted {
    exception: Exception,
    /// False for warnings, whose requests may have succeeded.
    is_error: bool,
}

impl Counted {
    fn is_in(&self, environment: &str) -> bool {
        self.exception.environments.0.contains_key(environment)
    }
}

/// The exceptions from either messages or spans, by their service and [`Group::parts`].
#[derive(Default)]
struct Groups(BTreeMap<(String, String), Exception>);

impl Groups {
    /// Groups the rows, and returns the groups from messages followed by the groups from spans.
    fn by_source(rows: impl IntoIterator<Item = Counted>) -> [Groups; 2] {
        let mut both = [Groups::default(), Groups::default()];
        // Sort for a stable result. Among rows with the same time the first one wins, and an alert's labels must not
        // depend on the order in which the engine returns rows.
        let mut rows = Vec::from_iter(rows);
        rows.sort_by_cached_key(|row| (row.exception.name.clone(), row.exception.version.clone()));
        for Counted { exception, .. } in rows {
            let Groups(groups) = &mut both[usize::from(!exception.is_logged)];
            match groups.get_mut(&key(&exception)) {
                Some(known) => known.add(exception),
                None => drop(groups.insert(key(&exception), exception)),
            }
        }
        both
    }

    fn same(&self, exception: &Exception) -> Option<&Exception> {
        self.0.get(&key(exception))
    }

    /// Returns the exception's own group, and the groups that may be the same bug with a longer stack trace.
    fn extending<'g>(&'g self, exception: &'g Exception) -> impl Iterator<Item = &'g Exception> {
        let following = self.0.range(key(exception)..).map(|(_, other)| other);
        following.take_while(|other| other.service == exception.service && other.parts.starts_with(&exception.parts))
    }

    /// Returns the version at the first occurrence of the same group, or else of the same type without a stack trace.
    fn version_of(&self, exception: &Exception) -> String {
        let parts = exception.parts.chars().take(Group::PART_DIGITS).collect();
        let only_type = Exception { service: exception.service.clone(), parts, ..Exception::default() };
        let without_stack = || self.extending(&only_type).filter(|it| it.lacks_stack).min_by_key(|it| it.first);
        let found = self.same(exception).or_else(without_stack);
        found.map(|found| found.version.clone()).unwrap_or_default()
    }
}

fn key(exception: &Exception) -> (String, String) {
    (exception.service.clone(), exception.parts.clone())
}

/// Reads the exceptions in a range, of one `environment` or of all, with the most frequent first. `bucket` is the SQL
/// that rounds a row's time down to a step of the chart, and is needed to fill in [`Exception::trend`].
///
/// # Errors
/// Any error that `run` returns.
#[boxed]
pub async fn find<'r>(
    run: Run<'r>,
    range: &'r Range,
    environment: Option<&'r str>,
    bucket: Option<&str>,
) -> Result<Vec<Exception>, Error> {
    let counting = |source, condition: &str| sql(source, condition, bucket, &last_text());
    let time = range.condition("timestamp");
    let both = [Source::Messages, Source::Spans].map(|source| counting(source, &time));
    let found = read(&run(both.join(" union all ")).await?)?;
    let (mut failures, warnings): (Vec<Counted>, Vec<Counted>) = found.into_iter().partition(|it| it.is_error);
    // A message with the severity of a warning counts only if the request that logged it has failed. Finding that out
    // takes a join with `spans`. The engine caches the results of simple aggregations such as the query above, but not
    // of joins. The join is therefore a second query, limited to the period in which the first query found warnings
    // with exceptions.
    let periods = warnings.iter().map(|it| it.exception.first..it.exception.last + 1);
    if let Some(period) = periods.reduce(|one, two| one.start.min(two.start)..one.end.max(two.end)) {
        let condition = format!("{} and not {IS_ERROR} and {}", within(&period), rows::failed_request(&period));
        failures.extend(read(&run(counting(Source::Messages, &condition)).await?)?);
    }

    // The queries are the same for every environment, so that they share their cached results.
    failures.retain(|row| environment.is_none_or(|name| row.is_in(name)));
    let in_scope = |exception| Exception { environment: environment.map(str::to_owned), ..exception };
    Ok(joined(Groups::by_source(failures)).into_iter().map(in_scope).collect())
}

/// Reads the exceptions of the rows that meet an SQL `condition`, with the most frequent first.
pub(super) async fn find_where(
    run: Run<'_>,
    condition: &(dyn Fn(Source) -> String + Sync),
) -> Result<Vec<Exception>, Error> {
    let both = [Source::Messages, Source::Spans].map(|source| sql(source, &condition(source), None, &last_text()));
    Ok(joined(Groups::by_source(read(&run(both.join(" union all ")).await?)?)))
}

/// Returns the aggregate for the text of the last occurrence.
fn last_text() -> String {
    format!("arg_max(left(exception_message(payload, fields), {TEXT_CHARS_MAX}), timestamp)")
}

/// Looks for late rows: those with a timestamp in `period` that arrived only after the period. Returns their earliest
/// timestamp, possibly a few minutes too early, or the period's end if no rows were late.
pub(super) async fn backlog_start(run: Run<'_>, period: std::ops::Range<Micros>) -> Result<Micros, Error> {
    let batches = run(rows::earliest_late(&period, period.end)).await?;
    let columns = batches.iter().filter_map(|batch| batch.column(0).as_primitive_opt::<TimestampMicrosecondType>());
    Ok(columns.flat_map(|times| times.iter().flatten()).min().unwrap_or(period.end))
}

/// Lists each exception once, although a message, a span and the span's parent may all report the same exception.
fn joined([logged, traced]: [Groups; 2]) -> Vec<Exception> {
    let mut all = BTreeMap::new();
    let mut by_name: BTreeMap<_, Vec<&Exception>> = BTreeMap::new();
    for message in logged.0.values() {
        by_name.entry((&message.service, &message.name)).or_default().push(message);
        // Lines from a log file do not name the service's version, so take the version from the spans.
        let version = if message.version.is_empty() { traced.version_of(message) } else { message.version.clone() };
        all.insert(key(message), Exception { version, ..message.clone() });
    }
    let mut by_text: BTreeMap<_, Vec<&Exception>> = BTreeMap::new();
    for report in logged.0.values().chain(traced.0.values()).filter(|it| !it.lacks_stack) {
        for id in &report.ids_without_stack {
            by_text.entry((&report.service, id)).or_default().push(report);
        }
    }
    for span in traced.0.values() {
        // Collect in `fuller` the groups that may report the same exception as this span, mostly with more detail.
        // Usually their `parts` begin with the span's.
        //
        // JavaScript is different: loggers add an error's causes to its stack trace, and spans do not. In `parts`,
        // causes come between the type and the frames. So with the type `T`, the cause `x` and the frames `ab`, the
        // span `Tab` must match the message `Txab`. Such a message is recognised by having the same name and ending in
        // the span's frames (`calls`).
        let calls = span.parts.get(Group::PART_DIGITS..).unwrap_or_default();
        let namesakes = by_name.get(&(&span.service, &span.name)).into_iter().flatten().copied();
        let with_causes = namesakes.filter(|it| it.parts.ends_with(calls) && !it.parts.starts_with(&span.parts));
        // A span without a stack trace has only its type and text in common with a report that has one.
        let text = span.ids_without_stack.first().filter(|_| span.lacks_stack);
        let alike = text.and_then(|id| by_text.get(&(&span.service, id))).into_iter().flatten().copied();
        let with_stack = alike.filter(|it| !it.parts.starts_with(&span.parts));
        let fuller = logged.extending(span).chain(traced.extending(span).skip(1)).chain(with_causes).chain(with_stack);
        // List the span's own count only if those other reports are too few to explain it.
        if span.count > SPANS_PER_MESSAGE_MAX * fuller.map(|other| other.count).sum::<i64>() {
            let mut counted = span.clone();
            if let Some(message) = logged.same(span) {
                counted.occurred_earlier(message);
                counted.add_names(message);
            }
            all.insert(key(span), counted);
        }
    }
    let mut all: Vec<Exception> = all.into_values().collect();
    all.sort_by_cached_key(|it| (std::cmp::Reverse(it.count), it.service.clone(), it.name.clone()));
    all
}

/// Reads an earlier period, and moves each exception's first occurrence back if the exception occurred then. Unlike in
/// [`find`], any warning counts, even if its request succeeded, and so does a row that names no environment.
///
/// # Errors
/// Any error that `run` returns.
#[boxed]
pub async fn add_history<'r>(
    run: Run<'r>,
    all: &'r mut [Exception],
    period: std::ops::Range<Micros>,
) -> Result<(), Error> {
    add_earlier(run, all, &|_| within(&period)).await
}

/// Like [`add_history`], for all that is stored from `before` some time. Only the services with an exception that
/// `is_wanted` are read. Each has a query of its own, whose cached results thus stay valid whichever others are wanted.
///
/// Returns true if any exception turns out to be older. A mark in an older form may then apply to it.
///
/// # Errors
/// Any error that `run` returns.
#[boxed]
pub async fn add_oldest<'r>(
    run: Run<'r>,
    all: &'r mut [Exception],
    before: Micros,
    is_wanted: &'r (dyn Fn(&Exception) -> bool + Sync),
) -> Result<bool, Error> {
    let firsts = Vec::from_iter(all.iter().map(|exception| exception.first));
    let services = BTreeSet::from_iter(all.iter().filter(|it| is_wanted(it)).map(|it| it.service.clone()));
    for service in services {
        let time = format!("timestamp < {}", timestamp(before));
        add_earlier(run, all, &|source| format!("{time} and {}", rows::of_service(source, &service))).await?;
    }
    Ok(all.iter().map(|exception| exception.first).ne(firsts))
}

/// Adds the occurrences that meet an SQL `condition` to the exceptions' history.
async fn add_earlier(
    run: Run<'_>,
    all: &mut [Exception],
    condition: &(dyn Fn(Source) -> String + Sync),
) -> Result<(), Error> {
    let Some(environment) = all.first().map(|exception| exception.environment.clone()) else { return Ok(()) };
    let both = [Source::Messages, Source::Spans].map(|source| sql(source, &condition(source), None, "''"));
    let mut rows = read(&run(both.join(" union all ")).await?)?;
    rows.retain(|row| environment.as_ref().is_none_or(|name| row.is_in(name) || row.is_in("")));
    let [logged, traced] = Groups::by_source(rows);
    for exception in all {
        let known = exception.clone();
        let of_spans = traced.same(&known);
        let of_messages = logged.same(&known);
        // A span may have only a part of a stack trace, or none. For an exception that is counted from spans, an
        // earlier report with a longer stack trace therefore counts as an earlier occurrence too.
        let fuller = logged.extending(&known).chain(traced.extending(&known)).filter(|_| !known.is_logged);
        for earlier in of_messages.into_iter().chain(of_spans).chain(fuller) {
            exception.occurred_earlier(earlier);
        }
        let same = of_messages.into_iter().chain(of_spans.filter(|_| !known.is_logged));
        same.for_each(|earlier| exception.add_names(earlier));
        if exception.version.is_empty() {
            exception.version = traced.version_of(&known);
        }
    }
    Ok(())
}

/// Returns a query with a row for each group, name and environment, and for each `bucket` if there is one. `text` is the aggregate
/// for the exception's text. Rows without an exception form a group with an empty name, which `read` skips. Filtering
/// them out in SQL would parse every stack trace a second time.
fn sql(source: Source, condition: &str, bucket: Option<&str>, text: &str) -> String {
    let at = bucket.unwrap_or("min(timestamp)");
    let keys = if bucket.is_some() { "1, 2, 3, 4, 5" } else { "1, 2, 3, 4" };
    format!(
        "select service, environment, exception_group(payload, fields) as exception, cast(is_error as int) as failed, \
         {at} as at, {} as is_logged, count(*) as n, min(timestamp) as earliest, max(timestamp) as latest, {} as named, \
         min(received_at) as first_arrival, max(received_at) as last_arrival, \
         {text} as said from ({}) group by {keys}",
        u8::from(source == Source::Messages),
        version::normalised("arg_min(version, timestamp)"),
        rows::select(source, condition)
    )
}

fn read(batches: &[RecordBatch]) -> Result<Vec<Counted>, Error> {
    let all = read_rows(batches, read_row).map_err(|error| Error::new(ErrorKind::Internal, error.message))?;
    Ok(all.into_iter().flatten().collect())
}

/// Returns `None` for a row that counts messages or spans without an exception.
fn read_row(row: &Row<'_>) -> Result<Option<Counted>, metlog_incidents::Error> {
    let json = row.text("exception")?;
    if json.is_empty() {
        return Ok(None);
    }
    let group: Group = serde_json::from_str(&json).map_err(metlog_incidents::Error::new)?;
    let is_logged = row.number("is_logged")? == 1.0;
    let count = row.number("n")? as i64;
    let first = row.time("earliest")?;
    let last = row.time("latest")?;
    let times =
        Times { first, last, first_arrival: row.time("first_arrival")?, last_arrival: row.time("last_arrival")? };
    let text = row.text("said")?;
    let without_stack = Group::from_message("", &[("exception.type", &group.kind), ("exception.message", &text)]);
    // Earlier releases named a span's exception by its type alone.
    let former_name = if is_logged { group.former_name } else { group.kind };
    let exception = Exception {
        service: row.text("service")?,
        id: group.id,
        parts: group.parts,
        names: [group.name.clone(), former_name].into_iter().filter(|name| !name.is_empty()).collect(),
        former_ids: group.former_id.into_iter().map(|id| (id, [first, last])).collect(),
        first_name: group.name.clone(),
        name: group.name,
        is_logged,
        text,
        count,
        trend: [(row.time("at")?, count)].into(),
        first,
        version: row.text("named")?,
        last,
        environment: None,
        environments: Environments([(row.text("environment")?, times)].into()),
        lacks_stack: group.lacks_stack,
        ids_without_stack: without_stack.into_iter().map(|group| group.id).collect(),
        mark: None,
    };
    Ok(Some(Counted { exception, is_error: row.number("failed")? == 1.0 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the listed counts for some groups of messages and of spans. Each group is given as its parts, one letter
    /// for each, and its count.
    fn counts(messages: &[(&str, i64)], spans: &[(&str, i64)]) -> Vec<i64> {
        let counted = |is_logged, (parts, count): &(&str, i64)| {
            let parts = parts.chars().map(|part| part.to_string().repeat(Group::PART_DIGITS)).collect();
            let exception = Exception { parts, count: *count, is_logged, ..Exception::default() };
            Counted { exception, is_error: true }
        };
        let rows = messages.iter().map(|it| counted(true, it)).chain(spans.iter().map(|it| counted(false, it)));
        joined(Groups::by_source(rows)).iter().map(|it| it.count).collect()
    }

    #[test]
    fn a_message_stands_only_for_the_spans_that_it_can_explain() {
        assert_eq!(counts(&[("ab", 1)], &[("a", 2)]), [1]);
        assert_eq!(counts(&[("ab", 1)], &[("a", 3)]), [3, 1]);
        assert_eq!(counts(&[("ab", 20)], &[("ac", 1)]), [20, 1], "the same type in another function");
    }

    #[test]
    fn an_exception_is_listed_once_however_many_report_it() {
        assert_eq!(counts(&[("ab", 5)], &[("ab", 10)]), [5]);
        assert_eq!(counts(&[("ab", 1)], &[("ab", 10)]), [10]);
        assert_eq!(counts(&[("axb", 5)], &[("ab", 5)]), [5], "only the message has the cause");
        assert_eq!(counts(&[], &[("ab", 4), ("abc", 4)]), [4]);
    }
}
