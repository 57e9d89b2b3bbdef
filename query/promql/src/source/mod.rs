//! Implements [`Storage`] on the query engine. Each selector scans the `samples` and `metrics` tables in one snapshot.
//! The engine applies the user's permissions and skips data that cannot match. It also includes the rows that are not
//! in files yet, but still in the memory of a listener.
//!
//! Rows arrive in no particular order, so all series of a scan are gathered within the query's memory limit before any
//! series is visited.
mod conditions;
mod metrics;
mod packed;
mod round;
mod samples;
#[cfg(test)]
mod tests;

pub(crate) use round::{Rule, Shared};

use crate::error::unevaluable;
use crate::labels::{BOUND, Comparison, Labels, Matcher, NAME};
use crate::settings::Settings;
use crate::storage::{Metadata, Selection, SeriesSamples, Storage, VisitSamples};
use crate::timing::Millis;
use arrow::array::{AsArray, Int32DictionaryArray, RecordBatch, StringArray};
use hashbrown::HashSet;
use metlog_engine::output::MaybePartial;
use metlog_engine::{Engine, Error, ErrorKind, Permissions, SeriesScan};
use metlog_model::table::Table;
use metlog_model::time::rfc3339;
use metrics::warnings::MIXED_BUCKETS;
use metrics::{Before, Metrics, Reading, SharedSteps};
use parking_lot::Mutex;
pub use samples::recorded::RECORDED_LABEL;
use samples::{Samples, Wanted, only_name};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

const HOUR_MILLISECONDS: i64 = 3_600_000;
/// How far back metadata is searched. A day is enough, because a sender's metadata is stored again each hour.
const METADATA_MILLISECONDS: i64 = 24 * HOUR_MILLISECONDS;

/// The [`Storage`] of one request, which reads series with the user's permissions and collects warnings.
pub(crate) struct Source {
    engine: Engine,
    permissions: Permissions,
    deadline: Instant,
    now: Millis,
    settings: Settings,
    /// The bucket bounds that the request's selectors share. Timers are stored without bounds, so each query picks
    /// bounds to suit the values that it reads.
    steps: RefCell<SharedSteps>,
    warnings: RefCell<BTreeSet<String>>,
    /// Why some data could not be read, if a scan returned only a partial result. Only the first reason is kept.
    gap: OnceCell<String>,
    /// True once a selector has found series of several replicas.
    has_replicas: Cell<bool>,
    shared: Arc<Mutex<Shared>>,
    rule: Option<Rule>,
}

/// Detects duplicate series within a selection. Holds `None` if all series are from `samples`, where duplicates cannot
/// occur.
struct Distinct(Option<HashSet<Labels>>);

impl Distinct {
    fn check(&mut self, labels: Labels) -> Result<Labels, Error> {
        if self.0.as_mut().is_none_or(|seen| seen.insert(labels.clone())) {
            return Ok(labels);
        }
        let why = "it was sent as metrics of different kinds, or both by remote write and as statsd or OTLP";
        Err(unevaluable(format!("two series have the labels {labels}: {why}")))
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
        let now = chrono::Utc::now().timestamp_millis();
        Source {
            engine,
            permissions,
            deadline,
            now,
            settings: Settings::installed(),
            steps: RefCell::default(),
            warnings: RefCell::default(),
            gap: OnceCell::new(),
            has_replicas: Cell::new(false),
            shared: Arc::default(),
            rule: None,
        }
    }

    /// Returns whether the query must be evaluated again, because its selectors cut timers into buckets at different
    /// bounds. An operator between two such selectors would drop the buckets that only one has. After this call all
    /// selectors get the same bounds, and later calls return false.
    pub(crate) fn needs_another_evaluation(&self) -> bool {
        self.steps.borrow_mut().settle()
    }

