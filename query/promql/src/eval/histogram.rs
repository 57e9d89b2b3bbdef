//! Evaluates `histogram_quantile` and `histogram_fraction`, for native histograms and for classic ones, whose buckets
//! are separate series with an `le` label.
use super::Evaluator;
use super::series::{ABSENT, Emit, is_present, present};
use crate::functions::buckets::{self, Bucket};
use crate::labels::{BOUND, Labels, NAME};
use crate::timing::Timing;
use crate::tree::{HistogramFunction, Vector};
use metlog_engine::Error;
use std::collections::BTreeMap;

impl Evaluator<'_> {
    pub(super) fn histogram(
        &self,
        function: &HistogramFunction,
        input: &Vector,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let (first, upper) = match function {
            HistogramFunction::Quantile(quantile) => (self.scalar(quantile, timing)?, None),
            HistogramFunction::Fraction(lower, upper) => {
                (self.scalar(lower, timing)?, Some(self.scalar(upper, timing)?))
            }
        };
        if upper.is_none() {
            self.check_quantiles(&first);
        }
        let mut all = self.collect(input, timing)?;
        let mut results = self.grid(timing, ABSENT);
        let mut out = self.filled(timing, ABSENT)?;
        for (labels, values) in all.rows.iter_mut().filter(|(_, values)| self.natives.are_among(values)) {
            for (step, value) in values.iter_mut().enumerate() {
                out.values[step] = self.natives.take(*value).map_or(ABSENT, |histogram| {
                    *value = ABSENT;
                    match &upper {
                        Some(upper) => histogram.fraction(first[step], upper[step]),
                        None => histogram.quantile(first[step]),
                    }
                });
            }
            results.merge(labels.without_name(), &out)?;
        }
        all.rows.retain(|(_, values)| present(values).next().is_some());
        let mut found = Vec::new();
        for (labels, mut series) in self.histograms(&all.rows) {
            series.sort_by(|a, b| a.0.total_cmp(&b.0));
            let mut was_wrong = false;
            for (step, out) in out.values.iter_mut().enumerate() {
                self.limits.work(series.len())?;
                buckets_at(&series, step, &mut found);
                *out = match &upper {
                    _ if found.is_empty() => ABSENT,
                    Some(upper) => buckets::fraction(first[step], upper[step], &found),
                    None => {
                        was_wrong |= buckets::make_monotonic(&mut found);
                        buckets::quantile(first[step], &found)
                    }
                };
            }
            if was_wrong {
                self.inform(&format!("input to histogram_quantile needed to be fixed for monotonicity: {labels}"));
            }
            results.merge(labels.without_name(), &out)?;
        }
        results.emit(emit)
    }

    /// Groups bucket series into classic histograms. Each bucket is an upper bound and the counts at each step.
    fn histograms<'r>(&self, rows: &'r [(Labels, Vec<f64>)]) -> BTreeMap<Labels, Vec<(f64, &'r [f64])>> {
        let mut histograms = BTreeMap::<_, Vec<_>>::new();
        for (labels, counts) in rows {
            match labels.get(BOUND).parse::<f64>() {
                Ok(bound) => {
                    histograms.entry(labels.filter(|name| name != BOUND)).or_default().push((bound, &counts[..]))
                }
                Err(_) => self.warn(&format!(
                    "bucket label \"le\" is missing or has a malformed value of {:?} for metric name {:?}",
                    labels.get(BOUND),
                    labels.get(NAME)
                )),
            }
        }
        histograms
    }
}

/// Fills `buckets` with the buckets that have a count at this step. Equal bounds, such as `1` and `1.0`, are merged.
fn buckets_at(series: &[(f64, &[f64])], step: usize, buckets: &mut Vec<Bucket>) {
    buckets.clear();
    for (bound, counts) in series.iter().filter(|(_, counts)| is_present(counts[step])) {
        match buckets.last_mut() {
            Some(last) if last.bound == *bound => last.count += counts[step],
            _ => buckets.push(Bucket { bound: *bound, count: counts[step] }),
        }
    }
}
