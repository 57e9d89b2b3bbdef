//! Says for each file how it was read, and what was not understood.
use super::sources::Sources;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, grouped};
use chrono::DateTime;
use metlog_logs::files::Summary;
use std::collections::HashMap;
use std::fmt::Display;
use std::path::Path;

/// Writes to stderr, in the order of the command line.
pub fn files(sources: &Sources, summaries: &[Summary]) {
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let mut by_path: HashMap<_, _> = summaries.iter().map(|summary| (resolved(&summary.path), summary)).collect();
    for file in &sources.files {
        let name = sources.name_of(file).display();
        let is_empty = file.metadata().is_ok_and(|metadata| metadata.len() == 0);
        match by_path.remove(&resolved(file)) {
            Some(summary) if summary.lines > 0 || !is_empty => say(&name, summary),
            _ if is_empty => logs::say(&format!("{name}: empty")),
            _ => logs::say(&format!("{name}: skipped: it is taken for a copy of another file")),
        }
    }
    // The rest of a file that was rotated since the last run has another name now.
    for summary in summaries.iter().filter(|it| it.lines > 0 && by_path.contains_key(&resolved(&it.path))) {
        say(&summary.path.display(), summary);
    }
}

fn say(name: &impl Display, summary: &Summary) {
    logs::say(&format!("{name}: {}", describe(summary)));
    summary.remarks.iter().for_each(|remark| logs::say(&format!("  {remark}")));
}

/// Fails if there is a problem.
///
/// # Errors
/// With all of them.
pub fn outcome(problems: impl Iterator<Item = String>) -> Result<(), Failure> {
    match Vec::from_iter(problems).as_slice() {
        [] => Ok(()),
        problems => Err(Failure::failed(problems.join("; "))),
    }
}

fn describe(summary: &Summary) -> String {
    let lines = counted(summary.lines, "line");
    let formats = match summary.formats.as_slice() {
        [] if summary.lines == 0 => return "no new lines were read".to_owned(),
        [] => return format!("{lines}, no messages"),
        [(name, _)] => (*name).to_owned(),
        all => Vec::from_iter(all.iter().map(|(name, count)| format!("{name} ({})", grouped(*count)))).join(" and "),
    };
    let messages = summary.formats.iter().map(|(_, count)| count).sum();
    let size = if messages == summary.lines { lines } else { format!("{} in {lines}", counted(messages, "message")) };
    let time = |micros: &i64| DateTime::from_timestamp_micros(*micros).unwrap_or_default().format("%F %T");
    match &summary.times {
        Some(times) => format!("{formats}, {size}, {} to {} UTC", time(times.start()), time(times.end())),
        None => format!("{formats}, {size}, no times"),
    }
}
