//! Combines the values of one line in one bucket into a point.
//!
//! The statistic `sum` adds up the series' means in the bucket. A kept gauge that begins in a bucket counts for all of
//! it, unless another one ends there, which it may have replaced.
//!
//! An OpenTelemetry service reports at even intervals, so its silence shows that a series does not exist. When one host
//! replaces another, both series can be in one bucket, but never existed at the same time, so a plain sum would be too
//! high. Such a series therefore counts only for the time in which it reports:
//!
//! | series | value | exists for | adds to `sum` | adds to `last` |
//! |---|---|---|---|---|
//! | a | 10 | the whole bucket | 10 | 10 |
//! | b | 100 | the first half | 50 | nothing |
//! | c | 200 | the second half | 100 | 200 |
use super::{Frame, Statistic};
use crate::functions::charts::quantile::Bins;
use metlog_catalog::rollup::Combine;
use metlog_model::time::{MINUTE, SECOND};
use std::cmp::{max_by, min_by};
use std::ops::Range;

/// After this many of its intervals without a report, an OpenTelemetry series counts as gone.
const SILENT_STEPS_MAX: f64 = 2.5;
/// That silence in µs if the interval is unknown, as in PromQL.
const SILENCE_MAX: i64 = 5 * MINUTE;

/// The values of a kept gauge that follow each other without a gap.
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub(super) start: i64,
    pub(super) end: i64,
    /// The value at the end.
    pub(super) value: f64,
}

/// The reports of one OpenTelemetry series in one bucket.
#[derive(Clone, Copy)]
pub(super) struct Stay {
    /// The times of the first and the last report.
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) last_value: Option<f64>,
    /// The number and the sum of the values.
    pub(super) count: f64,
    pub(super) sum: f64,
}

impl Stay {
    /// Returns the interval between the reports in µs, if it is known.
    fn step(&self) -> Option<f64> {
        (self.count > 1.0 && self.last > self.first).then(|| (self.last - self.first) as f64 / (self.count - 1.0))
    }

    fn is_gone_after(&self, silence: i64) -> bool {
        silence as f64 > self.step().map_or(SILENCE_MAX as f64, |step| SILENT_STEPS_MAX * step)
    }
}

#[derive(Default)]
pub(super) struct Bucket {
    /// False if the line has no point here.
    pub(super) is_used: bool,
    weight: f64,
    /// The sum of the values times their weights.
    total: f64,
    /// The mean and the summed squares of the distances from it, by Welford's method.
    centre: f64,
    squares: f64,
    min: f64,
    max: f64,
    bins: Bins,
    kept: Option<KeptSums>,
    /// True if a kept gauge ends within the bucket.
    pub(super) has_ended: bool,
    pub(super) stays: Vec<Stay>,
}

/// What the kept gauges add to `sum` and `last`.
struct KeptSums {
    /// From the first to the last moment at which any has a value.
    times: Range<i64>,
    /// The sum of the values times their seconds.
    total: f64,
    /// The sum of the runs' means.
    means: f64,
    last: Option<f64>,
}

fn seconds(micros: i64) -> f64 {
    micros as f64 / SECOND as f64
}

impl Bucket {
    pub(super) fn add(&mut self, frame: &Frame, value: f64, weight: f64) {
        let is_first = self.weight == 0.0;
        self.min = if is_first { value } else { min_by(self.min, value, f64::total_cmp) };
        self.max = if is_first { value } else { max_by(self.max, value, f64::total_cmp) };
        self.weight += weight;
        self.total += value * weight;

        let distance = value - self.centre;
        self.centre += distance * (weight / self.weight);
        self.squares += weight * distance * (value - self.centre);
        if frame.has_quantiles {
            self.bins.add(value, weight);
        }
    }

    /// Adds a value of a kept gauge that holds for the `times`, and continues `run`. `extent` is the bucket's.
    pub(super) fn add_held(&mut self, frame: &Frame, extent: Range<i64>, run: Run, value: f64, times: Range<i64>) {
        let weight = seconds(times.end - times.start);
        self.is_used = true;
        self.add(frame, value, weight);

        let kept = self.kept.get_or_insert(KeptSums { times: times.clone(), total: 0.0, means: 0.0, last: None });
        kept.times = kept.times.start.min(times.start)..kept.times.end.max(times.end);
        kept.total += value * weight;
        // The first value of a run counts in full, and each change for its share of the run's time. That adds up to the
        // run's mean, and is exact for a level gauge.
        let start = run.start.max(extent.start);
        kept.means += match times.start <= start {
            true => value,
            false => (value - run.value) * seconds(extent.end - times.start) / seconds(extent.end - start),
        };
        if times.end == extent.end {
            kept.last = Some(kept.last.unwrap_or_default() + value);
        }
    }

