//! Computes the points of all lines from reports that arrive in *slices* of time.
//!
//! Within a slice, reports come in any order, and wait. After it, [`Chart::advance`] counts them, one line at a time,
//! and keeps only the finished points and each line's unfinished bucket. So memory holds one slice's reports, and
//! never a value for each series and bucket.
use super::bucket::{Bucket, Buckets};
use super::series::{Kept, Progress, Report, Series};
use super::{Arguments, Frame, Statistic, point_fields};
use crate::functions::aggregates;
use arrow::array::{ArrayRef, Float64Builder, ListArray, StructArray, TimestampMicrosecondBuilder};
use arrow::buffer::OffsetBuffer;
use datafusion::error::Result;
use metlog_model::sent::idle::Rhythm;
use metlog_model::table::timestamp_type;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
struct Line {
    /// The bucket in which the horizon lies.
    open: Option<Box<Bucket>>,
    /// The finished buckets, in stretches that have the same point.
    stretches: Vec<Range<u32>>,
    /// The statistics of each stretch in turn.
    values: Vec<Option<f64>>,
}

impl Line {
    fn push(&mut self, number: u32, point: &[Option<f64>]) {
        match self.stretches.last_mut() {
            Some(last) if last.end == number && self.values.ends_with(point) => last.end += 1,
            _ => {
                self.stretches.push(number..number + 1);
                self.values.extend_from_slice(point);
            }
        }
    }

    fn heap_bytes(&self) -> usize {
        let open = self.open.as_ref().map_or(0, |bucket| bucket.memory_bytes());
        open + self.stretches.capacity() * size_of::<Range<u32>>() + self.values.capacity() * size_of::<Option<f64>>()
    }
}

pub(crate) struct Chart {
    frame: Frame,
    series: Vec<Series>,
    lines: Vec<Line>,
    buckets: Buckets,
    /// The time before which everything has been counted.
    horizon: i64,
    /// By how much a report's moment has preceded its time at most, in µs.
    lead_max: i64,
    waiting_bytes: usize,
    lines_bytes: usize,
}

impl Chart {
    /// Prepares for reports from the time `arguments.from` to `last`, in µs.
    pub(crate) fn new(arguments: Arguments, last: i64, idle_after: Duration) -> Result<Chart> {
        let horizon = arguments.from - 1;
        let edges = arguments.edges(horizon, last.max(arguments.until).max(horizon))?;
        let has_quantiles = arguments.statistics.iter().any(|it| matches!(it, Statistic::Quantile(_)));
        let has_sums = arguments.statistics.iter().any(|it| matches!(it, Statistic::Sum | Statistic::Last));
        Ok(Chart {
            buckets: Buckets::new(edges.len() - 1),
            frame: Frame { arguments, edges, idle_after, has_quantiles, has_sums },
            series: Vec::new(),
            lines: Vec::new(),
            horizon,
            lead_max: 1,
            waiting_bytes: 0,
            lines_bytes: 0,
        })
    }

    /// Adds a series to a line, and returns the series' number. Both are numbered from 0.
    pub(crate) fn add_series(&mut self, line: usize, kept: Option<Kept>) -> usize {
        self.lines.resize_with(self.lines.len().max(line + 1), Line::default);
        let progress = kept.map_or(Progress::Reported(None), Progress::Kept);
        self.series.push(Series { line, waiting: Vec::new(), progress });
        self.series.len() - 1
    }

    pub(crate) fn is_kept(&self, series: usize) -> bool {
        matches!(self.series[series].progress, Progress::Kept(_))
    }

    pub(crate) fn has_waiting(&self, series: usize) -> bool {
        !self.series[series].waiting.is_empty()
    }

    /// Gives a kept gauge its last reports before the range. This must precede the first [`Chart::advance`].
    pub(crate) fn begin(&mut self, series: usize, rhythm: Rhythm, value: Option<f64>) {
        if let Progress::Kept(kept) = &mut self.series[series].progress {
            kept.begin(&self.frame, rhythm, value);
        }
    }

