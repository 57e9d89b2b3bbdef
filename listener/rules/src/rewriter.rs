//! Applies the privacy rules and rules to the datagrams of one batch.
//!
//! How a datagram is changed depends on its format. Wire datagrams and spans are edited directly. Messages in other
//! formats, such as syslog, are *taken out*: they are decoded into rows, and `Rewriter::finish` applies the rules to
//! all those rows at once and encodes them again.
//!
//! A *record code* is the byte with which the journal notes a datagram's format.
use super::{Rule, Rules};
use metlog_formats::edit::{self, Kind};
use metlog_formats::{Decoded, Entry, Redacted, Scratch};

/// Buffers that have held more text than this are not kept.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// The decoding buffers that a worker reuses from one batch to the next. Each is allocated when first needed.
#[derive(Debug, Default)]
pub struct Buffers {
    /// Holds the messages that were taken out of their datagrams, until the batch ends.
    pub(super) messages: Option<Box<(Scratch, Decoded)>>,
    /// Holds the spans of one datagram while rules select among them.
    pub(super) spans: Option<Box<(Scratch, Decoded)>>,
}

/// The result of applying rules to a datagram, which is journaled in its place.
#[derive(Debug, Default)]
pub struct Rewritten {
    /// Datagrams with the same record code as the original.
    pub kept: Vec<Vec<u8>>,
    /// Datagrams that were converted to another format, each with its record code.
    pub moved: Vec<(u8, Vec<u8>)>,
    /// The refused parts: reason and message count.
    pub rejected: Vec<(&'static str, u64)>,
    /// True if rules dropped some of the datagram's rows, or rows wait for [`Rewriter::finish`]. The datagram then
    /// counts as accepted even if nothing is left to journal.
    pub is_taken: bool,
}

impl From<Redacted> for Rewritten {
    fn from(Redacted { datagram, moved, rejected }: Redacted) -> Rewritten {
        Rewritten { kept: Vec::from_iter(datagram), moved, rejected, is_taken: true }
    }
}

/// Applies the rules to one batch: call [`Rewriter::rewrite`] for each datagram, and then [`Rewriter::finish`] once.
#[derive(Debug)]
pub struct Rewriter<'r> {
    pub(super) rules: &'r Rules,
    pub(super) constants: &'r [(String, String)],
    /// See [`Rewriter::with_series_key`].
    series_key: Option<&'r [u8]>,
    /// The batch's time of receipt, in the form that decoders take.
    pub(super) at: Entry,
    pub(super) buffers: &'r mut Buffers,
    /// How many rows each rule has dropped.
    pub filtered: Vec<(&'r Rule, u64)>,
}

impl<'r> Rewriter<'r> {
    /// Starts a batch whose rows will get these constant fields. `now` is in µs since 1970 UTC.
    pub fn new(
        rules: &'r Rules,
        constants: &'r [(String, String)],
        now: i64,
        buffers: &'r mut Buffers,
    ) -> Rewriter<'r> {
        Rewriter {
            rules,
            constants,
            series_key: None,
            at: Entry { index: 0, received_at: now },
            buffers,
            filtered: Vec::new(),
        }
    }

