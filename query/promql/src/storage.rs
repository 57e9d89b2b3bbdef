//! What the evaluator and the routes need from wherever series are kept.
use crate::functions::native::Native;
use crate::labels::{Labels, Matcher};
use metlog_engine::Error;

/// The value that marks the end of a series. It differs from other NaNs only in its bits.
pub(crate) const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

pub(crate) fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE.to_bits()
}

/// Some series, over some time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection<'a> {
    /// All must accept a series.
    pub(crate) matchers: &'a [Matcher],
    /// The first millisecond.
    pub(crate) start: i64,
    /// The last millisecond.
    pub(crate) end: i64,
    /// The function over ranges that the samples are for, such as `rate`.
    pub(crate) function: Option<&'static str>,
}

impl Selection<'_> {
    /// True if its function gives a counter's growth, which is the sum of the growth of its [`Track`]s.
    pub(crate) fn wants_tracks(&self) -> bool {
        matches!(self.function, Some("rate" | "increase" | "irate"))
    }

    pub(crate) fn accepts(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.accepts(labels.get(&matcher.name)))
    }
}

/// Takes a series: its labels, its times in milliseconds, and their values.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(Labels, &[i64], &[f64]) -> Result<(), Error>;

/// The samples of a counter that one process, or several in turn, have counted.
#[derive(Debug, Default)]
pub(crate) struct Track<T> {
    /// In milliseconds; they increase strictly.
    pub(crate) times: Vec<i64>,
    /// Totals or, if there are `starts`, the increase up to each time.
    pub(crate) values: Vec<T>,
    /// Since when each increase is.
    pub(crate) starts: Vec<i64>,
    /// The places of the totals that were counted anew from 0, ascending; never the first.
    pub(crate) resets: Vec<usize>,
}

/// The samples of a series. Some may lie outside the selection.
#[derive(Clone, Copy)]
pub(crate) enum SeriesSamples<'a> {
    /// Times in milliseconds, which increase strictly, and their values.
    Floats(&'a [i64], &'a [f64]),
    /// Only if the selection [`Selection::wants_tracks`].
    Counter(&'a [Track<f64>]),
    /// Unless the selection wants tracks, there is one, of totals. Without a function, a stale `sum` marks an end.
    Histograms(&'a [Track<Native>]),
}

/// Takes a series of any type.
pub(crate) type VisitSamples<'a> = &'a mut dyn FnMut(Labels, SeriesSamples<'_>) -> Result<(), Error>;

/// What a sender said about a metric.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Metadata {
    pub(crate) name: String,
    /// `counter`, `gauge`, `histogram`…
    pub(crate) kind: String,
    pub(crate) help: String,
    pub(crate) unit: String,
}

/// The series that one reader may see. Methods block.
pub(crate) trait Storage {
    /// Visits each selected series once, in any order.
    fn select(&self, selection: &Selection<'_>, visit: VisitSamples<'_>) -> Result<(), Error>;

    /// The selected series, in any order.
    fn series(&self, selection: &Selection<'_>) -> Result<Vec<Labels>, Error>;

    /// The names of their labels, in any order and possibly repeated.
    fn label_names(&self, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        let series = self.series(selection)?;
        Ok(distinct(series.iter().flat_map(Labels::iter).map(|(name, _)| name)))
    }

    /// The values that one label has in the selected series, in any order and possibly repeated.
    fn label_values(&self, name: &str, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        let series = self.series(selection)?;
        Ok(distinct(series.iter().map(|labels| labels.get(name)).filter(|value| !value.is_empty())))
    }

    /// Of one metric, or of all.
    fn metadata(&self, name: Option<&str>) -> Result<Vec<Metadata>, Error>;

    /// Why rows are missing from what was read so far.
    fn gap(&self) -> Option<String> {
        None
    }

    /// What the user should know about the series that were selected so far.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

fn distinct<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<String> {
    texts.collect::<hashbrown::HashSet<_>>().into_iter().map(str::to_owned).collect()
}
