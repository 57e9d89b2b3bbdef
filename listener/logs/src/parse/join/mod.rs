//! Joins the lines of one file into records: the parts of a container's long line, and a message with its stack trace.
//!
//! ```text
//! 05:06:07 ERROR payment failed     held back, because more lines may follow
//!     at shop.Cart.pay(Cart.java)   joined to the held record
//! 05:06:08 INFO retrying            completes the record, which is passed on; this line is held in turn
//! ```
//!
//! Held lines are never persisted. After a restart, a reader resumes at the first line that was held. A container's
//! stdout and stderr are joined separately, so some later lines may already have been passed on; [`Previous`] records
//! which.
//!
//! A *record* is the lines of one message, and its [`Trace`] says which part of a stack trace those lines have reached.
//! An [`Envelope`] is what a container runtime adds to a line: a time, the stream, and whether the line is *partial*.
//! An [`Opening`] is a line with its [`Head`]. A request is a line of an access log. To *pass on* a record is to parse
//! it, and to give the message to the [`Output`].
mod pass;
mod tables;

use super::compose::{self, Evidence, Prefix};
use super::container::{self, Envelope};
use super::head::{Head, Outline, Shown, is_usual_request, may_have_blank_time};
use super::options::{Format, Multiline};
use super::trace::{self, Guess, Opening, Trace};
use super::{Output, Parser, Previous, Source, Text, lone, table};
use crate::lines::{Encoding, LINE_BYTES_MAX, Line};
use std::path::Path;

/// A channel's held lines are passed on once the other channel has produced this many bytes. This bounds how much is
/// read again after a restart.
const OVERTAKEN_BYTES_MAX: usize = 2 * LINE_BYTES_MAX;

/// The file offsets up to which the joiner stops waiting for more lines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settled {
    /// A record that ends at or before this offset is complete.
    pub records: u64,
    /// A partial line that ends at or before this offset is complete.
    pub partials: u64,
}

impl Settled {
    /// Settles everything, for when no more lines will follow.
    pub(crate) const ALL: Settled = Settled { records: u64::MAX, partials: u64::MAX };
}

/// Joins lines. `P` is the position of a line in its file.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Joiner<P> {
    pub source: Source,
    /// The channels of stdout and of stderr.
    channels: [Channel<P>; 2],
    /// The first lines of the file, held while they could still be titles above a table's header.
    titles: Vec<Held<P>>,
}

/// The held lines of a container's stdout or stderr. Other files use only the first channel.
#[derive(Debug, Clone, PartialEq)]
struct Channel<P> {
    /// A record that more lines may belong to.
    record: Option<(Held<P>, Trace)>,
    /// The parts of an unfinished line. They are kept as bytes, because a runtime may split a character.
    partial: Option<(Held<P>, Vec<u8>)>,
    /// How many bytes the other channel has produced since this channel's last line, while this channel holds lines.
    overtaken: usize,
}

/// One or more lines that have been read but not yet passed on.
#[derive(Debug, Clone, PartialEq)]
struct Held<P> {
    text: Text,
    /// The position before the first line.
    start: P,
    /// The offsets at which the first line and the last line end.
    first_end: u64,
    end: u64,
    /// Where a traceback follows a message below warning level. If the traceback turns out to be from an uncaught
    /// exception, the text is split there.
    traceback: Option<Box<Cut>>,
    /// The starts of lines that become separate messages unless stack frames follow them.
    doubtful: Vec<Cut>,
}

/// A point at which held text may be split: the offset of a line break, and the envelope of the line after it.
type Cut = (usize, Option<Envelope>);

impl<P: Copy> Joiner<P> {
    /// Creates a joiner for the log at `path`.
    pub(crate) fn new(path: &Path) -> Joiner<P> {
        Joiner::from_source(Source::new(path))
    }

    pub(super) fn from_source(source: Source) -> Joiner<P> {
        Joiner { source, channels: [Channel::EMPTY; 2], titles: Vec::new() }
    }

