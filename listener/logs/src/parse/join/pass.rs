//! The last step of the joiner: parses a complete record, and passes its message on.
//!
//! There are two exceptions. A message is dropped if the user has asked to skip old lines. And a message *stalls* if
//! the following lines may help to read it. For example, a line's time may be in a layout that only more lines reveal.
//! The caller then studies those lines, and pushes the stalled ones again.
use super::Held;
use crate::framing::is_otlp;
use crate::parse::{Output, Parsed, Previous, Source, Stall, otlp};

impl<P> Held<P> {
    /// Parses the held lines, and gives the message to the output. Does nothing once an earlier message has stalled.
    pub(super) fn pass(&self, source: &Source, output: &mut Output<'_>) {
        if output.stall.is_some() {
            return;
        }
        let stream = self.text.envelope.as_ref().map_or(0, |envelope| envelope.stream);
        // Keep the state and the counts. A stall restores both, and a dropped message only the counts.
        let before = *output.previous;
        output.previous.passed[stream] = self.end;
        let tally = output.parser.tally();
        // A line from the OpenTelemetry Collector holds many records, so it cannot be read where a line must give a
        // single message. Invalid OTLP is counted, and then parsed as an ordinary line.
        if is_otlp(self.text.lines.as_bytes()) && output.parser.reads_json() && !source.is_single {
            if self.pass_otlp(source, output) {
                return;
            }
            output.parser.more.invalid_otlp += 1;
        }
        let Output { parser, previous, now, each, progress, stall } = output;
        // Of a record that is split into several messages, only the first may stall: the record's lines cannot be
        // pushed again once a part has been passed on. All parts have the same end, to which the first moves `passed`.
        let is_first_part = before.passed[stream] < self.end;
        let may_stall = if is_first_part { progress.map(|progress| (progress, self.end)) } else { None };
        match parser.parse(&self.text, source, previous, *now, may_stall) {
            Ok(parsed) if self.is_skipped(parsed, &before, *now) => parser.reset_to(tally),
            Ok(parsed) => each(parsed),
            // Parsing cannot fail, so an error always means a stall.
            Err(clue) => {
                *stall =
                    Some(Box::new(Stall { clue, first_end: self.first_end, end: self.end, previous: before, tally }));
            }
        }
    }

    /// Passes on each record of a line of OTLP. Returns false if the line is not valid OTLP.
    fn pass_otlp(&self, source: &Source, output: &mut Output<'_>) -> bool {
        let Output { parser, previous, now, each, .. } = output;
        let Some(records) = otlp::records(&self.text.lines, self.text.runtime_time().unwrap_or(*now)) else {
            return false;
        };
        parser.counts.lossy += u64::from(self.text.is_lossy);
        for record in records {
            let tally = parser.tally();
            let parsed = parser.adopt(record, &self.text, source, *now);
            if self.is_skipped(parsed, previous, *now) {
                parser.reset_to(tally);
            } else {
                each(parsed);
            }
        }
        true
    }

    /// Whether the message is dropped, because it was already old when its file was first seen.
    fn is_skipped(&self, parsed: Parsed<'_>, previous: &Previous, now: i64) -> bool {
        let time = match parsed {
            Parsed::Text(record) | Parsed::Json(record, _) => record.timestamp,
            Parsed::Statistic(_) => now,
        };
        previous.skipped.is_some_and(|skip| self.first_end <= skip.until && time < skip.before)
    }
}