    pub(super) fn statistic(&self, statistic: Statistic) -> Option<f64> {
        let kept = self.kept.as_ref();
        match statistic {
            Statistic::Sum => {
                let of_kept = kept.map(|it| match self.has_ended {
                    true => it.total / seconds(it.times.end - it.times.start),
                    false => it.means,
                });
                Combine::Sum.apply(self.reported_sum(), of_kept)
            }
            Statistic::Last => Combine::Sum.apply(self.reported_last(), kept.and_then(|it| it.last)),
            _ if self.weight == 0.0 => None,
            // The bounds keep a level gauge exact, whose rounding errors could otherwise cross an alert's threshold.
            Statistic::Mean => {
                Some(min_by(max_by(self.total / self.weight, self.min, f64::total_cmp), self.max, f64::total_cmp))
            }
            Statistic::Min => Some(self.min),
            Statistic::Max => Some(self.max),
            Statistic::Deviation => Some((self.squares / self.weight).abs().sqrt()),
            Statistic::Quantile(rank) => self.bins.quantile(rank),
        }
    }

    fn reported_last(&self) -> Option<f64> {
        let end = self.stays.iter().map(|stay| stay.last).max()?;
        let present = self.stays.iter().filter(|stay| !stay.is_gone_after(end - stay.last));
        present.filter_map(|stay| stay.last_value).reduce(|sum, value| sum + value)
    }

    /// Adds up the means. That of a series which existed for only some of the line's time is scaled down.
    fn reported_sum(&self) -> Option<f64> {
        let start = self.stays.iter().map(|stay| stay.first).min()?;
        let end = self.stays.iter().map(|stay| stay.last).max()?;

        let mut covered = None;
        let shares = self.stays.iter().filter(|stay| stay.count > 0.0).map(|stay| match stay.step() {
            Some(step) if stay.is_gone_after(end - start - (stay.last - stay.first)) => {
                stay.sum * step / covered.get_or_insert_with(|| self.covered_micros(start)).max(stay.count * step)
            }
            _ => stay.sum / stay.count,
        });
        shares.reduce(|sum, share| sum + share)
    }

    /// Returns for how long any series existed. Each exists until a step after its last report. None precedes `start`.
    fn covered_micros(&self, start: i64) -> f64 {
        let life = |stay: &Stay| Some(((stay.first - start) as f64, (stay.last - start) as f64 + stay.step()?));
        let mut lives = Vec::from_iter(self.stays.iter().filter_map(life));
        lives.sort_unstable_by(|one, two| one.0.total_cmp(&two.0));

        let mut covered = 0.0;
        let mut reached = 0.0_f64;
        for (since, until) in lives {
            covered += (until - since.max(reached)).max(0.0);
            reached = reached.max(until);
        }
        covered
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Bucket>() + self.bins.heap_bytes() + self.stays.capacity() * size_of::<Stay>()
    }
}

/// All buckets of the line that is being computed.
pub(super) struct Buckets {
    list: Vec<Bucket>,
    /// The buckets outside this range are empty.
    touched: Option<Range<usize>>,
}

impl Buckets {
    pub(super) fn new(count: usize) -> Buckets {
        Buckets { list: std::iter::repeat_with(Bucket::default).take(count).collect(), touched: None }
    }

    pub(super) fn at(&mut self, number: usize) -> &mut Bucket {
        let touched = self.touched.get_or_insert(number..number + 1);
        *touched = touched.start.min(number)..touched.end.max(number + 1);
        &mut self.list[number]
    }

    /// Takes the used buckets out, with their numbers. The caller must take them all.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (usize, Bucket)> {
        let touched = self.touched.take().unwrap_or_default();
        let buckets = touched.clone().zip(&mut self.list[touched]);
        buckets.filter(|(_, bucket)| bucket.is_used).map(|(number, bucket)| (number, std::mem::take(bucket)))
    }
}
