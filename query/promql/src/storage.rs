//! What the evaluator and the routes need from wherever series are kept.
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
    pub(crate) fn accepts(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.accepts(labels.get(&matcher.name)))
    }
}

/// Takes a series: its labels, its times in milliseconds, and their values.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(Labels, &[i64], &[f64]) -> Result<(), Error>;

/// Takes a counter that is stored as increments: its labels, its times, the increase up to each, and since when that was.
pub(crate) type VisitIncrements<'a> = &'a mut dyn FnMut(Labels, &[i64], &[f64], &[i64]) -> Result<(), Error>;

/// What a sender said about a metric.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Metadata {
    pub(crate) name: String,
    /// `counter`, `gauge`, `histogram`…
    pub(crate) kind: String,
    pub(crate) help: String,
    pub(crate) unit: String,
}

/// The series that one reader may see. Methods block, and fail rather than return partial data.
pub(crate) trait Storage {
    /// Visits each selected series once, in any order. Its times increase strictly.
    fn select(&self, selection: &Selection<'_>, visit: Visit<'_>) -> Result<(), Error>;

    /// For `rate` and `increase`: the counters that are stored as increments, which `select` then leaves out.
    fn select_increments(&self, _: &Selection<'_>, _: VisitIncrements<'_>) -> Result<(), Error> {
        Ok(())
    }

    /// The selected series, in any order.
    fn series(&self, selection: &Selection<'_>) -> Result<Vec<Labels>, Error>;

    /// The names of their labels, in any order and possibly repeated.
    fn label_names(&self, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        let series = self.series(selection)?;
        Ok(distinct(series.iter().flat_map(Labels::iter).map(|(name, _)| name)))
    }

    /// The values of one of their labels, likewise.
    fn label_values(&self, name: &str, selection: &Selection<'_>) -> Result<Vec<String>, Error> {
        let series = self.series(selection)?;
        Ok(distinct(series.iter().map(|labels| labels.get(name)).filter(|value| !value.is_empty())))
    }

    /// Of one metric, or of all.
    fn metadata(&self, name: Option<&str>) -> Result<Vec<Metadata>, Error>;

    /// What the user should know about the series that were selected so far.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

fn distinct<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<String> {
    texts.collect::<hashbrown::HashSet<_>>().into_iter().map(str::to_owned).collect()
}
