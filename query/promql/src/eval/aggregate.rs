//! Evaluates aggregations across series. Most consume one series at a time, and only `quantile`, `topk` and `bottomk`
//! hold their whole input in memory.
//!
//! Each step is aggregated on its own, and a series without a value at that step is left out:
//!
//! ```text
//! step       0    1    2
//! a          1    2    -
//! b          5    -    -
//! sum        6    2    -
//! ```
use super::Evaluator;
use super::series::{ABSENT, Emit, Grid, is_present, present};
use crate::error::unevaluable;
use crate::functions::statistics::{self, Accumulator, Count, Max, Mean, Min, Sum, Variance};
use crate::labels::Labels;
use crate::number;
use crate::timing::Timing;
use crate::tree::{Aggregation, Grouping, Order, Reduction, Scalar, Vector};
use metlog_engine::Error;
use std::collections::BTreeMap;

/// Returns the indexes of the series in each group, keyed by the group's labels.
fn groups(rows: &[(Labels, Vec<f64>)], grouping: &Grouping) -> BTreeMap<Labels, Vec<usize>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (at, (labels, _)) in rows.iter().enumerate() {
        groups.entry(grouping.of(labels)).or_default().push(at);
    }
    groups
}

impl Evaluator<'_> {
    pub(super) fn aggregate(
        &self,
        aggregation: &Aggregation,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let reduction = match aggregation {
            Aggregation::Reduce(reduction) => *reduction,
            Aggregation::Quantile(quantile) => return self.quantile(quantile, grouping, input, timing, emit),
            Aggregation::First(count, order) => return self.first(count, *order, grouping, input, timing, emit),
            Aggregation::CountValues(label) => return self.count_values(label, grouping, input, timing, emit),
        };
        let reduce = match reduction {
            Reduction::Sum => Self::reduce::<Sum>,
            Reduction::Average => Self::reduce::<Mean>,
            Reduction::Min => Self::reduce::<Min>,
            Reduction::Max => Self::reduce::<Max>,
            Reduction::Count | Reduction::Group => Self::reduce::<Count>,
            Reduction::Variance | Reduction::Deviation => Self::reduce::<Variance>,
        };
        reduce(self, reduction, grouping, input, timing, emit)
    }

    /// Evaluates an aggregation such as `sum`, with one accumulator for each group and step. Native histograms are
    /// summed separately. A step at which a group has both histograms and floats gets a warning instead of a value.
    fn reduce<A: Accumulator>(
        &self,
        reduction: Reduction,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let finish = |result: f64| match reduction {
            Reduction::Group => 1.0,
            Reduction::Deviation => result.sqrt(),
            _ => result,
        };
        let mut groups = self.grid(timing, (A::default(), 0_u32));
        // The sum and the number of the histograms. The sum is an `f64` that refers to a histogram in `self.natives`.
        let mut histograms = self.grid(timing, (ABSENT, 0_u32));
        self.vector(input, timing, &mut |labels, values| {
            let group = grouping.of(&labels);
            match reduction {
                Reduction::Sum | Reduction::Average => self.add_histograms(&mut histograms, &group, values)?,
                Reduction::Count | Reduction::Group => (),
                _ => self.remove_histograms(values),
            }
            for ((accumulator, count), value) in groups.row(group)?.iter_mut().zip(&*values) {
                if is_present(*value) {
                    accumulator.add(*value);
                    *count += 1;
                }
            }
            Ok(())
        })?;
        let groups = groups.sorted();
        let mut out = self.filled(timing, ABSENT)?;
        for (labels, row) in &groups.rows {
            for (out, (accumulator, count)) in out.values.iter_mut().zip(row) {
                *out = if *count == 0 { ABSENT } else { finish(accumulator.result(f64::from(*count))) };
            }
            for (out, (sum, count)) in out.values.iter_mut().zip(histograms.get(labels).unwrap_or_default()) {
                let Some(sum) = self.natives.take(*sum) else { continue };
                *out = match reduction {
                    _ if is_present(*out) => {
                        self.warn("encountered a mix of histograms and floats for aggregation");
                        ABSENT
                    }
                    Reduction::Average => self.natives.put(sum.times(1.0 / f64::from(*count))),
                    _ => self.natives.put(sum),
                };
            }
            emit(labels.clone(), &mut out.values)?;
        }
        Ok(())
    }

    /// Adds the native histograms in `values` to the group's sum and count for each step, and removes them from
    /// `values`.
    fn add_histograms(&self, sums: &mut Grid<'_, (f64, u32)>, group: &Labels, values: &mut [f64]) -> Result<(), Error> {
        if !self.natives.are_among(values) {
            return Ok(());
        }
        for ((sum, count), value) in sums.row(group.clone())?.iter_mut().zip(values) {
            let Some(mut histogram) = self.natives.take(*value) else { continue };
            histogram.add(&self.natives.take(*sum).unwrap_or_default(), 1.0);
            *sum = self.natives.put(histogram);
            *count += 1;
            *value = ABSENT;
        }
        Ok(())
    }

    fn quantile(
        &self,
        quantile: &Scalar,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let quantiles = self.scalar(quantile, timing)?;
        self.check_quantiles(&quantiles);
        let all = self.collect_floats(input, timing)?;
        let mut out = self.filled(timing, ABSENT)?;
        let mut values = Vec::new();
        for (labels, members) in groups(&all.rows, grouping) {
            for (step, out) in out.values.iter_mut().enumerate() {
                self.limits.work(members.len())?;
                values.clear();
                values.extend(members.iter().map(|at| all.rows[*at].1[step]).filter(|value| is_present(*value)));
                *out = if values.is_empty() { ABSENT } else { statistics::quantile(quantiles[step], &mut values) };
            }
            emit(labels, &mut out.values)?;
        }
        Ok(())
    }

    /// Evaluates `topk` or `bottomk`: keeps the `count` largest or smallest values of each group at each step. Ties are
    /// broken by labels.
    fn first(
        &self,
        count: &Scalar,
        order: Order,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let counts = self.scalar(count, timing)?;
        if counts.iter().any(|count| count.is_nan()) {
            return Err(unevaluable("the first argument of `topk` or `bottomk` is NaN"));
        }
        let mut all = self.collect_floats(input, timing)?;
        let mut ranked = Vec::new();
        for mut members in groups(&all.rows, grouping).into_values() {
            for (step, count) in counts.iter().map(|count| *count as usize).enumerate() {
                self.limits.work(members.len())?;
                ranked.clear();
                ranked.extend(
                    members.iter().map(|at| (all.rows[*at].1[step], *at)).filter(|(value, _)| is_present(*value)),
                );
                if count < ranked.len() {
                    ranked.select_nth_unstable_by(count, |a, b| order.compare(a.0, b.0).then(a.1.cmp(&b.1)));
                    ranked[count..].iter().for_each(|(_, at)| all.rows[*at].1[step] = ABSENT);
                }
            }
            if timing.is_instant() {
                members.sort_by(|a, b| order.compare(all.rows[*a].1[0], all.rows[*b].1[0]));
            }
            for at in members {
                let (labels, values) = &mut all.rows[at];
                emit(labels.clone(), values)?;
            }
        }
        Ok(())
    }

    fn count_values(
        &self,
        label: &str,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let mut counts = self.grid(timing, ABSENT);
        self.floats(input, timing, &mut |labels, values| {
            // Each distinct value becomes a label. Sort the steps by value, to build those labels once per value.
            let mut steps: Vec<(u64, usize)> = present(values).map(|(step, value)| (value.to_bits(), step)).collect();
            steps.sort_unstable();
            for same in steps.chunk_by(|a, b| a.0 == b.0) {
                let row = counts.row(grouping.of(&labels.with(label, &number::plain(f64::from_bits(same[0].0)))))?;
                for (_, step) in same {
                    row[*step] = if is_present(row[*step]) { row[*step] + 1.0 } else { 1.0 };
                }
            }
            Ok(())
        })?;
        counts.sorted().emit(emit)
    }
}
