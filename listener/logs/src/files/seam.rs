//! Checks whether reading a file in two parts gives the same messages as reading it at once. The check parses the lines
//! around the cut both ways. For example, a cut between an error and its stack trace would give two messages instead of
//! one.
use super::content::read_at;
use super::inputs::Input;
use crate::lines::{Lines, is_compressed};
use crate::parse::{Joiner, Keys, Parsed, Parser, Plan, Planner, Previous, Progress, Settled};
use crate::record::Record;
use metlog_model::time::{HOUR, SECOND};
use std::fs::File;
use std::io::{self, Cursor};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// How many bytes are parsed on each side of the cut, and at the start of the file, which may have a header. This is
/// as much as a sample for a plan can have.
const SAMPLE_BYTES: usize = 128 << 10;

/// Where a file ended when it was read before.
#[derive(Clone, Copy)]
pub(super) struct Cut {
    pub offset: u64,
    /// The file's modification time back then, in seconds since 1970.
    pub modified: i64,
}

/// Lines that one run of the program reads, and the file's modification time during that run.
struct Appended {
    bytes: Vec<u8>,
    modified: i64,
}

/// Whether reading the file in two parts, divided at `cut`, gives the same messages. That is not so if a line or a
/// stack trace continues across the cut, if a later line takes its time from an earlier one, or if the later lines
/// change the plan or the dates of the earlier ones.
pub(super) fn is_clean(file: &File, path: &Path, cut: Cut, input: &Input, keys: &Keys) -> io::Result<bool> {
    let mut before = read_at(file, 0, cut.offset.min(SAMPLE_BYTES as u64) as usize)?;
    if is_compressed(&before)? {
        return Ok(false);
    }
    let mut parser = Parser::new(input.parse.clone());
    parser.set_keys(keys.clone());
    // Append the bytes just before the cut to the start of the file, without repeating any.
    let start = cut.offset.saturating_sub(SAMPLE_BYTES as u64).max(before.len() as u64);
    before.extend(read_at(file, start, (cut.offset - start) as usize)?);
    let after = read_at(file, cut.offset, SAMPLE_BYTES)?;
    let modified = file.metadata()?.mtime();
    let now = chrono::Utc::now().timestamp_micros();
    let whole = vec![Appended { bytes: [&before[..], &after].concat(), modified }];
    let parts = vec![Appended { bytes: before, modified: cut.modified }, Appended { bytes: after, modified }];
    let is_same = messages(whole, path, input, &mut parser, now)? == messages(parts, path, input, &mut parser, now)?;
    // The dates of lines that have only a time of day depend on all later lines.
    let has_times_without_date = parser.tally().more.clocks != 0;
    Ok(is_same && !has_times_without_date)
}

/// Parses the `parts` as if each were read by a separate run of the program, and returns a description of each message.
fn messages(
    parts: Vec<Appended>,
    path: &Path,
    input: &Input,
    parser: &mut Parser,
    mut now: i64,
) -> io::Result<Vec<String>> {
    let whole = Vec::from_iter(parts.iter().flat_map(|part| part.bytes.iter().copied()));
    let encoding = input.encoding.detect(&whole);
    let framing = encoding.framing(&whole, parser.reads_json());
    let mut previous = Previous::default();
    let mut planner = Planner::new(Joiner::new(path));
    planner.activate(parser, 0, &Plan::default(), &Progress::default());
    let mut offset = 0;
    let mut found = Vec::new();
    for Appended { bytes, modified } in parts {
        let mut describe = |parsed: Parsed<'_>| found.push(description(parsed, now));
        parser.times.written_at = modified.checked_mul(SECOND);
        let mut output = parser.output(&mut previous, now, &mut describe);
        let mut lines = Lines::new(Box::new(Cursor::new(bytes)), encoding, framing);
        while let Some(line) = lines.read(|bytes| offset += bytes.len() as u64)? {
            planner.push(line, (), offset, &mut output);
        }
        planner.flush(Settled::ALL, &mut output);
        // The next run of the program happens later.
        now += HOUR;
    }
    Ok(found)
}

/// The parts of a message that a cut could change. The time is left out if it is only `now`, the time of reading.
fn description(parsed: Parsed<'_>, now: i64) -> String {
    match parsed {
        Parsed::Text(record) | Parsed::Json(record, _) => {
            let stated_time = Some(record.timestamp).filter(|time| *time != now);
            let Record { severity, logger, payload, fields, .. } = record;
            format!("{stated_time:?} {severity} {logger} {payload} {}", fields.len())
        }
        Parsed::Statistic(text) => text.to_owned(),
    }
}
