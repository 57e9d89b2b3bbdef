//! Collects the rows that a scan of the `metrics` table returns for one selector, grouped by the Prometheus series that
//! the rows become. After the scan, turns the rows into samples.
//!
//! A histogram stays in one piece during the scan, because its bounds can depend on all rows. Only afterwards is it cut
//! into one counter for each bucket:
//!
//! ```text
//! a row's buckets    2 values up to 0.1, and 3 more up to 0.5
//! counters           le="0.1" grows by 2, le="0.5" by 5, le="+Inf" by 5
//! ```
use super::counters::{Amount, Counter, Increment, Point, Tracks};
use super::kept::Kept;
use super::ladder::Ladder;
use super::windows::{self, Pace};
use super::{Reading, warnings};
use crate::eval::LOOKBACK;
use crate::functions::native::Native;
use crate::labels::{BOUND, Labels, NAME};
use crate::source::packed::Packed;
use crate::storage::{SeriesSamples, Track, VisitSamples};
use crate::timing::{Micros, Millis};
use hashbrown::HashMap;
use metlog_engine::Error;
use metlog_model::sent::{Link, idle};
use std::collections::{BTreeMap, BTreeSet};

/// How late a statsd row can arrive, measured from the end of its window.
const CLOSING_MILLISECONDS: i64 = 2_000;

/// What a series was sent as. If statsd metrics of several kinds share a name, only the first kind in this order is
/// shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Set,
    /// A timer's `_count`, `_sum` or `_bucket`.
    Timer,
    /// One of a timer's quantiles.
    Quantile,
    Otlp,
}

/// A list of series, with an index by labels and kind.
#[derive(Default)]
pub(super) struct Listed<V> {
    pub(super) places: BTreeMap<(Labels, Kind), usize>,
    pub(super) list: Vec<V>,
}

impl<V: Default> Listed<V> {
    /// Finds or adds a series, and returns its index in `list`.
    pub(super) fn place(&mut self, labels: Labels, kind: Kind) -> usize {
        *self.places.entry((labels, kind)).or_insert_with(|| {
            self.list.push(V::default());
            self.list.len() - 1
        })
    }

    pub(super) fn into_series(self) -> impl Iterator<Item = (Labels, Kind, V)> {
        let Listed { places, mut list } = self;
        places.into_iter().map(move |((labels, kind), at)| (labels, kind, std::mem::take(&mut list[at])))
    }
}

#[derive(Default)]
pub(super) struct Gauge {
    samples: Packed,
    /// The length of the gauge's longest window.
    length: Millis,
    /// For a [kept gauge](idle::is_kept), what decides its end.
    pub(super) kept: Option<Box<Kept>>,
}

/// The buckets of one row. Each *cell* is an upper bound with the number of observations up to that bound, in ascending
/// order.
#[derive(Default)]
pub(super) struct Cells(Box<[(f64, f64)]>);

impl Cells {
    /// Accumulates `(bound, count)` pairs, which must be in ascending order. Pairs with the same bound are merged.
    pub(super) fn new(buckets: impl Iterator<Item = (f64, f64)>) -> Cells {
        let mut cells: Vec<(f64, f64)> = Vec::new();
        for (bound, count) in buckets {
            let total = count + cells.last().map_or(0.0, |(_, total)| *total);
            cells.pop_if(|(last, _)| *last == bound);
            cells.push((bound, total));
        }
        Cells(cells.into())
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    fn up_to(&self, bound: f64) -> f64 {
        self.0[..self.0.partition_point(|(known, _)| *known <= bound)].last().map_or(0.0, |(_, total)| *total)
    }
}

/// Where the rows of a histogram are cut into buckets.
#[derive(Clone, PartialEq)]
pub(super) enum Bounds {
    /// At the bounds that the sender declared, and at infinity.
    Declared(Vec<f64>),
    /// For histograms that declare no bounds, such as statsd timers: at bounds from the [`Ladder`].
    Any,
    /// For the rows of earlier releases, which did not store the bounds: at the bounds that newer rows with the same
    /// name declare, or else at the bounds of the [`Ladder`].
    Lost,
}

/// The rows of a histogram, in one *layer* for each set of bounds. A histogram has several layers if, for example, its
/// sender changed the bounds.
pub(super) type Histogram = Vec<(Bounds, Counter<Cells>)>;

/// The period that a row covers, from `since` to `end`, and how the row relates to its sender's running total.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub(super) since: Micros,
    pub(super) end: Micros,
    /// `None` if the row is a plain increase. Otherwise the row is from a sender that reports running totals, or marks
    /// the end of a series. The number then identifies the sending process, and the [`Link`] says whether the total is
    /// stored in this row or must be added up from earlier rows.
    pub(super) point: Option<(u64, Link)>,
}

