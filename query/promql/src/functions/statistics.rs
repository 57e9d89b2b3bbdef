//! The statistics that are shared by aggregations across series and by functions over time.

/// A statistic that is computed incrementally, one value at a time.
pub(crate) trait Accumulator: Default + Clone {
    fn add(&mut self, value: f64);

    /// Returns the statistic of the `count` values that were added. `count` must be at least one.
    fn result(&self, count: f64) -> f64;

    fn of(values: &[f64]) -> f64 {
        let mut accumulator = Self::default();
        values.iter().for_each(|value| accumulator.add(*value));
        accumulator.result(values.len() as f64)
    }
}

/// Neumaier's compensated sum: `lost` collects the rounding errors of the plain sum `rounded`, and is added back at the
/// end. The result therefore hardly depends on the order of the values.
#[derive(Default, Clone)]
pub(crate) struct Sum {
    rounded: f64,
    lost: f64,
}

impl Sum {
    pub(crate) fn total(&self) -> f64 {
        if self.rounded.is_finite() { self.rounded + self.lost } else { self.rounded }
    }
}

impl Accumulator for Sum {
    fn add(&mut self, value: f64) {
        let (large, small) =
            if self.rounded.abs() >= value.abs() { (self.rounded, value) } else { (value, self.rounded) };
        self.rounded = large + small;
        self.lost += (large - self.rounded) + small;
    }

    fn result(&self, _: f64) -> f64 {
        self.total()
    }
}

/// The arithmetic mean. A second, scaled-down sum is kept in case the plain sum overflows.
#[derive(Default, Clone)]
pub(crate) struct Mean {
    sum: Sum,
    scaled: Sum,
}

/// The divisor for the scaled-down sum of a [`Mean`]. A power of two makes the scaling exact.
const SCALE: f64 = (1_u64 << 40) as f64;

impl Accumulator for Mean {
    fn add(&mut self, value: f64) {
        self.sum.add(value);
        self.scaled.add(value / SCALE);
    }

    fn result(&self, count: f64) -> f64 {
        let sum = self.sum.total();
        if sum.is_finite() { sum / count } else { self.scaled.total() / count * SCALE }
    }
}

/// The population variance, by Welford's method.
#[derive(Default, Clone)]
pub(crate) struct Variance {
    count: f64,
    mean: Sum,
    squares: Sum,
}

impl Accumulator for Variance {
    fn add(&mut self, value: f64) {
        self.count += 1.0;
        let distance = value - self.mean.total();
        self.mean.add(distance / self.count);
        self.squares.add(distance * (value - self.mean.total()));
    }

    fn result(&self, count: f64) -> f64 {
        self.squares.total() / count
    }
}

/// The greatest or least value. The result is NaN only if all values are NaN.
#[derive(Clone)]
pub(crate) struct Extreme<const IS_MAX: bool>(f64);

pub(crate) type Max = Extreme<true>;
pub(crate) type Min = Extreme<false>;

impl<const IS_MAX: bool> Default for Extreme<IS_MAX> {
    fn default() -> Self {
        Extreme(f64::NAN)
    }
}

impl<const IS_MAX: bool> Accumulator for Extreme<IS_MAX> {
    fn add(&mut self, value: f64) {
        let is_beyond = if IS_MAX { value > self.0 } else { value < self.0 };
        if is_beyond || self.0.is_nan() {
            self.0 = value;
        }
    }

    fn result(&self, _: f64) -> f64 {
        self.0
    }
}

#[derive(Default, Clone)]
pub(crate) struct Count;

impl Accumulator for Count {
    fn add(&mut self, _: f64) {}

    fn result(&self, count: f64) -> f64 {
        count
    }
}

/// Returns Prometheus's result for a quantile outside 0 to 1: an infinity with the quantile's sign, or NaN for NaN.
/// Returns `None` for a valid quantile.
pub(crate) fn invalid_quantile(quantile: f64) -> Option<f64> {
    (!(0.0..=1.0).contains(&quantile)).then_some(quantile * f64::INFINITY)
}

/// Returns a quantile, interpolating between the two nearest values. `values` must not be empty, and is reordered. NaN
/// sorts below all numbers.
pub(crate) fn quantile(quantile: f64, values: &mut [f64]) -> f64 {
    if let Some(result) = invalid_quantile(quantile) {
        return result;
    }
    let order = |a: &f64, b: &f64| a.partial_cmp(b).unwrap_or_else(|| b.is_nan().cmp(&a.is_nan()));
    let rank = quantile * (values.len() - 1) as f64;
    let (_, lower, rest) = values.select_nth_unstable_by(rank as usize, order);
    let upper = rest.iter().copied().min_by(order).unwrap_or(*lower);
    *lower * (1.0 - rank.fract()) + upper * rank.fract()
}
