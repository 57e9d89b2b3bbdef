//! [`Storage`] on the query engine. A selector is one scan of `samples` and one of `metrics`, which brings permissions, hot
//! rows, peers and pruning.
//!
//! Rows come in no order, so a scan's series are gathered whole, within the query's memory, before any is visited.
mod conditions;
mod metrics;
mod packed;
mod samples;
#[cfg(test)]
mod tests;

use crate::labels::{BOUND, Comparison, Labels, Matcher, NAME};
use crate::storage::{Metadata, Selection, Storage, Visit, VisitIncrements};
use arrow::array::{RecordBatch, StringArray};
use hashbrown::HashSet;
use metlog_query::{Engine, Error, ErrorKind, Permissions};
use metrics::{Counters, Metrics, SharedSteps};
use samples::Samples;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Instant;

const HOUR_MILLISECONDS: i64 = 3_600_000;
/// Metadata is that of the last day. A sender's is stored again each hour.
const METADATA_MILLISECONDS: i64 = 24 * HOUR_MILLISECONDS;
/// The functions whose results do not depend on where a counter starts.
const OF_DIFFERENCES: [&str; 8] = ["rate", "increase", "irate", "delta", "idelta", "deriv", "changes", "resets"];
const RUNNING_TOTALS: &str = "statsd and OTLP counters are stored as increments, so their totals here start at 0 shortly \
    before the queried range: use rate() or increase()";

const MIXED_BUCKETS: &str = "some of these buckets are from remote write and others from statsd or OTLP, with other bounds: \
    select one kind, for instance by `job`, before you add them up";

/// The series that one request sees.
pub(crate) struct Source {
    engine: Engine,
    permissions: Permissions,
    deadline: Instant,
    now: i64,
    /// The selection that `select` was last given, and the counters that it left for `select_increments`.
    increments: RefCell<Option<(String, Counters, Distinct)>>,
    steps: RefCell<SharedSteps>,
    warnings: RefCell<BTreeSet<&'static str>>,
}

/// The labels that a selection has given so far; `None` if all its series are from `samples`, and so differ.
struct Distinct(Option<HashSet<Labels>>);

impl Distinct {
    fn check(&mut self, labels: Labels) -> Result<Labels, Error> {
        if self.0.as_mut().is_none_or(|seen| seen.insert(labels.clone())) {
            return Ok(labels);
        }
        let why = "it was sent as metrics of different kinds, or both by remote write and as statsd or OTLP";
        Err(Error::new(ErrorKind::Sql, format!("two series have the labels {labels}: {why}")))
    }
}

/// What is made of the rows of one scan.
trait Gather {
    /// The scan. Without values, it need only find each series.
    fn sql(&self, has_values: bool) -> String;
    fn add(&mut self, rows: &RecordBatch) -> Result<(), Error>;
    fn memory_bytes(&self) -> usize;
}

/// The rows of a query with few of them.
struct Rows<'s>(&'s str, Vec<RecordBatch>);

impl Gather for Rows<'_> {
    fn sql(&self, _: bool) -> String {
        self.0.to_owned()
    }

    fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        self.1.push(rows.clone());
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        self.1.iter().map(RecordBatch::get_array_memory_size).sum()
    }
}

