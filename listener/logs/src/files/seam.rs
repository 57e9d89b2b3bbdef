//! Checks whether reading a file in two parts gives the same messages as reading it at once. The check parses the lines
//! around the cut both ways. For example, a cut between an error and its stack trace would give two messages instead of
//! one.
use super::content::read_at;
use super::inputs::Input;
use super::planning;
use crate::lines::{Lines, is_compressed};
use crate::parse::{Joiner, Keys, Parsed, Parser, Plan, Previous, Settled};
use metlog_model::time::{HOUR, SECOND};
use std::fs::File;
use std::io::{self, Cursor};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

/// How many bytes are parsed on each side of the cut, and at the start of the file, which may have a header.
const SAMPLE_BYTES: usize = 64 << 10;

/// Whether the file can be cut at the offset `cut`. It cannot if a line or a stack trace continues across the cut, if a
/// later line takes its time from an earlier one, or if the later lines change the file's plan.
pub(super) fn is_clean(file: &Arc<File>, path: &Path, cut: u64, input: &Input, keys: &Keys) -> io::Result<bool> {
    let mut before = read_at(file, 0, cut.min(SAMPLE_BYTES as u64) as usize)?;
    if is_compressed(&before)? {
        return Ok(false);
    }
    let mut parser = Parser::new(input.parse.clone());
    parser.set_keys(keys.clone());
    let metadata = file.metadata()?;
    parser.times.written_at = metadata.mtime().checked_mul(SECOND);
    let plan_until =
        |end: u64| planning::survey(file, path, end, &parser, input.encoding, &Plan::default()).map(|it| it.plan);
    let plan = plan_until(metadata.len())?;
    if cut > 0 && !plan.surely_reads_like(&plan_until(cut)?) {
        return Ok(false);
    }
    let start = cut.saturating_sub(SAMPLE_BYTES as u64).max(before.len() as u64);
    before.extend(read_at(file, start, (cut - start) as usize)?);
    let after = read_at(file, cut, SAMPLE_BYTES)?;
    let now = chrono::Utc::now().timestamp_micros();
    let at_once = messages(vec![[&before[..], &after].concat()], path, input, &mut parser, &plan, now)?;
    Ok(at_once == messages(vec![before, after], path, input, &mut parser, &plan, now)?)
}

/// Parses the `parts` as if each were read by a separate run of the program, and returns a description of each message.
fn messages(
    parts: Vec<Vec<u8>>,
    path: &Path,
    input: &Input,
    parser: &mut Parser,
    plan: &Plan,
    mut now: i64,
) -> io::Result<Vec<String>> {
    let whole = parts.concat();
    let encoding = input.encoding.detect(&whole);
    let framing = encoding.framing(&whole, parser.reads_json());
    let mut previous = Previous::default();
    let mut joiner = Joiner::new(path);
    joiner.set_plan(plan);
    let mut offset = 0;
    let mut found = Vec::new();
    for part in parts {
        let mut describe = |parsed: Parsed<'_>| match parsed {
            Parsed::Text(record) | Parsed::Json(record, _) => {
                let stated_time = Some(record.timestamp).filter(|time| *time != now);
                found.push(format!("{stated_time:?} {} {} {}", record.severity, record.logger, record.payload));
            }
            Parsed::Statistic(text) => found.push(text.to_owned()),
        };
        let mut output = parser.output(&mut previous, now, &mut describe);
        let mut lines = Lines::new(Box::new(Cursor::new(part)), encoding, framing);
        while let Some(line) = lines.read(|bytes| offset += bytes.len() as u64)? {
            joiner.push(line, (), offset, &mut output);
        }
        joiner.flush(Settled::ALL, &mut output);
        now += HOUR;
    }
    Ok(found)
}