    /// Uses this key for the batch in place of the one from [`crate::privacy::Rules::set_series_key`].
    #[must_use]
    pub fn with_series_key(self, key: &'r [u8]) -> Rewriter<'r> {
        Rewriter { series_key: Some(key), ..self }
    }

    /// Applies privacy rules and rules; `None` if the datagram stays as it is.
    #[inline]
    pub fn rewrite(&mut self, code: u8, datagram: &[u8]) -> Option<Rewritten> {
        if self.rules.is_empty() {
            return None;
        }
        if self.rules.privacy.is_empty() {
            return self.apply(code, datagram);
        }
        let redacted =
            metlog_formats::redact(code, datagram, &self.rules.privacy_with(self.constants, self.series_key));
        Some(self.apply_to_parts(code, redacted))
    }

    /// Applies the rules to the messages that were taken out of their datagrams. Returns the remaining messages in
    /// datagrams of the format `streams`.
    pub fn finish(&mut self) -> Rewritten {
        let Some((_, decoded)) = self.buffers.messages.as_deref_mut() else { return Rewritten::default() };
        if decoded.rows.is_empty() {
            return Rewritten::default();
        }
        let bytes = decoded.rows.text_bytes();
        let count = decoded.rows.len();
        let batches = decoded.rows.compact_batches();
        if bytes > KEPT_BYTES_MAX {
            self.buffers.messages = None;
        }
        let batch = batches.ok().and_then(|batches| batches[metlog_model::table::Table::Messages].clone());
        // The batch is missing only if Arrow refuses the columns, which would be a bug.
        let refused =
            || Rewritten { rejected: vec![(metlog_formats::UNREADABLE, count as u64)], ..Rewritten::default() };
        batch.and_then(|batch| self.rewrite_rows(&batch)).unwrap_or_else(refused)
    }

    /// Counts rows that a rule has dropped.
    pub(super) fn count_dropped(&mut self, rule: &'r Rule, rows: u64) {
        match self.filtered.iter_mut().find(|(known, _)| std::ptr::eq(*known, rule)) {
            Some((_, count)) => *count += rows,
            None => self.filtered.push((rule, rows)),
        }
    }

    /// Applies the rules, but not the privacy rules, to a datagram; `None` if the datagram stays as it is.
    fn apply(&mut self, code: u8, datagram: &[u8]) -> Option<Rewritten> {
        let Some(mut rewritten) = self.rewrite_series(code, datagram) else {
            return self.apply_to_rows(code, datagram);
        };

        // What remains may have messages too.
        if let Some(remainder) = rewritten.kept.first()
            && let Some(with_rows) = self.apply_to_rows(code, remainder)
        {
            rewritten.kept = with_rows.kept;
            rewritten.moved.extend(with_rows.moved);
            rewritten.rejected.extend(with_rows.rejected);
        }
        Some(rewritten)
    }

    /// Applies the rules for messages and spans to a datagram; `None` if the datagram stays as it is.
    fn apply_to_rows(&mut self, code: u8, datagram: &[u8]) -> Option<Rewritten> {
        let has_message_rules = !self.rules.message_rules.is_empty();
        match edit::kind(code, datagram) {
            // A wire datagram can hold both spans and messages.
            Kind::Wire => {
                let Some(mut rewritten) = self.rewrite_spans(code, datagram) else {
                    return self.rewrite_wire(code, datagram);
                };
                if let Some(remainder) = rewritten.kept.first()
                    && let Some(with_messages) = self.rewrite_wire(code, remainder)
                {
                    rewritten.kept = with_messages.kept;
                    rewritten.rejected.extend(with_messages.rejected);
                }
                Some(rewritten)
            }
            Kind::Streams if has_message_rules => self.rewrite_streams(datagram),
            // Take out even the messages that no rule changes. That keeps all messages in order, and the result is
            // quicker to decode than the original.
            Kind::Messages if has_message_rules => {
                let (scratch, decoded) = &mut **self.buffers.messages.get_or_insert_default();
                edit::take_messages(code, datagram, self.at, scratch, decoded).map(Rewritten::from)
            }
            Kind::Spans => self.rewrite_spans(code, datagram),
            // Spans in this format can be edited only after a conversion, so convert only if a rule may apply.
            Kind::Convertible { has_messages } => {
                // A message may be a counter or a timer.
                let reaches_messages = has_message_rules || !self.rules.series_rules.is_empty();
                let is_needed = (has_messages && reaches_messages) || self.selects_a_span(code, datagram);
                is_needed.then(|| self.apply_to_parts(code, edit::convert(code, datagram)))
            }
            // There are no rules for messages, or the datagram has only metric values.
            Kind::Streams | Kind::Messages | Kind::Values => None,
        }
    }

    /// Applies the rules to each part that privacy rules or a conversion made of a datagram. `parts.datagram` is what
    /// remains in the original format, and `parts.moved` has the parts in other formats, each with its record code.
    fn apply_to_parts(&mut self, code: u8, parts: Redacted) -> Rewritten {
        let mut combined = Rewritten { rejected: parts.rejected, ..Rewritten::default() };
        let remainder = parts.datagram.map(|datagram| (code, datagram));
        for (part_code, part) in remainder.into_iter().chain(parts.moved) {
            let rewritten = self.apply(part_code, &part);
            let Rewritten { kept, moved, rejected, is_taken } =
                rewritten.unwrap_or_else(|| Rewritten { kept: vec![part], ..Rewritten::default() });
            if part_code == code {
                combined.kept.extend(kept)
            } else {
                combined.moved.extend(kept.into_iter().map(|kept| (part_code, kept)))
            }
            combined.moved.extend(moved);
            combined.rejected.extend(rejected);
            combined.is_taken |= is_taken;
        }
        combined
    }
}