fn column<'r, A: 'static>(rows: &'r RecordBatch, name: &str) -> Result<&'r A, Error> {
    let column = rows.column_by_name(name).and_then(|column| column.as_any().downcast_ref());
    column
        .ok_or_else(|| Error::new(ErrorKind::Internal, format!("the column `{name}` is missing, or has another type")))
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(work)
}

impl Source {
    pub(crate) fn new(engine: Engine, permissions: Permissions, deadline: Instant) -> Source {
        let (now, (increments, steps, warnings)) = (chrono::Utc::now().timestamp_millis(), Default::default());
        Source { engine, permissions, deadline, now, increments, steps, warnings }
    }

    /// True, once, if the selectors so far got different buckets. From then on they get the same.
    pub(crate) fn needs_another_evaluation(&self) -> bool {
        self.steps.borrow_mut().settle()
    }

    /// Runs a scan to its end. Merging deletes objects all the time, and the engine starts again only until the first
    /// rows; here none has been visited yet, so it can start again later too.
    async fn gather<G: Gather>(&self, new: impl Fn() -> G, has_values: bool) -> Result<G, Error> {
        let mut gathered = new();
        match self.scan(&mut gathered, has_values).await {
            Err(error) if error.kind == ErrorKind::Storage && gathered.memory_bytes() > 0 => {
                gathered = new();
                self.scan(&mut gathered, has_values).await?;
            }
            scanned => scanned?,
        }
        Ok(gathered)
    }

    async fn scan(&self, gathered: &mut dyn Gather, has_values: bool) -> Result<(), Error> {
        let (time, bytes_max) =
            (self.deadline.saturating_duration_since(Instant::now()), self.engine.config().memory_bytes);
        let mut rows = self.engine.scan(&gathered.sql(has_values), &self.permissions, time).await?;
        while let Some(batch) = rows.next().await {
            gathered.add(&batch?)?;
            if gathered.memory_bytes() > bytes_max {
                let message = format!(
                    "a selector's samples take more than {} MiB: add label matchers, shorten the range, or raise \
                     `memory` in [query]",
                    bytes_max >> 20
                );
                return Err(Error::new(ErrorKind::Limit, message));
            }
        }
        Ok(())
    }

    async fn samples<'s>(&self, selection: &Selection<'s>, has_values: bool) -> Result<Samples<'s>, Error> {
        // A program may be built without that table.
        match metlog_schemas::table::Table::from_name("samples") {
            Some(_) => self.gather(|| Samples::new(selection), has_values).await,
            None => Ok(Samples::new(selection)),
        }
    }

    async fn metrics<'s>(&self, selection: &Selection<'s>, has_values: bool) -> Result<Metrics<'s>, Error> {
        self.gather(|| Metrics::new(selection, has_values, self.now), has_values).await
    }

    fn both<'s>(&self, selection: &Selection<'s>, has_values: bool) -> Result<(Samples<'s>, Metrics<'s>), Error> {
        // One after the other: the server keeps only a worker's latest snapshot of the hot rows and of the peers.
        Ok((block_on(self.samples(selection, has_values))?, block_on(self.metrics(selection, has_values))?))
    }

    fn each_series(&self, selection: &Selection<'_>, mut visit: impl FnMut(Labels)) -> Result<(), Error> {
        let (samples, metrics) = self.both(selection, false)?;
        metrics.into_series().for_each(&mut visit);
        samples.finish(&mut |labels, _, _| {
            visit(labels);
            Ok(())
        })
    }

    /// The distinct texts that `add` finds in the selected series.
    fn texts(
        &self,
        selection: &Selection<'_>,
        add: impl Fn(&Labels, &mut dyn FnMut(&str)),
    ) -> Result<Vec<String>, Error> {
        let mut texts = HashSet::new();
        self.each_series(selection, |labels| {
            add(&labels, &mut |text| {
                texts.get_or_insert_with(text, str::to_owned);
            });
        })?;
        Ok(texts.into_iter().filter(|text| !text.is_empty()).collect())
    }

    /// The rows of a query on a table of remote write; none if the program or the reader lacks that table.
    fn rows(&self, table: &str, sql: &str) -> Result<Vec<RecordBatch>, Error> {
        match metlog_schemas::table::Table::from_name(table).filter(|table| self.permissions.sees_table(*table)) {
            Some(_) => block_on(self.gather(|| Rows(sql, Vec::new()), true)).map(|rows| rows.1),
            None => Ok(Vec::new()),
        }
    }
}

/// The same over whole hours, which the summaries of merged objects can answer. Prometheus, too, looks up labels by block.
fn whole_hours<'s>(selection: &Selection<'s>) -> Selection<'s> {
    let floor = |time: i64| time.saturating_sub(time.rem_euclid(HOUR_MILLISECONDS));
    Selection {
        start: floor(selection.start),
        end: floor(selection.end).saturating_add(HOUR_MILLISECONDS - 1),
        ..*selection
    }
}

