//! Formats the status of the log files that a listener follows, for `metlog status`.
use super::plural::{counted, grouped};
use metlog_listener::FilesStatus;
use metlog_read::escape;
use std::cmp::Reverse;
use std::fmt::Write;

/// The most entries in each of the lists.
const LISTED_MAX: usize = 20;
/// If the files are checked only this many milliseconds apart, or more, the user is warned that lines are delayed.
const SLOW_CHECKS_MS: u64 = 1_000;

/// Lists the files that are furthest behind, the problems, and the files whose lines have no readable time. Returns an
/// empty string if there is nothing to list.
pub fn describe(mut status: FilesStatus) -> String {
    let mut text = String::new();
    if !status.files.is_empty() || !status.problems.is_empty() {
        status.files.sort_by_key(|file| Reverse(file.lag_bytes));
        let files = counted(status.files.len() as u64, "file");
        let lag = counted(status.files.iter().map(|it| it.lag_bytes).sum(), "byte");
        let waiting = if status.is_waiting { "; waiting for room in the journal" } else { "" };
        let _ = writeln!(text, "\nFollowing {files}, with a lag of {lag}{waiting}.");
    }
    if status.check_interval_ms >= SLOW_CHECKS_MS {
        let seconds = status.check_interval_ms as f64 / 1e3;
        let _ = writeln!(
            text,
            "  Checks are slow, so new lines wait up to {seconds:.1} s: `exclude` the files that you do not need."
        );
    }
    for file in status.files.iter().take(LISTED_MAX) {
        let _ = writeln!(text, "  lag {:>15}  {}", grouped(file.lag_bytes), escape(&file.path));
    }
    for problem in status.problems.iter().take(LISTED_MAX) {
        let _ = writeln!(text, "  ! {}", escape(problem));
    }
    if !status.undated.is_empty() {
        text.push_str("\nLines without a readable time, since the start:\n");
    }
    for undated in status.undated.iter().take(LISTED_MAX) {
        let _ = writeln!(text, "  - {}", escape(&undated.to_string()));
    }
    if status.files.len().max(status.problems.len()).max(status.undated.len()) > LISTED_MAX {
        text.push_str("  … `metlog status --json` lists all\n");
    }
    text
}
