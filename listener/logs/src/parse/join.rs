//! Joins the lines of one file into records: the parts of a container's long line, and a message with its stack trace.
//!
//! What is held back is never stored. A reader resumes at the first line that is held, and [`Previous`] says which of
//! the lines after it were passed on already: a container's stdout and stderr are joined separately, and so may
//! overlap.
mod tables;

use super::compose::{self, Evidence, Prefix};
use super::container::{self, Envelope};
use super::head::{Head, Shown, is_usual_request};
use super::options::{Format, Multiline};
use super::trace::{self, Guess, Opening, Trace};
use super::{Output, Parsed, Parser, Plan, Source, Text, otlp, table};
use crate::framing::is_otlp;
use crate::lines::{Encoding, LINE_BYTES_MAX, Line};
use crate::record::Record;
use std::path::Path;

/// What is held is passed on once this much of the other channel has followed it, to bound what is read again.
const OVERTAKEN_BYTES_MAX: usize = 2 * LINE_BYTES_MAX;
/// How many buffers of lines are kept for reuse, and how large they may be.
const SPARE_BUFFERS_MAX: usize = 4;
const SPARE_BYTES_MAX: usize = 64 << 10;

/// The offsets up to which nothing is waited for any longer.
#[derive(Debug, Clone, Copy)]
pub struct Settled {
    /// More lines of a record.
    pub records: u64,
    /// The rest of a partial line.
    pub partials: u64,
}

impl Settled {
    /// No line will follow.
    pub const ALL: Settled = Settled { records: u64::MAX, partials: u64::MAX };
}

/// Joins lines. `P` is the position of a line in its file.
#[derive(Debug, Clone, PartialEq)]
pub struct Joiner<P> {
    pub source: Source,
    channels: [Channel<P>; 2],
    /// The first lines of the file, while they may be above the header of a table.
    titles: Vec<Held<P>>,
}

/// What is held back of a container's standard output or standard error. Other files use only the first channel.
#[derive(Debug, Clone, PartialEq)]
struct Channel<P> {
    /// A record that more lines may belong to.
    record: Option<(Held<P>, Trace)>,
    /// The parts of the next line, as bytes: a runtime may split a character.
    partial: Option<(Held<P>, Vec<u8>)>,
    /// The bytes of the other channel since the last line of this one, while this one holds anything.
    overtaken: usize,
}

#[derive(Debug, Clone, PartialEq)]
struct Held<P> {
    text: Text,
    /// The position before its first line.
    start: P,
    /// Where its first and its last line end.
    first_end: u64,
    end: u64,
    /// Where in the text a traceback follows a harmless message, and its envelope: it may turn out to be uncaught.
    traceback: Option<Box<Cut>>,
    /// Where in the text each line begins that is a message of its own unless stack frames follow it.
    doubtful: Vec<Cut>,
}

/// The line break before a line, and that line's envelope.
type Cut = (usize, Option<Envelope>);

impl<P: Copy> Joiner<P> {
    /// For the log at this path.
    pub fn new(path: &Path) -> Joiner<P> {
        let channels = [(); 2].map(|()| Channel { record: None, partial: None, overtaken: 0 });
        Joiner { source: Source::of(path), channels, titles: Vec::new() }
    }

    /// Makes each message carry this path.
    pub fn add_path(&mut self, path: &Path) {
        self.source.path = Some(path.to_string_lossy().into_owned());
    }

    /// Reads the next lines with this plan.
    pub fn set_plan(&mut self, plan: &Plan) {
        self.source.plan.clone_from(plan);
    }

    /// The position before the first line that is held, if any is.
    pub fn held_from(&self) -> Option<P> {
        let records = self.channels.iter().filter_map(|channel| channel.record.as_ref().map(|(held, _)| held));
        let partials = self.channels.iter().filter_map(|channel| channel.partial.as_ref().map(|(held, _)| held));
        records.chain(partials).chain(self.titles.first()).min_by_key(|held| held.first_end).map(|held| held.start)
    }

