//! The interface through which the evaluator and the API read series, independent of where the series are stored.
use crate::functions::native::Native;
use crate::labels::{Labels, Matcher};
use metlog_engine::Error;

/// Prometheus's staleness marker, which marks the end of a series. Only its bits distinguish it from other NaNs.
pub(crate) const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

pub(crate) fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE.to_bits()
}

/// The series and the time range to read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection<'a> {
    /// A series is selected if all matchers accept it.
    pub(crate) matchers: &'a [Matcher],
    /// The first millisecond of the range, inclusive.
    pub(crate) start: i64,
    /// The last millisecond of the range, inclusive.
    pub(crate) end: i64,
    /// The range function that will consume the samples, such as `rate`, if there is one.
    pub(crate) function: Option<&'static str>,
}

impl Selection<'_> {
    /// Returns whether the function computes a counter's growth. Growth can be computed for each [`Track`] separately,
    /// and then summed.
    pub(crate) fn wants_tracks(&self) -> bool {
        matches!(self.function, Some("rate" | "increase" | "irate" | "rate_within" | "increase_within"))
    }

    pub(crate) fn accepts(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.accepts(labels.get(&matcher.name)))
    }
}

/// A callback for one series of floats: the labels, the times in milliseconds, and the values.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(Labels, &[i64], &[f64]) -> Result<(), Error>;

/// The samples of a counter from one process, or from several processes that ran one after another. Processes that
/// overlap in time get separate tracks. Some senders, such as statsd, report increases instead of totals. All of a
/// counter's increases form one further track.
#[derive(Debug, Default)]
pub(crate) struct Track<T> {
    /// The times of the samples in milliseconds, strictly increasing.
    pub(crate) times: Vec<i64>,
    /// The total at each time or, if `starts` is not empty, the increase in the period that ends at each time.
    pub(crate) values: Vec<T>,
    /// The start of each increase's period. Empty for a track of totals.
    pub(crate) starts: Vec<i64>,
    /// The indexes of the totals that follow a counter reset, ascending. Never includes 0.
    pub(crate) resets: Vec<usize>,
}

/// The samples of one series. Some may lie outside the selected time range.
#[derive(Clone, Copy)]
pub(crate) enum SeriesSamples<'a> {
    /// Strictly increasing times in milliseconds, and the corresponding values.
    Floats(&'a [i64], &'a [f64]),
    /// The tracks of a counter. Used only if [`Selection::wants_tracks`] is true.
    Counter(&'a [Track<f64>]),
    /// Tracks of native histograms. Unless the selection wants tracks, there is a single track of totals. If the
    /// selection has no function, a histogram whose `sum` is [`STALE`] marks the end of the series.
    Histograms(&'a [Track<Native>]),
}

/// A callback for one series of any type.
pub(crate) type VisitSamples<'a> = &'a mut dyn FnMut(Labels, SeriesSamples<'_>) -> Result<(), Error>;

/// The type, help text and unit that a sender declared for a metric.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Metadata {
    pub(crate) name: String,
    /// The metric's type, such as `counter`, `gauge` or `histogram`.
    pub(crate) kind: String,
    pub(crate) help: String,
    pub(crate) unit: String,
}

/// The series that one user is allowed to see. The methods block until their result is ready.
pub(crate) trait Storage {
    /// Visits each selected series once, in any order.
    fn select(&self, selection: &Selection<'_>, visit: VisitSamples<'_>) -> Result<(), Error>;

    /// Returns the labels of the selected series, in any order.
    fn series(&self, selection: &Selection<'_>) -> Result<Vec<Labels>, Error>;

    /// Returns the label names of the selected series, in any order and possibly repeated.
    fn label_names(&self, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        let series = self.series(selection)?;
        Ok(distinct(series.iter().flat_map(Labels::iter).map(|(name, _)| name)))
    }

    /// The values that one label has in the selected series, in any order and possibly repeated.
    fn label_values(&self, name: &str, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        let series = self.series(selection)?;
        Ok(distinct(series.iter().map(|labels| labels.get(name)).filter(|value| !value.is_empty())))
    }

    /// Returns the metadata of the named metric, or of all metrics.
    fn metadata(&self, name: Option<&str>) -> Result<Vec<Metadata>, Error>;

    /// If some of the data could not be read so far, returns the reason.
    fn gap(&self) -> Option<String> {
        None
    }

    /// Returns the warnings about the series that were selected so far.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

fn distinct<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<String> {
    texts.collect::<hashbrown::HashSet<_>>().into_iter().map(str::to_owned).collect()
}
