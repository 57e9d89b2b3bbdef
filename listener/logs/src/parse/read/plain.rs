//! Fills a parser's record from text in no known format. The text stays whole, so only its time and severity are read:
//!
//! ```text
//! 2025-03-04 05:06:07 WARN slow     starts a message, with the time and severity of its head
//!     at shop.Cart.pay(Cart.java)   part of a stack trace: if it was not joined, it inherits both
//! panic: no cart                    a failure without a head: inherits the time, and is at least an error
//! ```
use super::inner::Outer;
use crate::parse::head::Head;
use crate::parse::time::Stamp;
use crate::parse::{Context, Format, Multiline, Parser, Previous, Stated, Text, json, severity, split_first, trace};
use metlog_model::wire::Severity;

impl Parser {
    /// Keeps the lines whole as the payload. The time and severity come from the head, or from the previous message.
    pub(super) fn read_plain(
        &mut self,
        text: &Text,
        head: Option<Head>,
        previous: &mut Previous,
        context: Context<'_>,
    ) -> Stated {
        self.format_name = "text";
        self.record.fields.clear();
        self.record.payload.clone_from(&text.lines);
        let first = text.first_line();
        let has_pattern = self.pattern.is_some();
        self.counts.unmatched += u64::from(has_pattern);
        if self.format == Format::Lines && !has_pattern {
            return (None, None);
        }

        // The joiner has seen only the first line, but a layout may have its level in the second.
        let needs_level = text.lines.contains('\n') && head.is_some_and(|head| head.severity.is_none());
        let head = if needs_level { Head::with_places(&text.lines, &self.times, &context.plan.places) } else { head };
        let head = if self.format == Format::Lines { None } else { head };
        let after_time = head.and_then(|head| head.after_leading_time(&text.lines));

        // JSON directly after the time is read below, like any other inner line.
        let json_start = if context.plan.has_json_after_header { json::start_in(first) } else { None };
        let json = match json_start {
            Some(at) if json_start != after_time => Some(self.unpack(Outer::Header(at), context)),
            _ => None,
        };
        let (json_time, json_severity) = json.unwrap_or_default();

        let starts_message = head.is_some() || json.is_some();
        self.is_severity_inferred = !starts_message;
        let head_severity = head.and_then(|head| previous.shown.severity(&head)).map(Severity::number);
        previous.in_stack_trace = !starts_message && (previous.in_stack_trace || trace::is_part(first));
        let expects_text = context.is_in_container || matches!(self.format, Format::Auto | Format::Lines);
        self.counts.unparsed += u64::from(!expects_text && !previous.in_stack_trace && !first.is_empty());

        let time = head.and_then(|head| self.time_in_head(head, &text.lines, context));
        let time = if context.is_in_container { time } else { time.or(json_time) };
        let inherits_time = !starts_message && !context.is_in_container;
        let inherited_time = if inherits_time { previous.timestamp.map(Stamp::new) } else { None };
        if starts_message {
            previous.timestamp = time.map(|time| time.micros);
            // `kubectl logs --timestamps` puts its time before a program's whole line.
            let inner_severity = match after_time {
                Some(at) if json.is_none() && (head_severity.is_none() || is_structured(&text.lines[at..])) => {
                    self.unpack(Outer::Text(at), context).1
                }
                _ => None,
            };
            let stated = inner_severity.or(head_severity).or(json_severity);
            let stated = stated.or_else(|| severity::from_cisco_tag(first).map(Severity::number));
            // Go's `log` and many scripts write no level, even for a panic.
            let implied = || trace::has_stack_trace(split_first(&text.lines).1).then_some(Severity::ERROR);
            previous.severity = stated.or_else(|| implied().map(Severity::number));
            self.is_severity_inferred = stated.is_none();
        } else if self.format != Format::Lines && trace::is_failure(first, split_first(&text.lines).1) {
            // A failure is at least an error. A lower number is more severe.
            previous.severity = Some(previous.severity.unwrap_or(u8::MAX).min(Severity::ERROR.number()));
            previous.in_stack_trace = true;
        } else if !has_pattern && !previous.in_stack_trace {
            previous.severity = None;
            return if first.is_empty() { (inherited_time, None) } else { (None, None) };
        }
        let severity = if starts_message || previous.in_stack_trace { previous.severity } else { None };
        // If lines are joined, the stack trace has ended with this record.
        previous.in_stack_trace &= matches!(self.multiline, Multiline::Off);
        (time.or(inherited_time), severity)
    }
}

/// Whether a text starts like JSON or logfmt.
fn is_structured(text: &str) -> bool {
    ["{", "level=", "time=", "ts="].iter().any(|start| text.starts_with(start))
}