    /// Like [`Joiner::push`], for a whole and valid line. It is copied into the buffer of an earlier one.
    pub fn push_str(&mut self, line: &str, start: P, end: u64, output: &mut Output<'_>) {
        let mut text = output.spare();
        text.push_str(line);
        // The largest files are JSON and access logs, whose lines need none of the decisions in `push`.
        if self.is_in_plain_log(output) && end > output.previous.passed[0] {
            let channel = &mut self.channels[0];
            let is_object =
                line.starts_with("{\"") && line.ends_with('}') && !line.starts_with(container::DOCKER_START);
            if is_object && channel.record.is_none() {
                return Held::new(Text::new(text), start, end).finish(&self.source, output);
            }
            if is_usual_request(line) {
                channel.pass_record(&self.source, output);
                channel.record = Some((Held::new(Text::new(text), start, end), Trace::default()));
                return;
            }
        }
        self.push(Line { text, ..Line::default() }, start, end, output);
    }

    /// True once the lines have shown that they are neither a table's nor those of containers.
    #[inline]
    fn is_in_plain_log(&self, output: &Output<'_>) -> bool {
        let [first, second] = &self.channels;
        matches!(output.parser.format, Format::Auto | Format::Json | Format::Combined)
            && matches!(output.parser.multiline, Multiline::Auto)
            && output.previous.dated.is_some()
            && !output.previous.has_prefixes
            && self.source.table.is_none()
            && self.titles.is_empty()
            && first.partial.is_none()
            && second.partial.is_none()
            && second.record.is_none()
            && first.overtaken + second.overtaken == 0
    }

    /// Takes the line from `start` to `end`, and passes on the records that it completes.
    pub fn push(&mut self, mut line: Line, start: P, end: u64, output: &mut Output<'_>) {
        let parser = &mut *output.parser;
        let envelope = container::unwrap(&mut line, parser.format, &mut parser.scratch, &mut parser.record.fields);
        let (at, is_partial) = envelope.as_ref().map_or((0, false), |it: &Envelope| (it.stream, it.is_partial));
        if end <= output.previous.passed[at] {
            return;
        }
        let is_bare = envelope.is_none() && !self.source.is_single && output.parser.reads_tables();
        // A pattern is written for the line as it is in the file.
        let may_have_prefix = is_bare && output.parser.pattern.is_none();
        let prefix = may_have_prefix.then(|| self.strip_prefix(&mut line.text, output)).flatten();
        let is_tabular = is_bare && !output.previous.has_prefixes;
        if !is_tabular {
            self.release_titles(output);
        }
        let other = &mut self.channels[1 - at];
        let is_holding = other.record.is_some() || other.partial.is_some();
        other.overtaken = if is_holding { other.overtaken + line.text.len() + 1 } else { 0 };
        if other.overtaken > OVERTAKEN_BYTES_MAX {
            other.flush(Settled::ALL, &self.source, output);
        }
        let channel = &mut self.channels[at];
        if envelope.as_ref().is_some_and(|next| !channel.takes_part(next)) {
            channel.flush(Settled::ALL, &self.source, output);
        }
        let Line { text, invalid, is_truncated, .. } = line;
        let text = Text { lines: text, head: None, envelope, prefix, is_truncated, is_lossy: invalid.is_some() };
        let held = Held::new(text, start, end);
        channel.overtaken = 0;
        if !is_partial && channel.partial.is_none() {
            return if is_tabular { self.push_tabular(held, output) } else { channel.push(held, &self.source, output) };
        }
        let part = bytes_of(&held.text.lines, invalid);
        let gap_max = held.text.envelope.as_ref().and_then(|envelope| envelope.gap_max);
        let (first, _) = channel.partial.get_or_insert((held, Vec::new()));
        first.end = end;
        first.text.envelope.iter_mut().for_each(|envelope| envelope.gap_max = gap_max);
        channel.extend_partial(&part, is_truncated);
        if !is_partial {
            channel.end_partial(&self.source, output);
        }
    }

