//! The median, percentiles and sums of a timer's values, each of which counts as often as its weight says.
use super::Weights;
use metlog_model::window::Percentile;

/// Weights that differ by less than this share of their total are equal but for rounding.
const ROUNDING: f64 = 1e-13;

/// A timer's distinct values in ascending order, each with the weight of its samples.
pub(super) struct Weighed {
    pub runs: Vec<(f64, f64)>,
    /// The sum of the weights.
    pub total: f64,
}

impl Weighed {
    /// Weighs each value's samples. Without `weights`, a sample weighs 1.
    pub(super) fn new(runs: &[(f64, u64)], weights: Option<&Weights>) -> Weighed {
        let weigh =
            |&(value, samples): &(f64, u64)| (value, weights.map_or(samples as f64, |it| it.total(value, samples)));
        let runs = Vec::from_iter(runs.iter().map(weigh));
        Weighed { total: runs.iter().map(|(_, weight)| weight).sum(), runs }
    }

    /// The value in the middle, or the mean of the two there.
    pub(super) fn median(&self) -> Option<f64> {
        let (below, _) = self.take(self.runs.iter(), self.total / 2.0).last()?;
        let (above, _) = self.take(self.runs.iter().rev(), self.total / 2.0).last()?;
        Some(f64::midpoint(below, above))
    }

    /// The statistics of the values within a percentile, of `samples` samples in all. The percentile 90 covers the
    /// lowest 90%, and -90 the highest. Like Etsy's statsd, this always includes a lone sample, whatever the
    /// percentile, and otherwise rounds half up.
    pub(super) fn percentile(&self, percent: f64, samples: u64) -> Option<Percentile> {
        let share_of = |all: f64| if samples == 1 { all } else { (percent.abs() / 100.0 * all + 0.5).floor().min(all) };
        let weight = share_of(self.total);
        let mut within: Vec<_> = match percent > 0.0 {
            true => self.take(self.runs.iter(), weight).collect(),
            false => self.take(self.runs.iter().rev(), weight).collect(),
        };
        let &(bound, _) = within.last()?;
        // Sums are always taken in ascending order, which decides their rounding.
        if percent <= 0.0 {
            within.reverse();
        }

        let count = (share_of(samples as f64) as u64).max(1);
        let Sums { mean, sum, sum_squares } = Sums::new(within.into_iter(), count);
        Some(Percentile { percent, count, mean, bound, sum, sum_squares })
    }

    /// The first runs that together have this weight. The last may be cut.
    fn take<'r>(
        &self,
        runs: impl Iterator<Item = &'r (f64, f64)>,
        mut weight: f64,
    ) -> impl Iterator<Item = (f64, f64)> {
        let rounding = self.total * ROUNDING;
        runs.map_while(move |&(value, of_run)| {
            let taken = (weight > rounding).then(|| (value, of_run.min(weight)));
            weight -= of_run;
            taken
        })
    }
}

/// The mean of some values, and their sums.
pub(super) struct Sums {
    pub mean: f64,
    pub sum: f64,
    pub sum_squares: f64,
}

impl Sums {
    /// Adds up values with their weights, scaled so that the weights add up to `samples`.
    pub(super) fn new(runs: impl Iterator<Item = (f64, f64)>, samples: u64) -> Sums {
        let mut total = 0.0;
        let mut sum = 0.0;
        let mut sum_squares = 0.0;
        for (value, weight) in runs {
            total += weight;
            sum += value * weight;
            sum_squares += value * value * weight;
        }
        let scale = samples as f64 / total;
        let sum = sum * scale;
        Sums { mean: sum / samples as f64, sum, sum_squares: sum_squares * scale }
    }
}
