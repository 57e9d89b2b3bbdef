//! Describes what became of the lines.
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, verb};
use metlog_logs::lines::LINE_BYTES_MAX;
use metlog_logs::parse::Counts;

/// What was sent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Totals {
    /// A long line is several.
    pub messages: u64,
    /// With or without a sequence number.
    pub datagrams: u64,
    /// Of the messages, those sent as Metlog JSON, which has no sequence number.
    pub unnumbered: u64,
}

/// A one-line summary of what was sent.
pub fn summary(totals: &Totals, counts: &Counts, seconds: f64) -> String {
    let (all, texts) = (counted(totals.messages, "message"), counted(counts.texts, "line"));
    let datagrams = counted(totals.datagrams, "datagram");
    format!("{all} ({} Metlog JSON, {texts} as plain text) in {datagrams}, {seconds:.1} s", counts.json)
}

/// What could not be sent unchanged, one line per reason. `unverified` is a number of counters and timers.
pub fn remarks(counts: &Counts, unverified: u64) -> Vec<String> {
    let (has, is) = (("has", "have"), ("is", "are"));
    let too_long = format!("longer than {} MiB: the rest was not sent", LINE_BYTES_MAX >> 20);
    let remarks = [
        (counts.lossy, has, "bytes that are not UTF-8, sent as U+FFFD: see --encoding"),
        (counts.carriage_returns, has, "a carriage return inside: only LF and CRLF end a line"),
        (counts.invalid_json, is, "not valid Metlog JSON: sent as plain text"),
        (counts.unmatched, ("does", "do"), "not match --line-regex: sent whole"),
        (counts.without_time, has, "an invalid time: the current time was used"),
        (counts.without_severity, has, "an unknown severity: the default was used"),
        (counts.split, is, "too large for a datagram: sent in parts, with the fields line_id, part and parts"),
        (counts.truncated, is, too_long.as_str()),
        (unverified, is, "counters or timers, which have no sequence number: delivery not verified"),
    ];
    let remarks = remarks.into_iter().filter(|(count, ..)| *count > 0);
    remarks
        .map(|(count, (one, many), what)| format!("{} {} {what}", counted(count, "line"), verb(count, one, many)))
        .collect()
}

/// Prints the remarks.
///
/// # Errors
/// If a part of a line was not sent.
pub fn finish(counts: &Counts, unverified: u64) -> Result<(), Failure> {
    remarks(counts, unverified).iter().for_each(|remark| logs::say(remark));
    match counts.truncated {
        0 => Ok(()),
        count => Err(Failure::failed(format!("{} {} truncated", counted(count, "line"), verb(count, "was", "were")))),
    }
}