    /// Removes the prefix of `docker compose logs`, unless the file has shown that it is another log.
    fn strip_prefix(&self, line: &mut String, output: &mut Output<'_>) -> Option<Prefix> {
        let previous = &mut *output.previous;
        let held = self.channels[0].record.as_ref();
        let is_dated = previous.dated.is_some() || held.is_some_and(|(held, _)| held.text.head.is_some());
        let evidence = match previous.has_prefixes {
            true => Evidence::Shown,
            false if is_dated || self.source.table.is_some() || table::is_named_so(&self.source.name) => return None,
            false if previous.passed == [0, 0] && held.is_none() => Evidence::Likely,
            false if held.is_some_and(|(held, _)| compose::are_aligned(held.text.first_line(), line)) => {
                Evidence::Likely
            }
            false => Evidence::None,
        };
        previous.has_prefixes |= compose::is_announcement(line);
        Prefix::strip(line, evidence).inspect(|_| previous.has_prefixes = true)
    }

    /// The position before each line that can still become [`Joiner::held_from`].
    pub fn starts_mut(&mut self) -> impl Iterator<Item = &mut P> {
        let in_channels = self.channels.iter_mut().flat_map(|Channel { record, partial, .. }| {
            record.iter_mut().map(|(held, _)| held).chain(partial.iter_mut().map(|(held, _)| held))
        });
        in_channels.chain(&mut self.titles).map(|held| &mut held.start)
    }

    /// The channels whose last line is partial.
    pub fn unfinished(&self) -> Vec<usize> {
        (0..self.channels.len()).filter(|at| self.channels[*at].partial.is_some()).collect()
    }

    /// Ends a channel's partial line with the lines of the next file, each with its end, and passes it on. Returns
    /// where its last part ends in that file; `None` if it has none there, or, with nothing changed, not yet.
    pub fn finish(
        &mut self,
        at: usize,
        mut next: impl FnMut() -> Option<(Line, u64)>,
        output: &mut Output<'_>,
    ) -> Option<u64> {
        let parser = &mut *output.parser;
        let mut rest = Vec::new();
        let mut is_truncated = false;
        let end = loop {
            let (mut line, end) = next()?;
            let envelope = container::unwrap(&mut line, parser.format, &mut parser.scratch, &mut parser.record.fields)?;
            if envelope.stream == at {
                if rest.is_empty() && !self.channels[at].takes_part(&envelope) {
                    self.channels[at].flush(Settled::ALL, &self.source, output);
                    return None;
                }
                is_truncated |= line.is_truncated;
                rest.extend(bytes_of(&line.text, line.invalid));
                if !envelope.is_partial {
                    break end;
                }
            }
        };
        self.channels[at].extend_partial(&rest, is_truncated);
        self.channels[at].flush(Settled::ALL, &self.source, output);
        Some(end)
    }

    /// Passes on what is settled.
    pub fn flush(&mut self, settled: Settled, output: &mut Output<'_>) {
        if self.titles.last().is_some_and(|line| line.end <= settled.records) {
            self.release_titles(output);
        }
        let first_end = |at: usize| self.channels[at].record.as_ref().map(|(held, _)| held.first_end);
        let first = usize::from(first_end(1) < first_end(0));
        for at in [first, 1 - first] {
            self.channels[at].flush(settled, &self.source, output);
        }
    }
}

