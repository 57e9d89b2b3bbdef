//! Goes through the reports of one gauge in the order of time, and adds its values to the buckets of its line.
use super::Frame;
use super::bucket::{Buckets, Run, Stay};
use metlog_model::sent::idle::{self, Rhythm};

/// A row of a gauge. Times are in µs.
#[derive(Clone, Copy)]
pub(crate) struct Report {
    /// The row's timestamp.
    pub(crate) time: i64,
    /// When it begins to count.
    pub(crate) moment: i64,
    /// `None` ends a kept gauge.
    pub(crate) value: Option<f64>,
}

/// The value of a kept gauge, which has yet to be counted from `since` on, until `end` or the next report.
#[derive(Clone, Copy)]
struct Held {
    value: f64,
    since: i64,
    end: i64,
}

/// How far a kept gauge has got.
pub(crate) struct Kept {
    /// When its host lost its last listener.
    gone_at: Option<i64>,
    rhythm: Rhythm,
    held: Option<Held>,
    run: Option<Run>,
}

impl Kept {
    pub(crate) fn new(gone_at: Option<i64>) -> Kept {
        Kept { gone_at, rhythm: Rhythm::default(), held: None, run: None }
    }

    /// Takes over the last reports before the range.
    pub(super) fn begin(&mut self, frame: &Frame, rhythm: Rhythm, value: Option<f64>) {
        self.rhythm = rhythm;
        if let Some(time) = rhythm.times().first() {
            self.hold(frame, Report { time: *time, moment: frame.arguments.from, value });
        }
    }

    fn hold(&mut self, frame: &Frame, Report { time, moment, value }: Report) {
        self.rhythm.add(time);
        let end = idle::end_on_host(time, self.rhythm.end(frame.idle_after).unwrap_or(time), self.gone_at);
        self.held = value.map(|value| Held { value, since: moment, end: end.min(frame.arguments.until) });
    }

    /// Counts the held value up to `time`.
    fn count_until(&mut self, frame: &Frame, buckets: &mut Buckets, time: i64) {
        let Some(Held { value, since, end }) = self.held else { return };
        let upto = time.min(end);
        if upto <= since {
            return;
        }

        self.end_run_before(frame, buckets, since);
        let run = self.run.unwrap_or(Run { start: since, end: since, value });
        for number in (frame.bucket_of(since)..).take_while(|number| frame.edges[*number] < upto) {
            let extent = frame.extent(number);
            let times = since.max(extent.start)..upto.min(extent.end);
            buckets.at(number).add_held(frame, extent, run, value, times);
        }
        self.run = Some(Run { start: run.start, end: upto, value });
        self.held = Some(Held { value, since: upto, end });
    }

    /// Ends the run unless it reaches `time`.
    fn end_run_before(&mut self, frame: &Frame, buckets: &mut Buckets, time: i64) {
        let Some(run) = self.run.take_if(|run| run.end < time) else { return };
        let number = frame.bucket_of(run.end - 1);
        if run.end < frame.extent(number).end {
            buckets.at(number).has_ended = true;
        }
    }
}

pub(super) enum Progress {
    Kept(Kept),
    /// The latest bucket of an OpenTelemetry series, with its reports there.
    Reported(Option<(usize, Stay)>),
}

pub(super) struct Series {
    pub(super) line: usize,
    /// The reports that have not been counted, in any order.
    pub(super) waiting: Vec<Report>,
    pub(super) progress: Progress,
}

impl Series {
    /// Counts the time from `since` to `upto`. All reports whose moments precede `upto` must have arrived.
    pub(super) fn advance(&mut self, frame: &Frame, buckets: &mut Buckets, since: i64, upto: i64) {
        let mut reports = std::mem::take(&mut self.waiting);
        reports.sort_by_key(|report| (report.moment, report.time));
        self.waiting = reports.split_off(reports.partition_point(|report| report.moment < upto));

        match &mut self.progress {
            Progress::Kept(kept) => {
                for report in reports {
                    let moment = report.moment.max(since).max(frame.arguments.from);
                    kept.count_until(frame, buckets, moment);
                    kept.hold(frame, Report { moment, ..report });
                }
                kept.count_until(frame, buckets, upto);
                kept.end_run_before(frame, buckets, upto);
            }
            Progress::Reported(latest) => {
                for Report { time, moment, value } in reports {
                    leave_bucket_before(frame, buckets, latest, moment);
                    let new = Stay { first: time, last: time, last_value: None, count: 0.0, sum: 0.0 };
                    let (number, stay) = latest.get_or_insert_with(|| (frame.bucket_of(moment), new));
                    stay.last = time;
                    stay.last_value = value;

                    let bucket = buckets.at(*number);
                    bucket.is_used = true;
                    if let Some(value) = value {
                        stay.count += 1.0;
                        stay.sum += value;
                        bucket.add(frame, value, 1.0);
                    }
                }
                leave_bucket_before(frame, buckets, latest, upto);
            }
        }
    }
}

/// Gives the `latest` bucket of a series its stay, if that bucket has ended by `time`.
fn leave_bucket_before(frame: &Frame, buckets: &mut Buckets, latest: &mut Option<(usize, Stay)>, time: i64) {
    let left = latest.take_if(|(number, _)| frame.edges[*number + 1] <= time);
    if let Some((number, stay)) = left.filter(|_| frame.has_sums) {
        buckets.at(number).stays.push(stay);
    }
}
