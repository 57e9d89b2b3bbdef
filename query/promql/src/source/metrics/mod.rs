//! Translates the statsd and OTLP rows of the `metrics` table into Prometheus series, as the rows are read.
//!
//! | sent | becomes |
//! |---|---|
//! | gauge, statsd set, OTLP sum that may fall | a gauge |
//! | counter | a counter |
//! | timer, histogram | the counters `_count`, `_sum` and `_bucket`; from statsd, also gauges with `quantile` |
//! | exponential histogram | the same three counters, and a native histogram |
//! | summary | `_count`, `_sum`, and gauges with `quantile` |
//! | OTLP resource (the sender's attributes) | `target_info` |
//!
//! A *stored series* is the rows with the same name, kind, host and tags. When one is first seen, `routes` decides
//! which Prometheus series its rows go to, and `output` then collects the rows under these series. Stored series that
//! get the same labels are combined.
mod counters;
mod guesses;
mod kept;
mod ladder;
mod names;
mod output;
mod routes;
mod rows;
mod stored_names;
mod tags;
mod targets;
pub(super) mod warnings;
mod windows;
mod writers;

pub(super) use kept::Before;
pub(super) use ladder::SharedSteps;
pub(super) use stored_names::StoredNames;

use super::conditions;
use crate::eval::LOOKBACK;
use crate::labels::{Labels, NAME};
use crate::storage::{Metadata, Selection, VisitSamples};
use crate::timing::Millis;
use arrow::array::RecordBatch;
use hashbrown::{DefaultHashBuilder, HashMap};
use metlog_engine::{Detail, Error, SeriesKey, SeriesScan, series_runs};
use metlog_model::sent::sketch::Bins;
use metlog_model::sent::{Description, TOTALS_PERIOD};
use names::{Stored, TARGET_INFO};
use output::{Kind, Output};
use routes::Routes;
use rows::{Columns, Row};
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use targets::Resources;

/// The estimated memory for remembering one stored series, whether or not it is selected.
const KNOWN_BYTES: usize = 48;

/// A selection, with the settings for reading it.
#[derive(Clone, Copy)]
pub(super) struct Reading<'s> {
    pub(super) selection: Selection<'s>,
    /// False if only the labels of the series are needed, and no samples.
    pub(super) has_values: bool,
    /// The time of the request.
    pub(super) now: Millis,
    /// How long a statsd series continues after its last value: the setting `statsd.idle_after`.
    pub(super) idle_after: Millis,
}

impl Reading<'_> {
    /// Returns whether a series passes the selection's matchers on the label `name`. Other matchers are ignored.
    fn accepts_label(&self, name: &str, labels: &Labels) -> bool {
        self.selection.matchers.iter().filter(|it| it.name == name).all(|matcher| matcher.accepts(labels.get(name)))
    }

    /// Returns whether the selector's name can match `target_info`, the series of an OTLP resource's attributes.
    fn may_want_targets(&self) -> bool {
        self.accepts_label(NAME, &Labels::new([(NAME, TARGET_INFO)]))
    }

    /// A series continues for a while after its last row. Returns the earliest time, in ms, that such a row can have if
    /// its series is to reach the selected range. If no samples are needed, this is the start of the range.
    fn first_alive(&self) -> i64 {
        self.selection.start.saturating_sub(if self.has_values { self.idle_after.max(LOOKBACK) } else { 0 })
    }

    /// Returns the scan for the selection. If samples are needed, the scan starts before the selected range, for two
    /// reasons:
    ///
    /// - A series without a row in the range can still have samples there, which are derived from its last row before
    ///   the range.
    /// - Most rows of a cumulative OTLP series hold only the increase since the previous row. The sender's running
    ///   total is stored once in each `TOTALS_PERIOD`, so the scan must go back to the start of such a period.
    pub(super) fn scan(&self) -> SeriesScan {
        let with_totals = || {
            let first = self.selection.start.saturating_sub(LOOKBACK);
            first.saturating_sub(first.rem_euclid(TOTALS_PERIOD / 1_000))
        };
        let start = if self.has_values { self.first_alive().min(with_totals()) } else { self.selection.start };
        let scan = SeriesScan {
            detail: if self.has_values { Detail::Rows } else { Detail::Listing },
            ..SeriesScan::of_metrics(&rows::COLUMNS, conditions::times(start, self.selection.end))
        };
        // `target_info` needs the rows of every series, because any row may be the only one of its resource.
        if self.may_want_targets() {
            return scan;
        }
        let conditions = Vec::from_iter(names::condition(&self.selection));
        SeriesScan { conditions, tags: tags::conditions(&self.selection), ..scan }
    }
}