impl<P> Channel<P> {
    fn push(&mut self, mut line: Held<P>, source: &Source, output: &mut Output<'_>) {
        let text = line.text.lines.as_str();
        let parser = &*output.parser;
        let multiline = &parser.multiline;
        // A request has no layout, and neither continues a message nor begins a stack trace.
        if matches!(multiline, Multiline::Auto) && is_usual_request(text) {
            self.pass_record(source, output);
            self.record = Some((line, Trace::default()));
            return;
        }
        if parser.format != Format::Lines || matches!(multiline, Multiline::Auto) {
            line.text.head = Head::with_places(text, &parser.times, &source.plan.places);
        }
        let opening = Opening { line: text, head: line.text.head.as_ref() };
        let guess = match parser.format {
            _ if parser.pattern.is_some() => Guess::Never,
            // A container's output mixes all that its programs print.
            _ if line.text.envelope.is_some() || line.text.prefix.is_some() => Guess::Cautiously,
            Format::Auto if output.previous.shown == Shown::Nothing && source.plan.places.times.is_empty() => {
                Guess::Cautiously
            }
            Format::Auto => Guess::Always,
            _ => Guess::Never,
        };
        if let Some((held, trace)) = &mut self.record
            && held.text.container(source) == line.text.container(source)
            && let Some(next) = match multiline {
                Multiline::Start(pattern) => (!pattern.is_match(text)).then_some(*trace),
                _ => trace.after(held.opening(), opening, guess),
            }
        {
            if held.text.lines.len() + text.len() >= LINE_BYTES_MAX {
                self.pass_record(source, output);
                output.parser.more.overflows += 1;
                self.record = Some((line, next));
                return;
            }
            if matches!(multiline, Multiline::Auto) && trace::starts_traceback(text) && held.opening().is_harmless() {
                held.traceback.get_or_insert_with(|| Box::new((held.text.lines.len(), line.text.envelope.clone())));
            }
            if !next.awaits_frames() {
                held.doubtful.clear();
            } else if matches!(multiline, Multiline::Auto) && text.starts_with(char::is_alphanumeric) {
                held.doubtful.push((held.text.lines.len(), line.text.envelope.clone()));
            }
            held.text.lines.extend(["\n", text]);
            held.text.is_lossy |= line.text.is_lossy;
            held.end = line.end;
            *trace = next;
            return output.parser.reuse(line.text.lines);
        }
        // Blank lines after JSON are dropped like those after any other message.
        if matches!(multiline, Multiline::Auto) && output.parser.format != Format::Lines && text.trim_ascii().is_empty()
        {
            return output.parser.reuse(line.text.lines);
        }
        let trace = match multiline {
            Multiline::Off => None,
            Multiline::Auto if text.is_empty() => None,
            Multiline::Auto
                if text.starts_with('{') && text.ends_with('}') && output.parser.format != Format::Lines =>
            {
                None
            }
            _ => Some(Trace::after_first(opening)),
        };
        self.pass_record(source, output);
        match trace {
            Some(trace) => self.record = Some((line, trace)),
            None => line.finish(source, output),
        }
    }

    /// False if a partial line is held that does not go on in this one.
    fn takes_part(&self, next: &Envelope) -> bool {
        let first = self.partial.as_ref().and_then(|(held, _)| held.text.envelope.as_ref());
        first.is_none_or(|first| first.goes_on_in(next))
    }

    fn extend_partial(&mut self, part: &[u8], is_truncated: bool) {
        let Some((first, bytes)) = &mut self.partial else { return };
        bytes.extend_from_slice(part);
        first.text.is_truncated |= is_truncated || bytes.len() > LINE_BYTES_MAX;
        bytes.truncate(LINE_BYTES_MAX);
    }

    fn end_partial(&mut self, source: &Source, output: &mut Output<'_>) {
        let Some((mut held, bytes)) = self.partial.take() else { return };
        let (text, invalid) = Encoding::Utf8.decode(bytes);
        held.text.lines = text;
        held.text.is_lossy = invalid.is_some();
        self.push(held, source, output);
    }

    fn flush(&mut self, settled: Settled, source: &Source, output: &mut Output<'_>) {
        if self.partial.as_ref().is_some_and(|(held, _)| held.end <= settled.partials) {
            self.end_partial(source, output);
        }
        if self.record.as_ref().is_some_and(|(held, _)| held.end <= settled.records) {
            self.pass_record(source, output);
        }
    }

