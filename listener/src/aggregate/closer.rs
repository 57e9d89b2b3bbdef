//! Builds the rows of a finished statsd window, and the aggregation state that is saved at the start of a segment.
//!
//! This is the expensive half of aggregation. It needs no lock, so intake fills the next window in the meantime.
//! Finished windows and cuts must be passed to the `Closer` in the order in which they were taken.
//!
//! A cut is taken whenever a segment begins, so that a replay can start there.
use super::identity::Identity;
use super::index::is_unset;
use super::portion::{Data, Portion};
use super::state::{SeriesState, State};
use super::{Closing, Cut};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use hashbrown::HashMap;
use metlog_formats::Revision;
use metlog_model::sent::idle;
use metlog_model::table::RowBuilder;
use metlog_model::table::metrics::{MetricRows, Row};
use metlog_model::window::{Metric, MetricData, Window};
use std::sync::Arc;

/// Builds rows and states. Remembers every live series as of the last closed window, because idle series get rows too.
#[derive(Debug, Default)]
pub struct Closer {
    known: HashMap<Arc<Identity>, LastValues>,
    /// The revision of the segment in which windows close.
    pub(crate) revision: Revision,
}

/// What the closer remembers of one series.
#[derive(Debug)]
struct LastValues {
    /// The end of the series' last window with a value, in µs.
    last_value: i64,
    /// A gauge's value; 0 for other kinds of series.
    gauge: f64,
}

/// A closed window. `ended` lists the gauges whose values have moved to another series (see `gauges`).
#[derive(Debug)]
pub(crate) struct Closed {
    pub window: Window,
    ended: Vec<Arc<Identity>>,
}

impl Closed {
    /// The window's rows for the table `metrics`. An ended gauge gets a row without a value, so that queries stop
    /// repeating its previous value.
    pub(crate) fn rows(&self) -> Result<RecordBatch, ArrowError> {
        let Window { end, length, hostname, .. } = &self.window;
        let mut rows = MetricRows::default();
        rows.push_window(&self.window);
        for Identity { kind, name, tags } in self.ended.iter().map(Arc::as_ref) {
            let start = end - length;
            rows.push_row(&Row { time: *end, start, name, kind: kind.name(), hostname, tags, ..Row::default() });
        }
        rows.finish()
    }
}

impl Closer {
    /// Creates a closer with the series of a saved state. Each has its identity, the end of its last window, and its
    /// value if it is a gauge.
    pub fn new(series: impl IntoIterator<Item = (Arc<Identity>, i64, f64)>) -> Closer {
        let known =
            series.into_iter().map(|(identity, last_value, gauge)| (identity, LastValues { last_value, gauge }));
        Closer { known: known.collect(), revision: Revision::default() }
    }

    /// The series that the closer remembers.
    pub(crate) fn series(&self) -> impl Iterator<Item = &Arc<Identity>> {
        self.known.keys()
    }

    /// The earliest among the times of the series' last rows, in µs; `None` if there is no series.
    pub(crate) fn series_since(&self) -> Option<i64> {
        self.known.values().map(|known| known.last_value).min()
    }

    /// Forgets a series until its next value.
    pub(crate) fn forget(&mut self, series: &Identity) {
        self.known.remove(series);
    }

    /// Builds a window's rows, sorted by name, kind and tags. Idle series get a row too, which Graphite expects.
    /// Returns `None` if there is nothing to report.
    pub fn close(&mut self, closing: Closing, percentiles: &[f64]) -> Option<Window> {
        self.close_with_ends(closing, percentiles).map(|closed| closed.window)
    }