impl Storage for Source {
    fn select(&self, selection: &Selection<'_>, visit: Visit<'_>) -> Result<(), Error> {
        let (samples, mut metrics) = self.both(selection, true)?;
        metrics.share_steps(&mut self.steps.borrow_mut());
        let mut distinct = Distinct((!metrics.is_empty()).then(HashSet::new));
        samples.finish(&mut |labels, times, values| {
            if metrics.has_buckets() && !labels.get(BOUND).is_empty() {
                self.warnings.borrow_mut().insert(MIXED_BUCKETS);
            }
            visit(distinct.check(labels)?, times, values)
        })?;
        let counters =
            metrics.visit_gauges(&mut |labels, times, values| visit(distinct.check(labels)?, times, values))?;
        if matches!(selection.function, Some("rate" | "increase")) {
            self.increments.replace(Some((format!("{selection:?}"), counters, distinct)));
            return Ok(());
        }
        counters.visit(selection, true, &mut |labels, times, values, _| {
            if !selection.function.is_some_and(|function| OF_DIFFERENCES.contains(&function)) {
                self.warnings.borrow_mut().insert(RUNNING_TOTALS);
            }
            visit(distinct.check(labels)?, times, values)
        })
    }

    fn select_increments(&self, selection: &Selection<'_>, visit: VisitIncrements<'_>) -> Result<(), Error> {
        let left = self.increments.take().filter(|(of, ..)| *of == format!("{selection:?}"));
        let (_, counters, mut distinct) =
            left.ok_or_else(|| Error::new(ErrorKind::Internal, "increments were selected before their samples"))?;
        counters.visit(selection, false, &mut |labels, times, values, starts| {
            visit(distinct.check(labels)?, times, values, starts)
        })
    }

    fn series(&self, selection: &Selection<'_>) -> Result<Vec<Labels>, Error> {
        let mut series = Vec::new();
        self.each_series(selection, |labels| series.push(labels)).map(|()| series)
    }

    fn label_names(&self, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        self.texts(&whole_hours(selection), |labels, add| labels.iter().for_each(|(name, _)| add(name)))
    }

    fn label_values(&self, name: &str, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        let selection = &whole_hours(selection);
        if name != NAME || selection.matchers.iter().any(|matcher| matcher.name != NAME) {
            return self.texts(selection, |labels, add| add(labels.get(name)));
        }
        // Completion asks for all names, which needs no labels.
        let series = block_on(self.metrics(selection, false))?.into_series();
        let mut names: Vec<String> = series.map(|labels| labels.get(NAME).to_owned()).collect();
        let sql = format!("select distinct name from sample_series where {}", samples::condition(selection));
        for rows in self.rows("samples", &sql)? {
            let is_wanted = |name: &&str| selection.matchers.iter().all(|matcher| matcher.accepts(name));
            names.extend(column::<StringArray>(&rows, "name")?.iter().flatten().filter(is_wanted).map(str::to_owned));
        }
        Ok(names)
    }

    fn metadata(&self, name: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let start = self.now - METADATA_MILLISECONDS;
        let named = name.map(|name| format!(" and name = {}", metlog_schemas::sql::string(name))).unwrap_or_default();
        let recent = conditions::times(start, i64::MAX);
        let sql = format!("select distinct name, type, help, unit from sample_metadata where {recent}{named}");
        // This selects no series, so no sketch is decoded.
        let matchers = &[Matcher::new(NAME, Comparison::Equal, "")?];
        let selection = whole_hours(&Selection { matchers, start, end: self.now, function: None });
        let mut found = block_on(self.metrics(&selection, false))?.metadata;
        found.retain(|metadata| name.is_none_or(|name| name == metadata.name));
        for rows in self.rows("sample_metadata", &sql)? {
            let text = |name: &str, row| column::<StringArray>(&rows, name).map(|texts| texts.value(row).to_owned());
            for row in 0..rows.num_rows() {
                let (name, kind) = (text("name", row)?, text("type", row)?);
                found.insert(Metadata { name, kind, help: text("help", row)?, unit: text("unit", row)? });
            }
        }
        Ok(found.into_iter().collect())
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().iter().map(|warning| (*warning).to_owned()).collect()
    }
}