    /// Makes each message carry this path.
    pub(crate) fn add_path(&mut self, path: &Path) {
        self.source.path = Some(path.to_string_lossy().into_owned());
    }

    /// The position before the first held line, or `None` if no line is held.
    pub(crate) fn held_from(&self) -> Option<P> {
        self.first_held().map(|held| held.start)
    }

    /// The offset at which the first held line ends.
    pub(super) fn first_held_end(&self) -> Option<u64> {
        self.first_held().map(|held| held.first_end)
    }

    fn first_held(&self) -> Option<&Held<P>> {
        let mut first = self.titles.first();
        for Channel { record, partial, .. } in &self.channels {
            // A channel's record comes before its partial line.
            let held = record.as_ref().map(|(held, _)| held).or(partial.as_ref().map(|(held, _)| held));
            if held.is_some_and(|held| first.is_none_or(|first| held.first_end < first.first_end)) {
                first = held;
            }
        }
        first
    }

    /// Forgets the held lines, so that they can be pushed again.
    pub(super) fn drop_held(&mut self) {
        self.channels = [Channel::EMPTY; 2];
        self.titles.clear();
    }

    /// Takes a complete line of valid UTF-8, copies it into a reused buffer, and passes on the records it completes.
    pub(crate) fn push_str(&mut self, line: &str, start: P, end: u64, output: &mut Output<'_>) {
        let mut text = output.spare();
        text.push_str(line);
        // The largest files are JSON and access logs, whose lines need none of the decisions in `push`.
        if self.is_in_plain_log(output.parser, output.previous) && end > output.previous.passed[0] {
            let channel = &mut self.channels[0];
            if lone::is_object(line) && channel.record.is_none() {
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

    /// Whether each [`lone`] line (a JSON object or a request) from here on would be a message of its own.
    pub(crate) fn takes_lone_lines(&self, parser: &Parser, previous: &Previous) -> bool {
        let is_request = |lines: &str| is_usual_request(lines) && !lines.contains('\n');
        self.is_in_plain_log(parser, previous)
            && parser.pattern.is_none()
            && self.channels[0].record.as_ref().is_none_or(|(held, _)| is_request(&held.text.lines))
    }

    /// Whether earlier lines have shown that the file is neither a table nor a container's log. `tests/joiner.rs`
    /// checks that these conditions cover all that [`Joiner::push`] decides.
    #[inline]
    fn is_in_plain_log(&self, parser: &Parser, previous: &Previous) -> bool {
        let [first, second] = &self.channels;
        matches!(parser.format, Format::Auto | Format::Json | Format::Combined)
            && matches!(parser.multiline, Multiline::Auto)
            && previous.dated.is_some()
            && !previous.has_prefixes
            && self.source.table.is_none()
            && self.titles.is_empty()
            && first.partial.is_none()
            && second.partial.is_none()
            && second.record.is_none()
            && first.overtaken + second.overtaken == 0
    }

    /// Takes the line from `start` to `end`, and passes on the records that it completes.
    pub(crate) fn push(&mut self, mut line: Line, start: P, end: u64, output: &mut Output<'_>) {
        let parser = &mut *output.parser;
        let envelope = container::unwrap(&mut line, parser.format, &mut parser.scratch, &mut parser.record.fields);
        // `at` is the line's channel. After a restart, the lines up to the offset `passed` have been passed on already.
        let (at, is_partial) = envelope.as_ref().map_or((0, false), |envelope| (envelope.stream, envelope.is_partial));
        if end <= output.previous.passed[at] {
            return;
        }
        // Only a *bare* line can have Compose's prefix or be a table's row. A shipper's single line is never bare.
        let is_bare = envelope.is_none() && !self.source.is_single && output.parser.reads_tables();
        // A user's pattern is written for the line as it is in the file, so the prefix stays.
        let may_have_prefix = is_bare && output.parser.pattern.is_none();
        let prefix = if may_have_prefix { self.strip_prefix(&mut line.text, output) } else { None };
        let is_tabular = is_bare && !output.previous.has_prefixes;
        if !is_tabular {
            self.release_titles(output);
        }

        // The other channel must not hold its lines for ever while only this channel is written to.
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
        let text = Text { envelope, prefix, is_truncated, is_lossy: invalid.is_some(), ..Text::new(text) };
        let held = Held::new(text, start, end);
        channel.overtaken = 0;
        if !is_partial && channel.partial.is_none() {
            return if is_tabular { self.push_tabular(held, output) } else { channel.push(held, &self.source, output) };
        }

        // The line is one part of a longer line. The latest part decides how soon the next must follow (`gap_max`).
        let part = bytes_of(&held.text.lines, invalid);
        let gap_max = held.text.envelope.as_ref().and_then(|envelope| envelope.gap_max);
        let (first, _) = channel.partial.get_or_insert((held, Vec::new()));
        first.end = end;
        if let Some(envelope) = &mut first.text.envelope {
            envelope.gap_max = gap_max;
        }
        channel.extend_partial(&part, is_truncated);
        if !is_partial {
            channel.end_partial(&self.source, output);
        }
    }

    /// Removes the prefix of `docker compose logs`, unless earlier lines have shown that the file is another kind of
    /// log.
    fn strip_prefix(&self, line: &mut String, output: &mut Output<'_>) -> Option<Prefix> {
        let previous = &mut *output.previous;
        let held = self.channels[0].record.as_ref();
        let is_dated = previous.dated.is_some() || held.is_some_and(|(held, _)| held.text.head.is_some());
        let is_table = || self.source.table.is_some() || table::has_table_extension(&self.source.name);
        let evidence = match held {
            _ if previous.has_prefixes => Evidence::Shown,
            _ if is_dated || is_table() => return None,
            None if previous.is_at_start() => Evidence::Likely,
            Some((held, _)) if compose::are_aligned(held.text.first_line(), line) => Evidence::Likely,
            _ => Evidence::None,
        };
        previous.has_prefixes |= compose::is_announcement(line);
        // `evidence` says how strongly the earlier lines suggest a prefix such as `web-1  | `.
        let prefix = Prefix::strip(line, evidence)?;
        previous.has_prefixes = true;
        Some(prefix)
    }

    /// The start positions of all held lines, any of which [`Joiner::held_from`] may later return.
    pub(crate) fn starts_mut(&mut self) -> impl Iterator<Item = &mut P> {
        let in_channels = self.channels.iter_mut().flat_map(|Channel { record, partial, .. }| {
            record.iter_mut().map(|(held, _)| held).chain(partial.iter_mut().map(|(held, _)| held))
        });
        in_channels.chain(&mut self.titles).map(|held| &mut held.start)
    }

    /// The channels whose last line is partial.
    pub(crate) fn unfinished(&self) -> Vec<usize> {
        (0..self.channels.len()).filter(|at| self.channels[*at].partial.is_some()).collect()
    }

    /// Completes the partial line of channel `at` from the file that follows a rotation, and passes the line on. `next`
    /// yields that file's lines with their end offsets.
    ///
    /// Returns the offset at which the line's last part ends in the next file. Returns `None` if the next file does not
    /// continue the line, or if the last part is not there yet; in the second case nothing is changed.
    pub(crate) fn finish(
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

    /// Passes on the held lines that end within the `settled` offsets.
    pub(crate) fn flush(&mut self, settled: Settled, output: &mut Output<'_>) {
        if self.titles.last().is_some_and(|line| line.end <= settled.records) {
            self.release_titles(output);
        }
        // Flush the channel with the older record first. A channel without a record counts as the older one.
        let first_end = |at: usize| self.channels[at].record.as_ref().map(|(held, _)| held.first_end);
        let order = if first_end(1) < first_end(0) { [1, 0] } else { [0, 1] };
        for at in order {
            self.channels[at].flush(settled, &self.source, output);
        }
    }
}

impl<P> Channel<P> {
    const EMPTY: Channel<P> = Channel { record: None, partial: None, overtaken: 0 };

    /// Appends a complete line to the held record, or else passes that record on and starts the next.
    fn push(&mut self, mut line: Held<P>, source: &Source, output: &mut Output<'_>) {
        let text = line.text.lines.as_str();
        let parser = &*output.parser;
        let is_auto = matches!(parser.multiline, Multiline::Auto);
        // An access log's line has no layout, and neither continues a message nor begins a stack trace.
        if is_auto && is_usual_request(text) {
            self.pass_record(source, output);
            self.record = Some((line, Trace::default()));
            return;
        }
        if parser.format != Format::Lines || is_auto {
            line.text.head = Head::with_places(text, &parser.times, &source.plan.places);
        }
        let has_time = line.text.head.is_some_and(|head| head.has_time());
        if is_auto
            && !has_time
            && may_have_blank_time(text)
            && let Some(outline) = self.outline(output.previous)
            && let Some(head) = outline.head_of(text)
        {
            line.text.head = Some(head);
            output.previous.outline = Some(outline);
        }

        let opening = Opening { line: text, head: line.text.head.as_ref() };
        let guess = allowed_guess(&line.text, source, parser, output.previous);
        if let Some((held, trace)) = &mut self.record
            && held.text.container(source) == line.text.container(source)
            && let Some(next) = held.state_after(*trace, opening, &parser.multiline, guess)
        {
            if held.text.lines.len() + text.len() >= LINE_BYTES_MAX {
                self.pass_record(source, output);
                output.parser.more.overflows += 1;
                self.record = Some((line, next));
                return;
            }
            held.append(&line, next, is_auto);
            *trace = next;
            return output.parser.reuse(line.text.lines);
        }

        // Blank lines after JSON are dropped like those after any other message.
        if is_auto && parser.format != Format::Lines && text.trim_ascii().is_empty() {
            return output.parser.reuse(line.text.lines);
        }
        let trace = first_trace(opening, parser);
        self.pass_record(source, output);
        if has_time {
            output.previous.outline = None;
        }
        match trace {
            Some(trace) => self.record = Some((line, trace)),
            None => line.finish(source, output),
        }
    }

    /// The outline of the last message with a time: the held record, or else an earlier one.
    fn outline(&self, previous: &Previous) -> Option<Outline> {
        match self.record.as_ref().map(|(held, _)| held.opening()) {
            Some(Opening { line, head: Some(head) }) if head.has_time() => Outline::from_head(head, line),
            _ => previous.outline,
        }
    }

    /// Whether `next` can follow the held partial line as its next part. Also true if no partial line is held.
    fn takes_part(&self, next: &Envelope) -> bool {
        let first = self.partial.as_ref().and_then(|(held, _)| held.text.envelope.as_ref());
        first.is_none_or(|first| first.goes_on_in(next))
    }

    /// Appends a part to the held partial line, up to the length limit.
    fn extend_partial(&mut self, part: &[u8], is_truncated: bool) {
        let Some((first, bytes)) = &mut self.partial else { return };
        bytes.extend_from_slice(part);
        first.text.is_truncated |= is_truncated || bytes.len() > LINE_BYTES_MAX;
        bytes.truncate(LINE_BYTES_MAX);
    }

    /// Decodes the held partial line, and pushes it as a complete line.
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
            // A line that is appended later may leave its time blank.
            if !source.is_single {
                output.previous.outline = self.outline(output.previous);
            }
            self.pass_record(source, output);
        }
    }

    /// Passes on the held record, split into several messages at an uncaught traceback or at its doubtful lines.
    fn pass_record(&mut self, source: &Source, output: &mut Output<'_>) {
        let Some((held, _)) = &mut self.record else { return };
        let doubtful = std::mem::take(&mut held.doubtful);
        let cuts = match held.traceback.take() {
            Some(cut) if trace::is_uncaught(&held.text.lines[cut.0..]) => vec![*cut],
            _ => doubtful,
        };
        let mut removed_bytes = 0;
        for (at, envelope) in cuts {
            // Offsets refer to the text before any cut. The line break at a cut belongs to neither message.
            let lines = held.text.lines.split_off(at - removed_bytes)[1..].to_owned();
            let guessed_from = held.text.guessed_from.and_then(|from| from.checked_sub(at - removed_bytes + 1));
            removed_bytes = at + 1;
            held.trim_blank_lines();
            held.pass(source, output);
            let prefix = held.text.prefix.take();
            held.text = Text { envelope, prefix, guessed_from, ..Text::new(lines) };
        }
        held.trim_blank_lines();
        held.pass(source, output);
        output.parser.reuse(std::mem::take(&mut held.text.lines));
        self.record = None;
    }
}

impl<P> Held<P> {
    #[inline(always)]
    fn new(text: Text, start: P, end: u64) -> Held<P> {
        Held { text, start, first_end: end, end, traceback: None, doubtful: Vec::new() }
    }

    /// Joins the next `line`, after which the record has the state `trace`. With `finds_cuts`, also notes whether the
    /// record may later have to be split before this line.
    #[inline]
    fn append(&mut self, line: &Held<P>, trace: Trace, finds_cuts: bool) {
        let text = line.text.lines.as_str();
        let end = self.text.lines.len();
        if finds_cuts && trace::starts_traceback(text) && self.opening().is_harmless() {
            self.traceback.get_or_insert_with(|| Box::new((end, line.text.envelope.clone())));
        }
        if !trace.awaits_frames() {
            self.doubtful.clear();
        } else if finds_cuts && text.starts_with(char::is_alphanumeric) {
            self.doubtful.push((end, line.text.envelope.clone()));
        }
        if trace.is_in_doubt() {
            self.text.guessed_from.get_or_insert(end);
        }
        self.text.lines.extend(["\n", text]);
        self.text.is_lossy |= line.text.is_lossy;
        self.end = line.end;
    }

    /// The state of this record once the `next` line is joined to it, or `None` if that line starts a new record.
    #[inline]
    fn state_after(&self, trace: Trace, next: Opening<'_>, multiline: &Multiline, guess: Guess) -> Option<Trace> {
        match multiline {
            Multiline::Start(pattern) if pattern.is_match(next.line) => None,
            Multiline::Start(_) => Some(trace),
            _ => trace.after(self.opening(), next, guess),
        }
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

    /// Passes the lines on, and keeps their buffer for reuse.
    #[inline(always)]
    fn finish(self, source: &Source, output: &mut Output<'_>) {
        self.pass(source, output);
        output.parser.reuse(self.text.lines);
    }
}

/// The state of a record that begins with this line. `None` if nothing can continue the line, which is then passed on
/// at once.
#[inline]
fn first_trace(first: Opening<'_>, parser: &Parser) -> Option<Trace> {
    let is_json = first.line.starts_with('{') && first.line.ends_with('}') && parser.format != Format::Lines;
    match parser.multiline {
        Multiline::Off => None,
        Multiline::Auto if first.line.is_empty() || is_json => None,
        _ => Some(Trace::after_first(first)),
    }
}

/// Which messages this `line` may continue on a *guess*: when nothing but its lack of a head suggests that it does.
#[inline]
fn allowed_guess(line: &Text, source: &Source, parser: &Parser, previous: &Previous) -> Guess {
    match parser.format {
        _ if parser.pattern.is_some() => Guess::Never,
        // A container's output mixes all that its programs print.
        _ if line.envelope.is_some() || line.prefix.is_some() => Guess::Cautiously,
        Format::Auto if previous.shown == Shown::Nothing && source.plan.places.times.is_empty() => Guess::Cautiously,
        Format::Auto => Guess::Always,
        _ => Guess::Never,
    }
}

/// The original bytes of a part of a line, given its [`Line::text`] and [`Line::invalid`].
fn bytes_of(text: &str, invalid: Option<Vec<u8>>) -> Vec<u8> {
    invalid.filter(|bytes| !bytes.is_empty()).unwrap_or_else(|| text.into())
}
