//! Sums and statistics of floating-point numbers over a sliding window frame.
//!
//! DataFusion subtracts each row that leaves the frame. An infinity then spoils all later results, a large number wipes
//! out their low digits, and the deviation of equal numbers can be NaN. For example, with a frame of one row over
//! `1e20, 1`, the second sum would be `1e20 + 1 - 1e20`, which is 0. Here nothing is subtracted, so a result depends
//! only on the rows of its frame.
use arrow::array::ArrayRef;
use datafusion::common::cast::as_float64_array;
use datafusion::common::{ScalarValue, internal_err};
use datafusion::error::Result;
use datafusion::logical_expr::Accumulator;

/// Computes a function's result from the moments of at least one row.
type Formula = fn(Moments) -> Option<f64>;

/// The *moments* of some rows: their count, sum, means and sums of squared deviations, from which each function's
/// result follows. `y` is a function's first argument, and `x` is its last.
#[derive(Clone, Copy, Debug, Default)]
struct Moments {
    count: f64,
    sum: f64,
    mean_x: f64,
    mean_y: f64,
    // `xy` is the sum of `(x - mean_x) * (y - mean_y)` over the rows, and `xx` and `yy` are formed likewise.
    xx: f64,
    xy: f64,
    yy: f64,
}

impl Moments {
    fn from_row((y, x): (f64, f64)) -> Moments {
        Moments { count: 1.0, sum: y, mean_x: x, mean_y: y, ..Moments::default() }
    }

    fn merge(self, other: Moments) -> Moments {
        if self.count == 0.0 {
            return other;
        }
        if other.count == 0.0 {
            return self;
        }
        let count = self.count + other.count;
        let share = other.count / count;
        let weight = self.count * share;
        let step_x = other.mean_x - self.mean_x;
        let step_y = other.mean_y - self.mean_y;
        Moments {
            count,
            sum: self.sum + other.sum,
            mean_x: self.mean_x + step_x * share,
            mean_y: self.mean_y + step_y * share,
            xx: self.xx + other.xx + step_x * step_x * weight,
            xy: self.xy + other.xy + step_x * step_y * weight,
            yy: self.yy + other.yy + step_y * step_y * weight,
        }
    }
}

fn ratio(dividend: f64, divisor: f64) -> Option<f64> {
    (divisor != 0.0).then_some(dividend / divisor)
}

/// The rows of a frame, in a queue made of two stacks. New rows are pushed onto `newer`. When a row must leave and
/// `older` is empty, all rows move to `older` at once. Each row is thus merged at most twice, however long the frame
/// is.
#[derive(Debug)]
pub(super) struct Frame {
    formula: Formula,
    /// For each older row, the moments of the rows from that one to the newest of the older rows. The oldest row's
    /// entry is last.
    older: Vec<Moments>,
    newer: Vec<(f64, f64)>,
    all_newer: Moments,
}

impl Frame {
    pub(super) fn from_function(name: &str) -> Option<Frame> {
        let formula: Formula = match name {
            "sum" => |it| Some(it.sum),
            "avg" | "regr_avgy" => |it| ratio(it.sum, it.count),
            "var" | "covar_samp" => |it| ratio(it.xy, it.count - 1.0),
            "var_pop" | "covar_pop" => |it| ratio(it.xy, it.count),
            "stddev" => |it| ratio(it.xx, it.count - 1.0).map(f64::sqrt),
            "stddev_pop" => |it| ratio(it.xx, it.count).map(f64::sqrt),
            "corr" => |it| ratio(it.xy, it.xx.sqrt() * it.yy.sqrt()),
            "regr_slope" => |it| ratio(it.xy, it.xx),
            "regr_intercept" => |it| ratio(it.xy, it.xx).map(|slope| it.mean_y - slope * it.mean_x),
            "regr_r2" => |it| ratio(it.xy * it.xy, it.xx * it.yy),
            "regr_avgx" => |it| Some(it.mean_x),
            "regr_sxx" => |it| Some(it.xx),
            "regr_sxy" => |it| Some(it.xy),
            "regr_syy" => |it| Some(it.yy),
            _ => return None,
        };
        Some(Frame { formula, older: Vec::new(), newer: Vec::new(), all_newer: Moments::default() })
    }

    fn remove_oldest(&mut self) {
        if self.older.is_empty() {
            let mut total = Moments::default();
            while let Some(row) = self.newer.pop() {
                total = total.merge(Moments::from_row(row));
                self.older.push(total);
            }
            self.all_newer = Moments::default();
        }
        self.older.pop();
    }
}

/// Returns the first and the last argument of each row in which neither is null.
fn rows(arguments: &[ArrayRef]) -> Result<impl Iterator<Item = (f64, f64)>> {
    let first = as_float64_array(&arguments[0])?;
    let last = as_float64_array(&arguments[arguments.len() - 1])?;
    Ok(first.iter().zip(last.iter()).filter_map(|(y, x)| y.zip(x)))
}

impl Accumulator for Frame {
    fn update_batch(&mut self, arguments: &[ArrayRef]) -> Result<()> {
        for row in rows(arguments)? {
            self.newer.push(row);
            self.all_newer = self.all_newer.merge(Moments::from_row(row));
        }
        Ok(())
    }

    fn retract_batch(&mut self, arguments: &[ArrayRef]) -> Result<()> {
        for _ in rows(arguments)? {
            self.remove_oldest();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let all = self.older.last().copied().unwrap_or_default().merge(self.all_newer);
        Ok(ScalarValue::Float64(if all.count == 0.0 { None } else { (self.formula)(all) }))
    }

    fn size(&self) -> usize {
        size_of::<Frame>() + size_of_val(self.older.as_slice()) + size_of_val(self.newer.as_slice())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a sliding frame has no partial result")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a sliding frame has no partial result")
    }
}
