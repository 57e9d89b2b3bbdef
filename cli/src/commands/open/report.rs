//! Tells the user how each log file was read, and which lines were not understood.
use super::sources::Sources;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, grouped};
use chrono::DateTime;
use metlog_logs::files::Summary;
use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;
use std::path::Path;

/// The most files that the report lists. If there are more, it lists only those with remarks about their lines, and
/// adds a total.
const LISTED_MAX: usize = 50;

/// Writes a report on each file to stderr, in the order of the command line. Each of the `failures` begins with the
/// path of the file that failed.
pub(super) fn files(sources: &Sources, summaries: &[Summary], failures: &[String]) {
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let mut by_path: HashMap<_, _> = summaries.iter().map(|summary| (resolved(&summary.path), summary)).collect();
    let has_failed = |it: &Summary| failures.iter().any(|why| why.starts_with(&format!("{}: ", it.path.display())));
    let lists_all = sources.files.len() <= LISTED_MAX;
    let mut listed = 0;
    // A summary's `plan` is a text that tells the user how the file was interpreted. It is not printed again if it
    // equals that of the previous file.
    let mut last_plan: &[String] = &[];
    for file in &sources.files {
        let name = sources.name_of(file).display();
        let is_empty = file.metadata().is_ok_and(|metadata| metadata.len() == 0);
        match by_path.remove(&resolved(file)) {
            Some(summary) if summary.lines == 0 && has_failed(summary) => logs::say(&format!("{name}: cannot be read")),
            Some(summary) if !lists_all && (summary.remarks.is_empty() || listed == LISTED_MAX) => (),
            Some(summary) if summary.lines > 0 || !is_empty => {
                listed += 1;
                say(&name, summary);
                if std::mem::replace(&mut last_plan, &summary.plan) != summary.plan {
                    summary.plan.iter().for_each(|line| logs::say(&format!("  {line}")));
                } else if !summary.plan.is_empty() {
                    logs::say("  plan: the same");
                }
            }
            _ if is_empty => logs::say(&format!("{name}: empty")),
            _ => logs::say(&format!("{name}: skipped: all its lines are in another of the files")),
        }
    }
    // Also report files that were read although the command line does not name them. For example, if `app.log` was
    // rotated to `app.log.1` since the last run, its remaining lines were read under the new name.
    for summary in summaries.iter().filter(|it| it.lines > 0 && by_path.contains_key(&resolved(&it.path))) {
        say(&summary.path.display(), summary);
    }
    if let Some(total) = summaries.iter().cloned().reduce(sum).filter(|_| !lists_all) {
        say(&format!("total of {}", counted(summaries.len() as u64, "file")), &total);
        let plans = BTreeSet::from_iter(summaries.iter().flat_map(|summary| &summary.plan));
        plans.iter().take(LISTED_MAX).for_each(|line| logs::say(&format!("  {line}")));
    }
}

fn sum(mut total: Summary, next: Summary) -> Summary {
    total.lines += next.lines;
    let times = total.times.take().into_iter().chain(next.times);
    total.times = times.reduce(|one, other| *one.start().min(other.start())..=*one.end().max(other.end()));
    for (name, count) in next.formats {
        match total.formats.iter_mut().find(|(known, _)| *known == name) {
            Some((_, messages)) => *messages += count,
            None => total.formats.push((name, count)),
        }
    }
    for remark in next.remarks {
        match total.remarks.iter_mut().find(|known| known.rest == remark.rest) {
            Some(known) => known.lines += remark.lines,
            None => total.remarks.push(remark),
        }
    }
    total
}

fn say(name: &impl Display, summary: &Summary) {
    logs::say(&format!("{name}: {}", describe(summary)));
    summary.remarks.iter().for_each(|remark| logs::say(&format!("  {remark}")));
}

/// Describes the messages that were not stored for one reason.
pub(super) fn rejected(reason: &str, count: u64) -> String {
    format!("{} rejected: {reason}", counted(count, "message"))
}

/// Turns a list of problems into the command's result.
///
/// # Errors
/// If there is any problem. The message lists all problems.
pub(super) fn outcome(problems: impl Iterator<Item = String>) -> Result<(), Failure> {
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
