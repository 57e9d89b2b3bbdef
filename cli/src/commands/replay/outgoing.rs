//! The messages that `replay` sends, and what became of the lines.
use crate::output::plural::{counted, verb};
use metlog_schemas::wire::Message;

/// An outgoing message.
#[derive(Debug, Clone, PartialEq)]
pub struct Outgoing {
    /// The message itself.
    pub message: Message,
    /// The hostname and pid are the message's own, not the sender's.
    pub has_origin: bool,
    /// It came from Metlog JSON: omitted values stay empty instead of defaulting to ours.
    pub is_json: bool,
}

/// What became of the lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Metlog JSON.
    pub json: u64,
    /// Of those, counters and timers sent without a sequence number.
    pub statistics: u64,
    /// Lines of text.
    pub texts: u64,
    /// Lines with bytes that the wire cannot carry.
    pub not_utf8: u64,
    /// Lines that the template does not match.
    pub unmatched: u64,
    /// Lines whose time cannot be parsed.
    pub without_time: u64,
    /// Lines with an unrecognised severity.
    pub without_severity: u64,
    /// Lines too large for a datagram.
    pub too_large: u64,
}

impl Counts {
    /// Total messages sent.
    pub fn messages(&self) -> u64 {
        (self.json + self.texts).saturating_sub(self.too_large)
    }

    /// A one-line summary of what was sent.
    pub fn summary(&self, datagrams: u64, seconds: f64) -> String {
        let (all, texts) = (counted(self.messages(), "message"), counted(self.texts_sent(), "line"));
        let datagrams = counted(datagrams, "datagram");
        format!("{all} ({} Metlog JSON, {texts} as plain text) in {datagrams}, {seconds:.1} s", self.json)
    }

    fn texts_sent(&self) -> u64 {
        self.texts.saturating_sub(self.too_large)
    }

    /// What could not be sent unchanged, one line per reason.
    pub fn remarks(&self) -> Vec<String> {
        let remarks = [
            (self.not_utf8, "bytes that are not UTF-8, sent as U+FFFD", ("has", "have")),
            (self.unmatched, "not match --line-regex: sent whole", ("does", "do")),
            (self.without_time, "an invalid time: the current time was used", ("has", "have")),
            (self.without_severity, "an unknown severity: the default was used", ("has", "have")),
            (
                self.statistics,
                "counters or timers, which have no sequence number: delivery not verified",
                ("is", "are"),
            ),
        ];
        let remarks = remarks.into_iter().filter(|(count, ..)| *count > 0);
        remarks
            .map(|(count, what, (one, many))| format!("{} {} {what}", counted(count, "line"), verb(count, one, many)))
            .collect()
    }
}