    fn pass_record(&mut self, source: &Source, output: &mut Output<'_>) {
        let Some((held, _)) = &mut self.record else { return };
        let uncaught = held.traceback.take().filter(|cut| trace::is_uncaught(&held.text.lines[cut.0..]));
        let mut passed = 0;
        for (at, envelope) in uncaught.map_or(std::mem::take(&mut held.doubtful), |cut| vec![*cut]) {
            let lines = held.text.lines.split_off(at - passed)[1..].to_owned();
            passed = at + 1;
            held.trim_blank_lines();
            held.pass(source, output);
            let prefix = held.text.prefix.take();
            held.text = Text { envelope, prefix, ..Text::new(lines) };
        }
        held.trim_blank_lines();
        held.pass(source, output);
        output.parser.reuse(std::mem::take(&mut held.text.lines));
        self.record = None;
    }
}

impl Output<'_> {
    /// An empty buffer for a line, with the room of an earlier one.
    pub(crate) fn spare(&mut self) -> String {
        self.parser.spare.pop().unwrap_or_default()
    }
}

impl Parser {
    fn reuse(&mut self, mut buffer: String) {
        if self.spare.len() < SPARE_BUFFERS_MAX && buffer.capacity() <= SPARE_BYTES_MAX {
            buffer.clear();
            self.spare.push(buffer);
        }
    }
}

impl<P> Held<P> {
    #[inline(always)]
    fn new(text: Text, start: P, end: u64) -> Held<P> {
        Held { text, start, first_end: end, end, traceback: None, doubtful: Vec::new() }
    }

    fn opening(&self) -> Opening<'_> {
        Opening { line: self.text.first_line(), head: self.text.head.as_ref() }
    }

    fn trim_blank_lines(&mut self) {
        let lines = &mut self.text.lines;
        let end = lines.trim_ascii_end().len();
        let blank = lines[end..].find('\n').map_or(lines.len(), |at| end + at);
        lines.truncate(blank);
    }

    #[inline(always)]
    fn finish(self, source: &Source, output: &mut Output<'_>) {
        self.pass(source, output);
        output.parser.reuse(self.text.lines);
    }

    fn pass(&self, source: &Source, output: &mut Output<'_>) {
        output.previous.passed[self.text.envelope.as_ref().map_or(0, |envelope| envelope.stream)] = self.end;
        if is_otlp(self.text.lines.as_bytes()) && output.parser.reads_json() && !source.is_single {
            if let Some(records) = otlp::records(&self.text.lines, self.text.runtime_time().unwrap_or(output.now)) {
                output.parser.counts.lossy += u64::from(self.text.is_lossy);
                return records.into_iter().for_each(|record| self.pass_one(Some(record), source, output));
            }
            output.parser.more.invalid_otlp += 1;
        }
        self.pass_one(None, source, output);
    }

    /// Passes on its message, or one `record` of those in it, unless that is to be skipped.
    #[inline]
    fn pass_one(&self, record: Option<Record>, source: &Source, output: &mut Output<'_>) {
        let Output { parser, previous, now, each } = output;
        let skipped = previous.skipped.filter(|skip| self.first_end <= skip.until).map(|skip| (skip, parser.tally()));
        let parsed = match record {
            Some(record) => parser.adopt(record, &self.text, source, *now),
            None => parser.parse(&self.text, source, previous, *now),
        };
        let Some((skip, before)) = skipped else { return each(parsed) };
        match parsed {
            Parsed::Text(record) | Parsed::Json(record, _) if record.timestamp < skip.before => parser.reset_to(before),
            Parsed::Statistic(_) if *now < skip.before => parser.reset_to(before),
            parsed => each(parsed),
        }
    }
}

/// The bytes of a part of a line, from [`Line::text`] and [`Line::invalid`].
fn bytes_of(text: &str, invalid: Option<Vec<u8>>) -> Vec<u8> {
    invalid.filter(|bytes| !bytes.is_empty()).unwrap_or_else(|| text.into())
}
