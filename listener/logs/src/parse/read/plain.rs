//! Fills a parser's record from text in no known format. The text stays whole, so only its time and severity are read:
//!
//! ```text
//! 2025-03-04 05:06:07 WARN slow     starts a message, with the time and severity of its head
//!     at shop.Cart.pay(Cart.java)   part of a stack trace: if it was not joined, it inherits both
//! panic: no cart                    a failure without a head: inherits the time, and is at least an error
//! ```
//!
//! `previous` holds what a line inherits from the messages before it.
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

        // A line starts a message if it has a head, or JSON after a header.
        let head = self.head_of_all_lines(&text.lines, head, context);
        let after_time = head.and_then(|head| head.after_leading_time(&text.lines));
        let json = self.unpack_json_after_header(first, after_time, context);
        let (json_time, json_severity) = json.unwrap_or_default();

        let starts_message = head.is_some() || json.is_some();
        self.is_severity_inferred = !starts_message;
        // The layout that earlier lines have `shown` decides whether a word such as `error` is really the level.
        let head_severity = head.and_then(|head| previous.shown.severity(&head)).map(Severity::number);
        previous.in_stack_trace = !starts_message && (previous.in_stack_trace || trace::is_part(first));
        // If the user chose a format such as JSON, count the lines that are neither in that format nor in a stack
        // trace.
        let expects_text = context.is_in_container || matches!(self.format, Format::Auto | Format::Lines);
        self.counts.unparsed += u64::from(!expects_text && !previous.in_stack_trace && !first.is_empty());

        // In a container, the runtime's time is used instead of any time that is found here.
        let time = head.and_then(|head| self.time_in_head(head, &text.lines, context));
        let time = if context.is_in_container { time } else { time.or(json_time) };
        let inherits_time = !starts_message && !context.is_in_container;
        let inherited_time = if inherits_time { previous.timestamp.map(Stamp::new) } else { None };
        // The line starts a message, reports a failure, or is ordinary text that inherits no severity. In all other
        // cases, `previous` stays as it is.
        if starts_message {
            previous.timestamp = time.map(|time| time.micros);
            let inner_severity = match after_time {
                Some(at) if json.is_none() => self.severity_of_inner_line(&text.lines, at, head_severity, context),
                _ => None,
            };
            previous.severity = self.severity_or_implied(text, inner_severity.or(head_severity).or(json_severity));
        } else if self.format != Format::Lines && trace::is_failure(first, split_first(&text.lines).1) {
            // A failure is at least an error. A lower number is more severe.
            previous.severity = Some(previous.severity.unwrap_or(u8::MAX).min(Severity::ERROR.number()));
            previous.in_stack_trace = true;
        } else if !has_pattern && !previous.in_stack_trace {
            previous.severity = None;
            // Only a blank line takes the previous time here. The caller chooses the time of any other line.
            return if first.is_empty() { (inherited_time, None) } else { (None, None) };
        }
        let severity = if starts_message || previous.in_stack_trace { previous.severity } else { None };
        // If lines are joined, the stack trace has ended with this record.
        previous.in_stack_trace &= matches!(self.multiline, Multiline::Off);
        (time.or(inherited_time), severity)
    }

    /// Completes the `head` that the joiner has found. The joiner has seen only the first line, but a layout may have
    /// its level in the second.
    #[inline]
    fn head_of_all_lines(&self, lines: &str, head: Option<Head>, context: Context<'_>) -> Option<Head> {
        if self.format == Format::Lines {
            return None;
        }
        let needs_level = head.is_some_and(|head| head.severity.is_none()) && !split_first(lines).1.is_empty();
        if needs_level { Head::with_places(lines, &self.times, &context.plan.places) } else { head }
    }

    /// Reads the JSON after a line's header, if the plan expects any. JSON that begins at the offset `after_time` is
    /// left to [`Parser::severity_of_inner_line`].
    #[inline]
    fn unpack_json_after_header(
        &mut self,
        line: &str,
        after_time: Option<usize>,
        context: Context<'_>,
    ) -> Option<Stated> {
        if !context.plan.has_json_after_header {
            return None;
        }
        let start = json::start_in(line)?;
        if after_time == Some(start) { None } else { Some(self.unpack(Outer::Header(start), context)) }
    }

    /// Reads the text from offset `at` as another program's line, since `kubectl logs --timestamps` puts its time
    /// before whole lines. If the head has a severity, only JSON and logfmt are read.
    #[inline]
    fn severity_of_inner_line(
        &mut self,
        lines: &str,
        at: usize,
        head_severity: Option<u8>,
        context: Context<'_>,
    ) -> Option<u8> {
        if head_severity.is_some() && !is_structured(&lines[at..]) {
            return None;
        }
        let (_, severity) = self.unpack(Outer::Text(at), context);
        severity
    }

    /// The `stated` severity, or else that of a Cisco tag, or else `error` if the text has a stack trace. Also notes
    /// whether the severity had to be inferred.
    #[inline]
    fn severity_or_implied(&mut self, text: &Text, stated: Option<u8>) -> Option<u8> {
        let stated = stated.or_else(|| severity::from_cisco_tag(text.first_line()).map(Severity::number));
        self.is_severity_inferred = stated.is_none();
        // Go's `log` and many scripts write no level, even for a panic.
        if stated.is_none() && trace::has_stack_trace(split_first(&text.lines).1) {
            return Some(Severity::ERROR.number());
        }
        stated
    }
}

/// Whether a text starts like JSON or logfmt.
fn is_structured(text: &str) -> bool {
    ["{", "level=", "time=", "ts="].iter().any(|start| text.starts_with(start))
}