    /// Builds a window's rows, and lists the gauges that ended in the window, which the table `metrics` needs. Returns
    /// `None` if there is nothing to report.
    pub(crate) fn close_with_ends(&mut self, closing: Closing, percentiles: &[f64]) -> Option<Closed> {
        let Closing { open, portions, expired_until, set_back, evicted } = closing;
        // The fresh series had values in the window. All other known series are idle.
        let fresh = Portion::into_merged(portions);
        // Forget the series that have been idle for so long that they have expired.
        self.known.retain(|_, known| known.last_value > expired_until);
        let mut rows = Vec::with_capacity(self.known.len().max(fresh.len()));
        let mut ended = Vec::new();
        for (identity, data) in fresh {
            let gauge = if let Data::Gauge(value) = data { value } else { 0.0 };
            // An unset value marks a gauge whose value has moved to another series.
            if is_unset(gauge) {
                ended.push(Arc::clone(&identity));
            } else {
                rows.push(fresh_row(&identity, data.row(percentiles, self.revision)));
            }
            self.known.insert(identity, LastValues { last_value: open.end, gauge });
        }
        for identity in evicted.iter() {
            self.known.remove(identity);
        }
        for (identity, known) in &self.known {
            let is_idle = known.last_value < open.end;
            if is_idle && !is_unset(known.gauge) {
                rows.push(idle_row(identity, known.gauge));
            }
        }
        // If the clock was set back, no series may have its last value in the future.
        if let Some(latest) = set_back {
            for known in self.known.values_mut() {
                known.last_value = known.last_value.min(latest);
            }
        }
        rows.sort_unstable_by(|a, b| (&a.name, a.data.kind(), &a.tags).cmp(&(&b.name, b.data.kind(), &b.tags)));
        ended.sort_unstable_by(|a, b| (&a.name, &a.tags).cmp(&(&b.name, &b.tags)));
        if rows.is_empty() && ended.is_empty() && open.is_empty() {
            return None;
        }
        let window = Window {
            end: open.end,
            length: open.length,
            hostname: open.hostname,
            values: open.values,
            bad_lines: open.bad_lines,
            packets: open.packets,
            lines: open.lines,
            rows,
        };
        Some(Closed { window, ended })
    }

    /// The full aggregation state at the moment of `cut`: the known series, and the open window's data.
    pub fn state(&self, cut: &Cut) -> State {
        // List every known series, and then add or replace those that have data in the open window.
        let open = Portion::merged(&cut.portions);
        let mut series_states: Vec<(SeriesState, Option<Data>)> = Vec::with_capacity(self.known.len() + open.len());
        let mut indices: HashMap<&Arc<Identity>, usize> = HashMap::with_capacity(self.known.len());
        for (identity, known) in &self.known {
            indices.insert(identity, series_states.len());
            series_states.push((SeriesState::new(identity, known.last_value, known.gauge), None));
        }
        for (identity, data) in &open {
            let gauge = if let Data::Gauge(value) = data { *value } else { 0.0 };
            let fresh = (SeriesState::new(identity, cut.open.end, gauge), Some(data.clone()));
            match indices.get(identity) {
                Some(index) => series_states[*index] = fresh,
                None => {
                    indices.insert(identity, series_states.len());
                    series_states.push(fresh);
                }
            }
        }
        // The state keeps the data apart from the series, and links the two by the series' index.
        let gauges = cut.gauges.clone();
        let mut state = State { open: cut.open.clone(), overflow: cut.overflow.clone(), gauges, ..State::default() };
        state.explosions = cut.explosions.clone();
        state.explosions.evicted = cut.evicted.iter().filter_map(|it| Some(*indices.get(it)? as u32)).collect();
        for (index, (series, data)) in series_states.into_iter().enumerate() {
            state.series.push(series);
            if let Some(data) = data {
                state.data.push((index as u32, data));
            }
        }
        state
    }
}

/// The row of a series that had values in the window.
fn fresh_row(identity: &Identity, data: MetricData) -> Metric {
    Metric { name: identity.name.clone(), tags: identity.tags.clone(), fresh: true, data }
}

/// The row of a series that had no value in the window. A gauge repeats its last value, `gauge`.
fn idle_row(identity: &Identity, gauge: f64) -> Metric {
    let data = idle::data(identity.kind, gauge);
    Metric { name: identity.name.clone(), tags: identity.tags.clone(), fresh: false, data }
}
