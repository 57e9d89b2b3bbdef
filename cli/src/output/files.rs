//! The log files that a listener follows, in words.
use super::plural::{counted, grouped};
use metlog_listener::FilesStatus;
use metlog_query::format::harmless;
use std::cmp::Reverse;
use std::fmt::Write;

/// How many files, and how many problems, are listed.
const LISTED_MAX: usize = 20;

/// Lists the files that are furthest behind, and the problems; empty if there are neither.
pub fn describe(mut status: FilesStatus) -> String {
    if status.files.is_empty() && status.problems.is_empty() {
        return String::new();
    }
    status.files.sort_by_key(|file| Reverse(file.lag_bytes));
    let (files, lag) = (counted(status.files.len() as u64, "file"), status.files.iter().map(|it| it.lag_bytes).sum());
    let waiting = if status.is_waiting { "; waiting for room in the journal" } else { "" };
    let mut text = format!("\nFollowing {files}, with a lag of {}{waiting}.\n", counted(lag, "byte"));
    for file in status.files.iter().take(LISTED_MAX) {
        let _ = writeln!(text, "  lag {:>15}  {}", grouped(file.lag_bytes), harmless(&file.path));
    }
    for problem in status.problems.iter().take(LISTED_MAX) {
        let _ = writeln!(text, "  ! {}", harmless(problem));
    }
    if status.files.len().max(status.problems.len()) > LISTED_MAX {
        text.push_str("  … `metlog status --json` lists all\n");
    }
    text
}