    pub(crate) fn add_reports(&mut self, series: usize, reports: impl Iterator<Item = Report>) {
        let waiting = &mut self.series[series].waiting;
        let before = waiting.capacity();
        waiting.extend(reports.inspect(|it| self.lead_max = self.lead_max.max(it.time.saturating_sub(it.moment))));
        self.waiting_bytes += (waiting.capacity() - before) * size_of::<Report>();
    }

    /// Forgets the reports of `time` and later, so that they can arrive again in shorter slices.
    pub(crate) fn discard_from(&mut self, time: i64) {
        for series in &mut self.series {
            series.waiting.retain(|report| report.time < time);
            series.waiting.shrink_to_fit();
        }
        self.measure();
    }

    /// Ends a slice. `next` is the first time of the next one, if there is one.
    pub(crate) fn advance(&mut self, next: Option<i64>) {
        // A window that ends in the next slice can begin in this one.
        let horizon = next.map_or(i64::MAX, |next| self.horizon.max(next.saturating_sub(self.lead_max)));
        let was_open = self.frame.bucket_of(self.horizon);
        let open = self.frame.bucket_of(horizon);
        let mut by_line = Vec::from_iter(&mut self.series);
        by_line.sort_by_key(|series| series.line);

        let mut point = Vec::new();
        for of_line in by_line.chunk_by_mut(|one, two| one.line == two.line) {
            let line = &mut self.lines[of_line[0].line];
            if let Some(bucket) = line.open.take() {
                *self.buckets.at(was_open) = *bucket;
            }
            of_line.iter_mut().for_each(|series| series.advance(&self.frame, &mut self.buckets, self.horizon, horizon));

            for (number, bucket) in self.buckets.drain() {
                if number == open {
                    line.open = Some(Box::new(bucket));
                    continue;
                }
                point.clear();
                point.extend(self.frame.arguments.statistics.iter().map(|it| bucket.statistic(*it)));
                line.push(number as u32, &point);
            }
        }

        self.horizon = horizon;
        if next.is_none() {
            self.series = Vec::new();
        }
        self.measure();
    }

    fn measure(&mut self) {
        self.waiting_bytes = self.series.iter().map(|series| series.waiting.capacity() * size_of::<Report>()).sum();
        self.lines_bytes = self.lines.iter().map(Line::heap_bytes).sum();
    }

    /// Returns the memory of the reports that wait for the end of the slice.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let lists = size_of_val(&self.series[..]) + size_of_val(&self.lines[..]);
        lists + self.frame.edges.len() * size_of::<Bucket>() + self.waiting_bytes + self.lines_bytes
    }

    /// Returns the most points that a line can have.
    pub(crate) fn points_max(&self) -> usize {
        self.frame.edges.len() - 1
    }

    /// Returns the function's result for each of these lines, after the last slice.
    pub(crate) fn points(&self, lines: impl Iterator<Item = usize>) -> Result<ArrayRef> {
        let Frame { arguments, edges, .. } = &self.frame;
        let width = arguments.statistics.len();
        let mut times = TimestampMicrosecondBuilder::new().with_data_type(timestamp_type());
        let mut columns = Vec::from_iter(arguments.statistics.iter().map(|_| Float64Builder::new()));
        let mut lengths = Vec::new();
        for line in lines.map(|line| &self.lines[line]) {
            for (nth, stretch) in line.stretches.iter().enumerate() {
                match arguments.buckets {
                    Some(_) => times.append_slice(&edges[stretch.start as usize..stretch.end as usize]),
                    None => times.append_null(),
                }
                for (column, value) in columns.iter_mut().zip(&line.values[nth * width..]) {
                    column.extend(stretch.clone().map(|_| *value));
                }
            }
            lengths.push(line.stretches.iter().map(|stretch| stretch.len()).sum::<usize>());
        }

        let values = columns.iter_mut().map(|column| Arc::new(column.finish()) as ArrayRef);
        let columns = [Arc::new(times.finish()) as ArrayRef].into_iter().chain(values).collect();
        let points = Arc::new(StructArray::try_new(point_fields(width), columns, None)?);
        let offsets = OffsetBuffer::from_lengths(lengths);
        Ok(Arc::new(ListArray::try_new(aggregates::element(point_fields(width)), offsets, points, None)?))
    }
}
