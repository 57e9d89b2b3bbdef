//! Gives a [`Planner`] what it needs from disk: the plan of the log's previous file, the lines of its open samples, and
//! the calendar of a file that has only times of day.
use super::content::{Reader, Sample};
use super::entry::Entry;
use crate::lines::Encoding;
use crate::parse::{Calendar, Days, Parsed, Parser, Plan, Planner, Previous, Settled};
use std::fs::File;
use std::io;
use std::sync::Arc;

/// The content of a file up to an offset.
#[derive(Clone)]
pub(crate) struct Extent {
    pub file: Arc<File>,
    pub encoding: Encoding,
    pub end: u64,
}

impl Extent {
    pub(super) fn lines_from(&self, offset: u64, parser: &Parser) -> io::Result<Reader> {
        let position = Sample::take(&self.file, offset)?.position();
        Reader::open(&self.file, &position, self.end, self.encoding, parser.reads_json())
    }

    /// Surveys the planner's open samples with the lines that the file has now. `position` is that of the planner's
    /// next line. Errors are ignored, because reading the file reports them.
    pub(crate) fn resume<P: Copy>(
        &self,
        planner: &mut Planner<P>,
        position: P,
        parser: &Parser,
        previous: &Previous,
        now: i64,
    ) {
        let Some(start) = planner.first_open_sample() else { return };
        let Ok(mut reader) = self.lines_from(start, parser) else { return };
        planner.resume(|| reader.read_terminated(), position, parser, previous, now);
    }

    /// The calendar of the lines from `offset` on, which reads those lines only if a date is needed. The other
    /// arguments are the state of a reader at that offset.
    pub(crate) fn calendar<P: Copy + Send + 'static>(
        &self,
        offset: u64,
        planner: &Planner<P>,
        position: P,
        parser: &Parser,
        previous: &Previous,
        now: i64,
    ) -> Calendar {
        let extent = self.clone();
        let mut planner = planner.clone();
        let mut parser = parser.with_same_settings();
        let mut previous = *previous;
        Calendar::new(move || {
            extent.resume(&mut planner, position, &parser, &previous, now);
            let Ok(reader) = extent.lines_from(offset, &parser) else { return Days::default() };
            find_days(reader, planner, position, &mut parser, &mut previous, now)
        })
    }
}

/// Parses all of the reader's lines, only to see their times of day.
fn find_days<P: Copy>(
    mut reader: Reader,
    mut planner: Planner<P>,
    position: P,
    parser: &mut Parser,
    previous: &mut Previous,
    now: i64,
) -> Days {
    parser.days = Some(Days::default());
    let mut ignore = |_: Parsed<'_>| ();
    let mut output = parser.output(previous, now, &mut ignore);
    while let Ok(Some(line)) = reader.read(|_| true) {
        planner.push(line, position, reader.position.offset, &mut output);
    }
    planner.flush(Settled::ALL, &mut output);
    parser.days.take().unwrap_or_default().finish(&parser.times, now)
}

/// The plan with which the file of the entry `at` starts: the latest plan of an earlier file of the same log.
pub(super) fn inherited(files: &[Entry], at: usize) -> Plan {
    let earlier = std::iter::successors(files[at].predecessor, |at| files[*at].predecessor);
    let mut plans = [&files[at].heritage].into_iter().chain(earlier.filter_map(|at| files[at].latest_plan()));
    plans.find(|plan| !plan.is_empty()).cloned().unwrap_or_default()
}

/// Copies the changed plan of the entry `at` to the later files that have inherited an older version of that plan.
/// Returns the indexes of those files' entries.
pub(super) fn hand_on(files: &mut [Entry], at: usize) -> Vec<usize> {
    let mut heirs = Vec::new();
    let mut next = files[at].heir;
    while let Some(heir) = next {
        if files[heir].heritage.is_empty() {
            break;
        }
        files[heir].heritage = files[at].plan.clone();
        heirs.push(heir);
        // The files after one that has a plan of its own inherit that plan instead.
        if !files[heir].plan.is_empty() {
            break;
        }
        next = files[heir].heir;
    }
    heirs
}