impl Stamp {
    /// Adds the row to a counter, and returns how many bytes the counter grew by. `value` is the increase during the
    /// row's period, and `total` is the running total if the row stores one. If the query needs only labels
    /// (`has_values` is false), only the first row is kept, which shows that the counter exists.
    pub(super) fn add_to<T>(self, counter: &mut Counter<T>, has_values: bool, value: T, total: T) -> usize {
        let before = counter.memory_bytes();
        let increment = Increment { since: self.since, end: self.end, value };
        match self.point {
            _ if !has_values && !counter.is_empty() => (),
            Some((writer, link)) => counter.points.push(Point { increment, writer, link, total }),
            None => counter.increments.push(increment),
        }
        counter.memory_bytes() - before
    }
}

/// The series that a selection's rows have been translated into so far, by kind.
#[derive(Default)]
pub(super) struct Output {
    pub(super) gauges: Listed<Gauge>,
    pub(super) counters: Listed<Counter<f64>>,
    pub(super) histograms: Listed<Histogram>,
    pub(super) natives: Listed<Counter<Native>>,
    /// The bucket bounds for histograms that declare none. `None` until a row needs them.
    pub(super) ladder: Option<Ladder>,
    pub(super) warnings: BTreeSet<String>,
    pub(super) bytes: usize,
}

impl Output {
    /// Adds a sample to a gauge. The time and the window's length are in ms.
    pub(super) fn set(&mut self, gauge: usize, time: i64, length: i64, value: f64) {
        let gauge = &mut self.gauges.list[gauge];
        self.bytes -= gauge.samples.memory_bytes();
        gauge.samples.push(time, value);
        gauge.length = gauge.length.max(length);
        self.bytes += gauge.samples.memory_bytes();
    }

    /// Finds or adds a histogram and its layer for `bounds`, and returns the indexes of both.
    pub(super) fn histogram(&mut self, labels: Labels, kind: Kind, bounds: Bounds) -> (usize, usize) {
        let place = self.histograms.place(labels, kind);
        let histogram = &mut self.histograms.list[place];
        let known = histogram.iter().position(|(known, _)| *known == bounds);
        let layer = known.unwrap_or(histogram.len());
        histogram.extend(known.is_none().then(|| (bounds, Counter::default())));
        (place, layer)
    }

