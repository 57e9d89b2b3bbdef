//! Takes the sample from which a file's plan is made, and decides when a growing file needs a new plan.
use super::content::{Position, Reader, read_at};
use super::entry::Entry;
use crate::lines::Encoding;
use crate::parse::{Parser, Plan, Sample, Survey};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// How much of a file's end is added to its sample. The latest dates reveal the order of day and month, and any banner
/// has ended by then.
const END_BYTES: u64 = 8 << 10;
/// Up to this file size, any growth leads to a new plan.
const SMALL_BYTES: u64 = 4 << 10;

/// Makes a new plan for the entry, unless its current plan is still good. Errors are ignored, because reading the file
/// reports them.
pub(super) fn update(entry: &mut Entry, file: &Arc<File>, parser: &Parser, encoding: Encoding) {
    let size = entry.stamp.size;
    let is_due = match entry.surveyed_bytes {
        // Even a final plan needs one survey in this process, to produce its description.
        None => true,
        Some(before) if entry.plan.is_settled() || size == before => false,
        Some(before) => size <= SMALL_BYTES || size > before + before / 4 || entry.plan.guesses_order(),
    };
    let end = if entry.is_compressed { u64::MAX } else { size };
    if !is_due {
        return;
    }
    let Ok(survey) = survey(file, &entry.log.name, end, parser, encoding, &entry.plan) else {
        return;
    };
    entry.surveyed_bytes = Some(size);
    entry.plan = survey.plan;
    entry.description = survey.description;
}

/// Surveys a file as if it ended at the offset `end`.
pub(super) fn survey(
    file: &Arc<File>,
    path: &Path,
    end: u64,
    parser: &Parser,
    encoding: Encoding,
    kept: &Plan,
) -> io::Result<Survey> {
    let mut reader = Reader::open(file, &Position::default(), end, encoding, parser.reads_json())?;
    let mut sample = Sample::default();
    // Stop at an error, but keep the sample: the lines before the damage will be read, and need a plan too.
    while !sample.is_full()
        && let Ok(Some(line)) = reader.read(|_| true)
    {
        sample.push(&line.text);
    }
    if sample.is_full() && reader.has_plain_lines() {
        let start = end.saturating_sub(END_BYTES).max(reader.position.offset.saturating_sub(1));
        let bytes = read_at(file, start, end.saturating_sub(start) as usize)?;
        let whole_lines = bytes.split_inclusive(|byte| *byte == b'\n').skip(1).filter(|line| line.ends_with(b"\n"));
        for line in whole_lines {
            sample.push(&encoding.decode(line.trim_ascii_end().to_vec()).0);
        }
    }
    Ok(parser.survey(&sample, path, kept, chrono::Utc::now().timestamp_micros()))
}