    /// Runs the scans, and passes each batch to `add` with the collection that `new` creates. `add` returns the
    /// collection's size in bytes, which must stay within the query's memory limit.
    fn gather<G>(
        &self,
        scans: impl IntoIterator<Item = SeriesScan>,
        new: impl Fn() -> G,
        add: impl Fn(&mut G, Table, &RecordBatch) -> Result<usize, Error>,
    ) -> Result<G, Error> {
        let bytes_max = self.engine.config().memory_bytes;
        let add = |gathered: &mut G, table, rows: &RecordBatch| {
            let bytes = add(gathered, table, rows)?;
            if bytes > bytes_max / 2 {
                self.shared.lock().release();
            }
            if bytes <= bytes_max {
                return Ok(());
            }
            let message = format!(
                "a selector's samples take more than {} MiB: add label matchers, shorten the range, or raise `memory` \
                 in [query]",
                bytes_max >> 20
            );
            Err(Error::new(ErrorKind::Limit, message))
        };
        let scans = Vec::from_iter(scans);
        let gathered = block_on(self.engine.gather_series_at_hand(&scans, &self.permissions, self.deadline, new, add))?;
        Ok(self.accept(gathered))
    }

    /// Returns the result of a read. If the read was partial, records the reason in `gap`.
    fn accept<T>(&self, read: MaybePartial<T>) -> T {
        read.report(|reason| _ = self.gap.set(reason.to_owned()))
    }

