//! Builds the summary and the remarks that a replay prints about the lines it has sent.
use crate::arguments::ReplayOptions;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, verb};
use metlog_logs::parse::{Counts, Format, Parser, Remark};

/// The counts of what was sent.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    /// The number of messages. Lines that were joined into one message count once.
    pub messages: u64,
    /// The number of datagrams, with or without a sequence number.
    pub datagrams: u64,
    /// How many of the messages were sent unchanged as Metlog JSON, which has no sequence number. With `--state`, only
    /// counters and timers are sent that way.
    pub unnumbered: u64,
}

/// A one-line summary of what was sent.
pub(super) fn summary(options: &ReplayOptions, totals: &Totals, counts: &Counts, seconds: f64) -> String {
    let all = counted(totals.messages, "message");
    let texts = counted(counts.texts, "line");
    let is_plain = options.template.input_format.is_none_or(|format| format == Format::Lines);
    let how = if is_plain { "as plain text" } else { "in other formats" };
    let datagrams = counted(totals.datagrams, "datagram");
    format!("{all} ({} Metlog JSON, {texts} {how}) in {datagrams}, {seconds:.1} s", counts.json)
}

/// Returns a remark for each reason why lines were changed, or their delivery was not verified. `statistics` is the
/// number of counters and timers that were sent.
pub(super) fn remarks(parser: &Parser, statistics: u64) -> Vec<Remark> {
    parser.remarks().into_iter().chain(unverified(statistics)).collect()
}

/// Returns the remark that the delivery of `lines` counters and timers was not verified, or `None` if there were none.
pub(crate) fn unverified(lines: u64) -> Option<Remark> {
    let rest = "counters or timers, which have no sequence number: delivery not verified";
    (lines > 0).then_some(Remark { lines, verb: ("is", "are"), rest })
}

/// Suggests the format that the lines appear to have, unless the user chose a format.
pub(super) fn hint(options: &ReplayOptions, parser: &Parser) -> Option<String> {
    let format = parser.suggestion.filter(|_| options.template.input_format.is_none())?;
    Some(format!(
        "hint: the lines look like {format}: pass --format {format} or --format auto to read their times and fields"
    ))
}

/// Prints the remarks and the hint about the format. `unverified` is the number of counters and timers.
///
/// # Errors
/// If a line was truncated.
pub(super) fn finish(options: &ReplayOptions, parser: &Parser, unverified: u64) -> Result<(), Failure> {
    let remarks = remarks(parser, unverified);
    remarks.iter().map(Remark::to_string).chain(hint(options, parser)).for_each(|text| logs::say(&text));
    match parser.counts.truncated {
        0 => Ok(()),
        count => Err(Failure::failed(format!("{} {} truncated", counted(count, "line"), verb(count, "was", "were")))),
    }
}
