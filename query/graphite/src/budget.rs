//! Limits the memory and work of one Graphite request, because its functions can produce far more data than was
//! fetched.
//!
//! Sizes are measured in *points*, the values of a series, which take 16 bytes each. Names and tags count as the number
//! of points that would fill their bytes.
//!
//! Fetched series stay *cached* until the request ends. The arguments and results of calls are *held*, and a call's
//! result replaces its arguments. *Computed* is the sum of all that was ever held, and so measures work. With three
//! fetched series of the size `n`, `sumSeries(a.*)` is charged about:
//!
//! ```text
//! after                 cached    held    computed
//! fetching a.*          3n        0       0
//! evaluating a.*        3n        3n      3n
//! calling sumSeries     3n        n       4n
//! ```
use super::fetch::POINTS_MAX;
use super::series::Series;
use metlog_read::error::{Error, ErrorKind};

/// The maximum number of points in memory at once: five times the largest fetch.
///
/// That is what a function such as `timeShift` needs. It fetches its series over two time ranges, and each fetch is in
/// memory twice, in the cache and as an argument. That makes four copies, and the result is the fifth.
const HELD_MAX: usize = 5 * POINTS_MAX as usize;
/// The maximum number of points in all the intermediate results of a request, including those already freed.
const COMPUTED_MAX: usize = 25 * POINTS_MAX as usize;
/// The fixed cost of a series, in points.
const OVERHEAD_POINTS: usize = 32;
const POINT_BYTES: usize = size_of::<Option<f64>>();

/// The points that one request has cached, is holding, and has computed so far.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    cached: usize,
    /// The points in the arguments of unfinished calls, and in the results of the request's finished expressions.
    held: usize,
    computed: usize,
}

/// The number of points held before a call's arguments were evaluated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mark(usize);

impl Budget {
    /// Marks the start of a call.
    pub(crate) fn mark(&self) -> Mark {
        Mark(self.held)
    }

    /// Charges for fetched series, which stay cached until the request ends.
    pub(crate) fn cache(&mut self, series: &[Series]) -> Result<(), Error> {
        self.cached += size(series);
        self.check_room(0)
    }

    /// Charges for a call's result, and releases everything that was held since the mark.
    pub(crate) fn hold(&mut self, since: Mark, series: &[Series]) -> Result<(), Error> {
        let size = size(series);
        self.held = since.0 + size;
        self.computed += size;
        if self.computed > COMPUTED_MAX {
            return Err(exceeded(&format!("compute more than {COMPUTED_MAX} points")));
        }
        self.check_room(0)
    }

    /// Checks that there is room for a call to lengthen the names of `series` series by `bytes` each.
    pub(crate) fn check_text(&self, series: usize, bytes: usize) -> Result<(), Error> {
        // A series stores the text three times: in its `name`, in its `expression` and in a tag.
        self.check_room(series.saturating_mul(3 * bytes / POINT_BYTES))
    }

    /// Checks that this many more points fit.
    pub(crate) fn check_room(&self, points: usize) -> Result<(), Error> {
        if points.saturating_add(self.cached + self.held) > HELD_MAX {
            return Err(exceeded(&format!("need more than {HELD_MAX} points at once")));
        }
        Ok(())
    }
}

fn exceeded(what: &str) -> Error {
    Error::new(ErrorKind::Limit, format!("the targets {what}: select fewer series or a shorter range"))
}

fn size(series: &[Series]) -> usize {
    let one = |series: &Series| {
        let tags: usize = series.tags.iter().map(|(tag, value)| tag.len() + value.len()).sum();
        OVERHEAD_POINTS + series.values.len() + (series.name.len() + series.expression.len() + tags) / POINT_BYTES
    };
    series.iter().map(one).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_points_held_at_once_and_computed_in_total() {
        let series = [Series::new("a", (0, 1, 1), vec![None; 1_000_000 - OVERHEAD_POINTS])];
        let mut budget = Budget::default();
        let held = (0..).take_while(|_| budget.hold(budget.mark(), &series).is_ok()).count();
        let mut budget = Budget::default();
        let start = budget.mark();
        let computed = (0..).take_while(|_| budget.hold(start, &series).is_ok()).count();
        assert_eq!((held, computed), (40, 200));
    }
}