    fn all(&self) -> impl Iterator<Item = &(Labels, Kind)> {
        let Output { gauges, counters, histograms, natives, .. } = self;
        [&gauges.places, &counters.places, &histograms.places, &natives.places].into_iter().flat_map(BTreeMap::keys)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    /// Keeps only the first [`Kind`] of statsd metric under each name, and warns if any other was hidden.
    fn separate_kinds(&mut self) {
        let mut firsts = HashMap::<String, Kind>::new();
        for (labels, kind) in self.all().filter(|(_, kind)| *kind != Kind::Otlp) {
            let first = firsts.entry_ref(labels.get(NAME)).or_insert(*kind);
            *first = *kind.min(first);
        }
        let mut hidden = None;
        let Output { gauges, counters, histograms, .. } = self;
        for places in [&mut gauges.places, &mut counters.places, &mut histograms.places] {
            places.retain(|(labels, kind), _| {
                let is_shown = *kind == Kind::Otlp || firsts.get(labels.get(NAME)) == Some(kind);
                hidden = hidden.take().or_else(|| (!is_shown).then(|| warnings::kinds_collide(labels.get(NAME))));
                is_shown
            });
        }
        self.warnings.extend(hidden);
    }

    /// Visits each series that has a sample in the selection, and returns the warnings. If values are not needed, any
    /// row is enough for a series to be visited.
    pub(super) fn visit(mut self, reading: &Reading<'_>, visit: VisitSamples<'_>) -> Result<BTreeSet<String>, Error> {
        self.separate_kinds();
        let Output { gauges, counters, histograms, natives, ladder, warnings, .. } = self;
        let mut visitor = Visitor { reading, visit, warnings };
        let mut times = Vec::new();
        let mut values = Vec::new();
        for (labels, kind, gauge) in gauges.into_series() {
            gauge.samples.unpack(&mut times, &mut values);
            let pace = visitor.pace(kind);
            if let Some(kept) = &gauge.kept {
                kept.drop_ended(&mut times, &mut values, reading);
                windows::hold(&mut times, &mut values, gauge.length, pace, kept.expiries(reading));
            } else if kind != Kind::Otlp {
                windows::hold(&mut times, &mut values, gauge.length, pace, |time| idle::end(time, pace.idle));
            }
            visitor.floats(labels, &times, &values)?;
        }
        for (labels, kind, counter) in counters.into_series() {
            visitor.counter(labels, kind, counter)?;
        }
        visitor.histograms(histograms.into_series().collect(), ladder)?;
        for (labels, kind, counter) in natives.into_series().filter(|(.., counter)| !counter.is_empty()) {
            let pace = Pace { marks_ends: reading.selection.function.is_none(), ..visitor.pace(kind) };
            if let Some(tracks) = visitor.tracks(counter, pace) {
                (visitor.visit)(labels, SeriesSamples::Histograms(&tracks))?;
            }
        }
        Ok(visitor.warnings)
    }
}

/// Turns collected rows into samples, and passes each series that has a sample in the selection to `visit`.
struct Visitor<'v, 's> {
    reading: &'v Reading<'s>,
    visit: VisitSamples<'v>,
    warnings: BTreeSet<String>,
}

impl Visitor<'_, '_> {
    /// Returns the settings for filling in samples while a series is idle, and for ending the series. No samples are
    /// filled in for the last [`CLOSING_MILLISECONDS`], because a real row may still arrive for that time.
    fn pace(&self, kind: Kind) -> Pace {
        let Reading { selection, now, idle_after, .. } = self.reading;
        let is_otlp = kind == Kind::Otlp;
        Pace {
            first: selection.start,
            last: selection.end.min(now - CLOSING_MILLISECONDS),
            idle: if is_otlp { LOOKBACK } else { *idle_after },
            may_be_late: is_otlp,
            wants_tracks: selection.wants_tracks(),
            marks_ends: true,
        }
    }

    fn is_selected(&self, times: &[i64]) -> bool {
        let selection = &self.reading.selection;
        let first = times.get(times.partition_point(|time| *time < selection.start));
        !self.reading.has_values || first.is_some_and(|time| *time <= selection.end)
    }

    fn floats(&mut self, labels: Labels, times: &[i64], values: &[f64]) -> Result<(), Error> {
        if self.is_selected(times) { (self.visit)(labels, SeriesSamples::Floats(times, values)) } else { Ok(()) }
    }