    fn reading<'s>(&self, selection: &Selection<'s>, has_values: bool) -> Reading<'s> {
        let idle_after = self.settings.idle_after.as_millis() as i64;
        Reading { selection: *selection, has_values, now: self.now, idle_after }
    }

    /// Gathers the series of `reading` from a scan of the `metrics` table.
    fn gather_metrics<'s>(&self, reading: Reading<'s>, scan: SeriesScan) -> Result<Metrics<'s>, Error> {
        self.gather([scan], || Metrics::new(reading), |all, _, rows| all.add(rows).map(|()| all.memory_bytes()))
    }

    /// Finds the selected series in the `metrics` table, without their values.
    fn metrics<'s>(&self, selection: &Selection<'s>) -> Result<Metrics<'s>, Error> {
        let reading = self.reading(selection, false);
        self.gather_metrics(reading, reading.scan())
    }

    fn samples<'s>(&self, selection: &Selection<'s>, wanted: Wanted<'s>) -> Samples<'s> {
        let samples = Samples::new(selection, wanted, &self.settings, self.engine.config().memory_bytes);
        samples.with_margin(self.has_replicas.get())
    }

    /// Finds the selected series in both tables, `samples` and `metrics`, and in the rows of the `further` scans.
    fn both<'s>(
        &self,
        selection: &Selection<'s>,
        wanted: Wanted<'s>,
        further: Vec<SeriesScan>,
    ) -> Result<(Samples<'s>, Metrics<'s>), Error> {
        let reading = self.reading(selection, wanted == Wanted::Samples);
        let scans = self.samples(selection, wanted).scan().into_iter().chain([reading.scan()]).chain(further);
        let new = || (self.samples(selection, wanted), Metrics::new(reading));
        self.gather(scans, new, |(samples, metrics), table, rows| {
            if table == Table::Metrics { metrics.add(rows) } else { samples.add(rows) }?;
            Ok(samples.memory_bytes().max(metrics.memory_bytes()))
        })
    }

    /// Reads the selected series with their samples, including the gauges that keep a value from before the range.
    ///
    /// Merging replicas needs rows around the range, which can be several times as many. So a short range is read again
    /// only if it turns out to have replicas.
    fn with_samples<'s>(&self, selection: &Selection<'s>) -> Result<(Samples<'s>, Metrics<'s>), Error> {
        let found = self.read_with_samples(selection)?;
        if !found.0.lacks_margin() {
            return Ok(found);
        }
        drop(found);
        self.has_replicas.set(true);
        self.read_with_samples(selection)
    }

    fn read_with_samples<'s>(&self, selection: &Selection<'s>) -> Result<(Samples<'s>, Metrics<'s>), Error> {
        let reading = self.reading(selection, true);
        let mut samples = self.samples(selection, Wanted::Samples);
        let times = samples.times();
        let start = selection.start.saturating_sub(samples.margin());
        if let Some(metric) = self.shared(&Selection { start, ..*selection }, false, times) {
            for series in &metric.series {
                samples.add_series(&series.key, &series.labels, series.within(times));
            }
            return Ok((samples, Metrics::new(reading)));
        }
        let before = reading.before();
        let listed = self.gather_metrics(before, before.scan_of_gauges())?;
        let Before { scans, ended } = reading.sort_out(listed);

        let (samples, mut metrics) = self.both(selection, Wanted::Samples, scans)?;
        if metrics.has_kept_gauges() {
            metrics.end_gauges(&ended, &block_on(self.engine.gone_hosts(&self.permissions))?);
        }
        Ok((samples, metrics))
    }

    /// Returns the selection's one metric name if it has series in these whole hours, and otherwise no name. Returns
    /// `None` if the round's shared read cannot tell.
    fn shared_names(&self, selection: &Selection<'_>) -> Option<Vec<String>> {
        let name = only_name(selection).filter(|_| selection.matchers.len() == 1)?;
        let hours = whole_hours(selection);
        let times = conditions::times(hours.start, hours.end);
        // One sample is enough, so a metric that exists need not be read for the whole hours.
        let metric = self.kept(&name).filter(|metric| metric.has_sample_within(times));
        let metric = metric.or_else(|| self.shared(selection, true, times))?;
        Some(Vec::from_iter(metric.has_sample_within(times).then_some(name)))
    }

    /// Returns the metric names in `samples` that a selection may want. Autocompletion asks for all names, so this
    /// avoids reading the labels.
    fn sample_names(&self, selection: &Selection<'_>) -> Result<HashSet<String>, Error> {
        let scan = self.samples(selection, Wanted::Labels).scan();
        let scan = scan.map(|scan| SeriesScan { columns: vec!["name"], dictionary: Some("name"), ..scan });
        let gathered = self.gather(scan, <(HashSet<String>, usize)>::default, |(names, bytes), _, rows| {
            let column = column::<Int32DictionaryArray>(rows, "name")?;
            for run in column.keys().values().chunk_by(|a, b| a == b) {
                names.get_or_insert_with(column.values().as_string::<i32>().value(run[0] as usize), |name| {
                    *bytes += name.len() + size_of::<String>();
                    name.to_owned()
                });
            }
            Ok(*bytes)
        });
        Ok(gathered?.0)
    }

    /// Returns the distinct label names or label values of the selected series.
    fn texts<'s>(&self, selection: &Selection<'s>, wanted: Wanted<'s>) -> Result<Vec<String>, Error> {
        let (samples, metrics) = self.both(selection, wanted, Vec::new())?;
        let mut texts = samples.into_texts();
        for labels in metrics.into_series() {
            for text in labels.iter().filter_map(|pair| wanted.text(pair)) {
                texts.get_or_insert_with(text, str::to_owned);
            }
        }
        Ok(texts.into_iter().filter(|text| !text.is_empty()).collect())
    }

    /// Returns the metadata that remote-write senders have sent since `start`. The result is empty if this build has no
    /// such table, or the user may not read it.
    fn sample_metadata(&self, name: Option<&str>, start: i64) -> Result<Vec<RecordBatch>, Error> {
        if !Table::from_name("sample_metadata").is_some_and(|table| self.permissions.sees_table(table)) {
            return Ok(Vec::new());
        }
        let named = name.map(|name| format!(" and name = {}", metlog_model::sql::string(name))).unwrap_or_default();
        let since = rfc3339(start * 1_000);
        let sql =
            format!("select distinct name, type, help, unit from sample_metadata where timestamp >= '{since}'{named}");
        let time = self.deadline.saturating_duration_since(Instant::now());
        let rows = block_on(self.engine.query_within(&sql, &self.permissions, time, false))?;
        Ok(self.accept(block_on(rows.collect_maybe_partial())?))
    }
}

