//! Joins the lines of one file into records: the parts of a container's long line, and a message with its stack trace.
//!
//! What is held back is never stored. A reader resumes at the first line that is held, and [`Previous`] says which of
//! the lines after it were passed on already: a container's two streams are joined separately, and so may overlap.
use super::container::{self, Envelope};
use super::options::{Format, Multiline};
use super::trace::Trace;
use super::{Output, Source, Text};
use crate::lines::{Encoding, LINE_BYTES_MAX, Line};
use std::path::Path;

/// What is held is passed on once this much of the other stream has followed it, to bound what is read again.
const OVERTAKEN_BYTES_MAX: usize = 2 * LINE_BYTES_MAX;

/// Joins lines. `P` is the position of a line in its file.
#[derive(Debug)]
pub struct Joiner<P> {
    source: Source,
    streams: [Stream<P>; 2],
}

#[derive(Debug)]
struct Stream<P> {
    /// A record that more lines may belong to.
    record: Option<(Held<P>, Trace)>,
    /// The parts of the next line, as bytes: a runtime may split a character.
    partial: Option<(Held<P>, Vec<u8>)>,
    /// The bytes of the other stream since the last line of this one.
    overtaken: usize,
}

#[derive(Debug)]
struct Held<P> {
    text: Text,
    /// The position before its first line.
    start: P,
    /// Where its first and its last line end.
    first_end: u64,
    end: u64,
}

impl<P: Copy> Joiner<P> {
    /// For the log at this path.
    pub fn new(path: &Path) -> Joiner<P> {
        let streams = [(); 2].map(|()| Stream { record: None, partial: None, overtaken: 0 });
        Joiner { source: Source::of(path), streams }
    }

    /// The position before the first line that is held, if any is.
    pub fn held_from(&self) -> Option<P> {
        let records = self.streams.iter().filter_map(|stream| stream.record.as_ref().map(|(held, _)| held));
        let partials = self.streams.iter().filter_map(|stream| stream.partial.as_ref().map(|(held, _)| held));
        records.chain(partials).min_by_key(|held| held.first_end).map(|held| held.start)
    }

    /// Takes the line from `start` to `end`, and passes on the records that it completes.
    pub fn push(&mut self, mut line: Line, start: P, end: u64, output: &mut Output<'_>) {
        let parser = &mut *output.parser;
        let envelope = container::unwrap(&mut line, parser.format, &mut parser.scratch, &mut parser.record.fields);
        let (at, is_partial) = envelope.as_ref().map_or((0, false), |it: &Envelope| (it.stream, it.is_partial));
        if end <= output.previous.passed[at] {
            return;
        }
        let other = &mut self.streams[1 - at];
        other.overtaken += line.text.len() + 1;
        if other.overtaken > OVERTAKEN_BYTES_MAX {
            other.flush(None, &self.source, output);
        }
        let (stream, Line { text, invalid, is_truncated, .. }) = (&mut self.streams[at], line);
        let text = Text { lines: text, envelope, is_truncated, is_lossy: invalid.is_some() };
        let held = Held { text, start, first_end: end, end };
        stream.overtaken = 0;
        if !is_partial && stream.partial.is_none() {
            return stream.push(held, &self.source, output);
        }
        let part = invalid.filter(|bytes| !bytes.is_empty()).unwrap_or_else(|| held.text.lines.clone().into_bytes());
        let (first, bytes) = stream.partial.get_or_insert((held, Vec::new()));
        bytes.extend_from_slice(&part);
        first.text.is_truncated |= is_truncated || bytes.len() > LINE_BYTES_MAX;
        bytes.truncate(LINE_BYTES_MAX);
        first.end = end;
        if !is_partial {
            stream.end_partial(&self.source, output);
        }
    }

    /// Passes on the records that end at or before `settled`. `None` means that no line will follow.
    pub fn flush(&mut self, settled: Option<u64>, output: &mut Output<'_>) {
        let first_end = |at: usize| self.streams[at].record.as_ref().map(|(held, _)| held.first_end);
        let first = usize::from(first_end(1) < first_end(0));
        for at in [first, 1 - first] {
            self.streams[at].flush(settled, &self.source, output);
        }
    }
}

impl<P> Stream<P> {
    fn push(&mut self, line: Held<P>, source: &Source, output: &mut Output<'_>) {
        let (text, multiline) = (line.text.lines.as_str(), &output.parser.multiline);
        if let Some((held, trace)) = &mut self.record
            && held.text.lines.len() + text.len() < LINE_BYTES_MAX
            && let Some(next) = match multiline {
                Multiline::Start(pattern) => (!pattern.is_match(text)).then_some(*trace),
                _ => trace.after(held.text.head(), text),
            }
        {
            held.text.lines.extend(["\n", text]);
            held.text.is_lossy |= line.text.is_lossy;
            (held.end, *trace) = (line.end, next);
            return;
        }
        // Blank lines after JSON are dropped like those after any other message.
        if matches!(multiline, Multiline::Auto) && output.parser.format != Format::Lines && text.trim_ascii().is_empty()
        {
            return;
        }
        let trace = match multiline {
            Multiline::Off => None,
            Multiline::Auto if text.is_empty() => None,
            Multiline::Auto
                if text.starts_with('{') && text.ends_with('}') && output.parser.format != Format::Lines =>
            {
                None
            }
            _ => Some(Trace::after_first(text)),
        };
        self.pass_record(source, output);
        match trace {
            Some(trace) => self.record = Some((line, trace)),
            None => line.pass(source, output),
        }
    }

    fn end_partial(&mut self, source: &Source, output: &mut Output<'_>) {
        let Some((mut held, bytes)) = self.partial.take() else { return };
        let (text, invalid) = Encoding::Utf8.decode(bytes);
        (held.text.lines, held.text.is_lossy) = (text, invalid.is_some());
        self.push(held, source, output);
    }

    fn flush(&mut self, settled: Option<u64>, source: &Source, output: &mut Output<'_>) {
        if settled.is_none() {
            self.end_partial(source, output);
        }
        if self.record.as_ref().is_some_and(|(held, _)| settled.is_none_or(|settled| held.end <= settled)) {
            self.pass_record(source, output);
        }
    }

    fn pass_record(&mut self, source: &Source, output: &mut Output<'_>) {
        if let Some((mut held, _)) = self.record.take() {
            let lines = &mut held.text.lines;
            let end = lines.trim_ascii_end().len();
            let blank = lines[end..].find('\n').map_or(lines.len(), |at| end + at);
            lines.truncate(blank);
            held.pass(source, output);
        }
    }
}

impl<P> Held<P> {
    fn pass(&self, source: &Source, output: &mut Output<'_>) {
        let Output { parser, previous, now, each } = output;
        previous.passed[self.text.envelope.as_ref().map_or(0, |envelope| envelope.stream)] = self.end;
        each(parser.parse(&self.text, source, previous, *now));
    }
}