    /// Builds a counter's tracks, and records any warnings. Processes that count at the same time get separate tracks,
    /// so that their totals are not mixed. Returns `None` if no sample is in the selected range.
    fn tracks<T: Amount>(&mut self, counter: Counter<T>, pace: Pace) -> Option<Vec<Track<T>>> {
        if !self.reading.has_values {
            return Some(Vec::new());
        }
        let Tracks { tracks, has_running_total, has_gaps } = counter.tracks(pace);
        let is_selected = tracks.iter().any(|track| self.is_selected(&track.times));
        // A total that was added up from increments starts at 0 where the scan began, so its level is arbitrary. Warn
        // of that, unless the query's function uses only the differences between totals.
        let needs_start = !self.reading.selection.function.is_some_and(|it| warnings::OF_DIFFERENCES.contains(&it));
        if has_running_total && needs_start && is_selected {
            self.warn(warnings::RUNNING_TOTALS);
        }
        if has_gaps {
            self.warn(warnings::MISSING_ROWS);
        }
        is_selected.then_some(tracks)
    }

    fn warn(&mut self, warning: &str) {
        if !self.warnings.contains(warning) {
            self.warnings.insert(warning.to_owned());
        }
    }

    fn counter(&mut self, labels: Labels, kind: Kind, counter: Counter<f64>) -> Result<(), Error> {
        let pace = self.pace(kind);
        let tracks = if counter.is_empty() { None } else { self.tracks(counter, pace) };
        match tracks.as_deref() {
            None => Ok(()),
            Some([total]) if !pace.wants_tracks => {
                (self.visit)(labels, SeriesSamples::Floats(&total.times, &total.values))
            }
            Some(tracks) => (self.visit)(labels, SeriesSamples::Counter(tracks)),
        }
    }

    /// Cuts each histogram into one counter for each bucket, and visits these counters.
    fn histograms(&mut self, all: Vec<(Labels, Kind, Histogram)>, ladder: Option<Ladder>) -> Result<(), Error> {
        if all.is_empty() {
            return Ok(());
        }
        let ladder = ladder.unwrap_or_else(|| Ladder::new(&self.reading.selection));
        let needed = ladder.needed();
        // For each metric name, the longest list of bounds that a sender declared. `Bounds::Lost` borrows that list.
        let mut declared = HashMap::<String, Vec<f64>>::new();
        for (labels, _, histogram) in &all {
            for (bounds, _) in histogram {
                if let Bounds::Declared(bounds) = bounds {
                    let known = declared.entry_ref(labels.get(NAME)).or_default();
                    if known.len() < bounds.len() {
                        known.clone_from(bounds);
                    }
                }
            }
        }
        for (labels, kind, mut histogram) in all {
            histogram.iter_mut().for_each(|(_, rows)| rows.sort());
            let of_name = declared.get(labels.get(NAME));
            // For each bucket and layer: the bucket's `le`, the layer's rows, and the bound up to which each row's
            // cells are counted. The two bounds differ only for `Bounds::Lost`. Its `le` is borrowed from newer rows,
            // but its cells lie at the ladder's bounds, so they are counted up to the next ladder bound.
            let mut cuts: Vec<(f64, &Counter<Cells>, f64)> = Vec::new();
            for (bounds, rows) in histogram.iter().filter(|(_, rows)| !rows.is_empty()) {
                match (bounds, of_name) {
                    (Bounds::Declared(bounds), _) => cuts.extend(bounds.iter().map(|bound| (*bound, rows, *bound))),
                    (Bounds::Lost, Some(bounds)) => {
                        cuts.extend(bounds.iter().map(|bound| (*bound, rows, ladder.bound_of(*bound))));
                    }
                    _ => cuts.extend(needed.iter().map(|bound| (*bound, rows, *bound))),
                }
                if *bounds == Bounds::Any && of_name.is_some() {
                    self.warn(warnings::MIXED_BUCKETS);
                }
            }
            cuts.sort_by(|a, b| a.0.total_cmp(&b.0));
            for bucket in cuts.chunk_by(|a, b| a.0 == b.0) {
                let labels = labels.with(BOUND, &ladder.label(bucket[0].0));
                if self.reading.accepts_label(BOUND, &labels) {
                    let mut counter = Counter::default();
                    bucket.iter().for_each(|(_, rows, cell)| rows.copy_to(&mut counter, |cells| cells.up_to(*cell)));
                    self.counter(labels, kind, counter)?;
                }
            }
        }
        Ok(())
    }
}