/// Widens a selection to whole hours, because the engine can answer for a whole hour from the summary that is stored
/// with the hour's compacted files. Prometheus is just as coarse: it looks up labels in whole storage blocks.
fn whole_hours<'s>(selection: &Selection<'s>) -> Selection<'s> {
    let end = floor_hour(selection.end).saturating_add(HOUR_MILLISECONDS - 1);
    Selection { start: floor_hour(selection.start), end, ..*selection }
}

fn floor_hour(time: Millis) -> Millis {
    time.saturating_sub(time.rem_euclid(HOUR_MILLISECONDS))
}

impl Storage for Source {
    fn select(&self, selection: &Selection<'_>, visit: VisitSamples<'_>) -> Result<(), Error> {
        let (samples, mut metrics) = self.with_samples(selection)?;
        metrics.share_steps(&mut self.steps.borrow_mut());
        let mut distinct = Distinct((!metrics.is_empty()).then(HashSet::new));
        samples.finish(&mut |labels, times, values| {
            if metrics.has_buckets() && !labels.get(BOUND).is_empty() {
                self.warnings.borrow_mut().insert(MIXED_BUCKETS.to_owned());
            }
            visit(distinct.check(labels)?, SeriesSamples::Floats(times, values))
        })?;
        let warnings = metrics.visit(&mut |labels, found| visit(distinct.check(labels)?, found))?;
        self.warnings.borrow_mut().extend(warnings);
        Ok(())
    }

    fn series(&self, selection: &Selection<'_>) -> Result<Vec<Labels>, Error> {
        let (samples, metrics) = self.both(selection, Wanted::Labels, Vec::new())?;
        let mut series = Vec::from_iter(metrics.into_series());
        samples.finish(&mut |labels, _, _| {
            series.push(labels);
            Ok(())
        })?;
        Ok(series)
    }

    fn label_names(&self, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        self.texts(&whole_hours(selection), Wanted::Names)
    }

    fn label_values(&self, name: &str, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        if name == NAME
            && let Some(names) = self.shared_names(selection)
        {
            return Ok(names);
        }
        let selection = &whole_hours(selection);
        if name != NAME || selection.matchers.iter().any(|matcher| matcher.name != NAME) {
            return self.texts(selection, Wanted::Values(name));
        }
        let series = self.metrics(selection)?.into_series();
        let mut names: Vec<String> = series.map(|labels| labels.get(NAME).to_owned()).collect();
        let is_wanted = |name: &String| selection.matchers.iter().all(|matcher| matcher.accepts(name));
        names.extend(self.sample_names(selection)?.into_iter().filter(is_wanted));
        Ok(names)
    }

    fn metadata(&self, name: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let start = self.now - METADATA_MILLISECONDS;
        // Only the metadata is wanted, and a scan collects that from every row that it reads. So select the empty name,
        // which no series has, to avoid building any series or decoding any timer's values.
        let matchers = &[Matcher::new(NAME, Comparison::Equal, "")?];
        let selection = whole_hours(&Selection { matchers, start, end: self.now, function: None });
        let mut found = self.metrics(&selection)?.metadata;
        found.retain(|metadata| name.is_none_or(|name| name == metadata.name));
        for rows in self.sample_metadata(name, start)? {
            let text = |name: &str, row| column::<StringArray>(&rows, name).map(|texts| texts.value(row).to_owned());
            for row in 0..rows.num_rows() {
                let name = text("name", row)?;
                let kind = text("type", row)?;
                found.insert(Metadata { name, kind, help: text("help", row)?, unit: text("unit", row)? });
            }
        }
        Ok(found.into_iter().collect())
    }

    fn gap(&self) -> Option<String> {
        self.gap.get().cloned()
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().iter().cloned().collect()
    }
}