/// The series that a scan has found so far.
pub(super) struct Metrics<'s> {
    reading: Reading<'s>,
    may_want_targets: bool,
    /// Maps a 128-bit hash of each stored series to an index in `routes`, or to `None` if the series is not selected.
    /// The key is a hash because the full names and tags of the unselected series could use up the query's memory.
    known: HashMap<[u64; 2], Option<usize>>,
    /// Two hashers with different seeds, each of which gives half of a key of `known`.
    hashers: [DefaultHashBuilder; 2],
    routes: Vec<Routes>,
    output: Output,
    resources: Resources,
    pub(super) metadata: BTreeSet<Metadata>,
    /// The decoded sketch of the current row. The buffer is reused for each row.
    bins: Bins,
}

impl<'s> Metrics<'s> {
    pub(super) fn new(reading: Reading<'s>) -> Metrics<'s> {
        Metrics {
            reading,
            may_want_targets: reading.may_want_targets(),
            known: HashMap::new(),
            hashers: Default::default(),
            routes: Vec::new(),
            output: Output::default(),
            resources: Resources::default(),
            metadata: BTreeSet::new(),
            bins: Bins::default(),
        }
    }

    /// Makes this selector cut timers into buckets at the same bounds as the query's other selectors, so that an
    /// operator between two selectors finds the same `le` labels on both sides.
    pub(super) fn share_steps(&mut self, shared: &mut SharedSteps) {
        self.output.ladder.iter_mut().for_each(|ladder| ladder.share(shared));
    }

    /// Returns whether any buckets were computed from sketches rather than sent with their own bounds.
    pub(super) fn has_buckets(&self) -> bool {
        self.output.ladder.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.output.is_empty() && self.resources.bytes == 0
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.output.bytes + self.resources.bytes + self.known.len() * KNOWN_BYTES
    }

    pub(super) fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        let columns = Columns::new(rows)?;
        let first_alive = self.reading.first_alive();
        for (key, run) in series_runs(rows)? {
            let kind = key.kind();
            let (is_gauge, is_timer) = (kind == "gauge", kind == "timer");
            let mut last = None;
            for at in run.clone() {
                let row = columns.row(at, is_timer);
                // Rows before `first_alive` were read only to find the running totals of cumulative series. Skip the
                // other rows of that time, except those of gauges, which may be kept for longer.
                if windows::milliseconds(row.end) < first_alive
                    && !is_gauge
                    && !row.description.is_some_and(Description::is_of_cumulative)
                {
                    continue;
                }

                // The names also depend on how a row was sent, which seldom changes within a run.
                let form = row.form();
                let place = match last {
                    Some((known, place)) if known == form => place,
                    _ => {
                        let place = self.place(key, &row);
                        if let Some(place) = place.filter(|_| last.is_none()) {
                            self.reserve(place, &row, run.end - at);
                        }
                        last.insert((form, place)).1
                    }
                };
                place.map(|place| self.add_row(place, &row)).transpose()?;
            }
        }
        Ok(())
    }

    /// Returns the index in `routes` for the rows of a series that were sent like `row`, or `None` if they are not selected.
    fn place(&mut self, key: SeriesKey<'_>, row: &Row<'_>) -> Option<usize> {
        let hash = self.hashers.each_ref().map(|it| it.hash_one((key, row.form())));
        if let Some(place) = self.known.get(&hash) {
            return *place;
        }

        let tags = Vec::from_iter(key.tags());
        let place =
            self.route(Stored { name: key.name(), kind: key.kind(), hostname: key.hostname(), tags: &tags }, row);
        self.known.insert(hash, place);
        place
    }

    /// Visits each translated series, and returns the warnings for the user.
    pub(super) fn visit(self, visit: VisitSamples<'_>) -> Result<BTreeSet<String>, Error> {
        let Metrics { reading, mut output, resources, .. } = self;
        for (labels, samples) in resources.into_series().filter(|(labels, _)| reading.selection.accepts(labels)) {
            let gauge = output.gauges.place(labels, Kind::Otlp);
            samples.into_iter().for_each(|(time, value)| output.set(gauge, time, 0, value));
        }
        output.visit(&reading, visit)
    }

    pub(super) fn into_series(self) -> impl Iterator<Item = Labels> + use<> {
        let mut series = Vec::new();
        // Only the visitor can fail, and this one never does.
        let _ = self.visit(&mut |labels, _| {
            series.push(labels);
            Ok(())
        });
        series.into_iter()
    }
}
