//! Aggregations across series. Only `quantile`, `topk` and `bottomk` hold their input.
use super::Evaluator;
use super::series::{ABSENT, Sink, is_present, present};
use crate::functions::statistics::{self, Accumulator, Count, Max, Mean, Min, Sum, Variance};
use crate::labels::Labels;
use crate::number;
use crate::timing::Timing;
use crate::tree::{Aggregation, Grouping, Order, Reduction, Scalar, Vector};
use metlog_engine::{Error, ErrorKind};
use std::collections::BTreeMap;

/// The positions of the series in each group.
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
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        use std::convert::identity;
        match aggregation {
            Aggregation::Reduce(Reduction::Sum) => self.reduce::<Sum>(identity, grouping, input, timing, sink),
            Aggregation::Reduce(Reduction::Average) => self.reduce::<Mean>(identity, grouping, input, timing, sink),
            Aggregation::Reduce(Reduction::Min) => self.reduce::<Min>(identity, grouping, input, timing, sink),
            Aggregation::Reduce(Reduction::Max) => self.reduce::<Max>(identity, grouping, input, timing, sink),
            Aggregation::Reduce(Reduction::Count) => self.reduce::<Count>(identity, grouping, input, timing, sink),
            Aggregation::Reduce(Reduction::Group) => self.reduce::<Count>(|_| 1.0, grouping, input, timing, sink),
            Aggregation::Reduce(Reduction::Variance) => {
                self.reduce::<Variance>(identity, grouping, input, timing, sink)
            }
            Aggregation::Reduce(Reduction::Deviation) => {
                self.reduce::<Variance>(f64::sqrt, grouping, input, timing, sink)
            }
            Aggregation::Quantile(quantile) => self.quantile(quantile, grouping, input, timing, sink),
            Aggregation::First(count, order) => self.first(count, *order, grouping, input, timing, sink),
            Aggregation::CountValues(label) => self.count_values(label, grouping, input, timing, sink),
        }
    }

    fn reduce<A: Accumulator>(
        &self,
        finish: fn(f64) -> f64,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let mut groups = self.table(timing, (A::default(), 0_u32));
        self.vector(input, timing, &mut |labels, values| {
            for ((accumulator, count), value) in groups.row(grouping.of(&labels))?.iter_mut().zip(&*values) {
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
            sink(labels.clone(), &mut out.values)?;
        }
        Ok(())
    }

    fn quantile(
        &self,
        quantile: &Scalar,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let quantiles = self.scalar(quantile, timing)?;
        self.check_quantiles(&quantiles);
        let all = self.collect(input, timing)?;
        let mut out = self.filled(timing, ABSENT)?;
        let mut values = Vec::new();
        for (labels, members) in groups(&all.rows, grouping) {
            for (step, out) in out.values.iter_mut().enumerate() {
                self.limits.work(members.len())?;
                values.clear();
                values.extend(members.iter().map(|at| all.rows[*at].1[step]).filter(|value| is_present(*value)));
                *out = if values.is_empty() { ABSENT } else { statistics::quantile(quantiles[step], &mut values) };
            }
            sink(labels, &mut out.values)?;
        }
        Ok(())
    }

    /// Keeps each group's first values at each step. Among equal values, the labels decide.
    fn first(
        &self,
        count: &Scalar,
        order: Order,
        grouping: &Grouping,
        input: &Vector,
        timing: Timing,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let counts = self.scalar(count, timing)?;
        if counts.iter().any(|count| count.is_nan()) {
            return Err(Error::new(ErrorKind::Sql, "the first argument of `topk` or `bottomk` is NaN"));
        }
        let mut all = self.collect(input, timing)?;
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
                sink(labels.clone(), values)?;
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
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let mut counts = self.table(timing, ABSENT);
        self.vector(input, timing, &mut |labels, values| {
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
        counts.sorted().emit(sink)
    }
}
