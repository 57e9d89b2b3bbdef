//! Applies the rules for series to statsd lines. A line that they leave alone is copied. In any other, each value that
//! remains is written as a new line, in the dialect of the original.
use super::redact::{SentValue, keys_for_name, put_line};
use super::series::is_plain;
use super::{Annotation, Lines, Reason, Sample, canonical, parse};
use crate::series::{Edited, Editor, Fate, Origin};
use metlog_model::sent::TimerTypes;
use metlog_model::window::MetricKind;
use metlog_wire::short::utf8;

impl Editor<'_> {
    /// Judges a value whose name and tags are in statsd's syntax. The decoder refuses it later if they are invalid.
    pub(crate) fn judge_value(self, name: &[u8], kind: MetricKind, tags: &[u8]) -> Fate {
        canonical(name, tags).map_or(Fate::Keep, |(name, tags)| self.judge(&name, Origin::Values(kind), &tags))
    }
}

/// Edits a datagram. `None` if it stays as it is.
pub(crate) fn edit_series(datagram: &[u8], editor: Editor<'_>) -> Option<Edited> {
    let mut writer = LineWriter { editor, edited: Edited::default(), lines: Vec::new() };
    // The offset up to which the datagram has been copied or replaced.
    let mut handled = 0;
    let mut end = 0;
    for line in datagram.split_inclusive(|byte| *byte == b'\n') {
        let start = end;
        end += line.len();

        let mut check = LineCheck { editor, is_changed: false };
        parse(line, &mut check);
        if check.is_changed {
            writer.lines.extend_from_slice(&datagram[handled..start]);
            parse(line, &mut writer);
            handled = end;
        }
    }
    if handled == 0 {
        return None;
    }

    let LineWriter { edited, mut lines, .. } = writer;
    lines.extend_from_slice(&datagram[handled..]);
    // Blank lines alone would be refused as an empty datagram.
    if lines.iter().all(|byte| matches!(byte, b'\n' | b'\r' | 0)) {
        lines.clear();
    }
    Some(edited.leaving(lines))
}

/// Receives the parts of one line, and notes whether the rules change any.
struct LineCheck<'e> {
    editor: Editor<'e>,
    is_changed: bool,
}

impl Lines for LineCheck<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        let is_spared =
            is_plain(sample.name) && utf8(sample.name).is_ok_and(|name| !self.editor.rules.may_select(name));
        if !self.is_changed && !is_spared {
            self.is_changed = self.editor.judge_value(sample.name, sample.kind, sample.tags) != Fate::Keep;
        }
    }

    fn message(&mut self, _: &Annotation<'_>) {}

    fn bad(&mut self, _: &[u8], _: Reason) {}
}

/// Receives the values of the lines that change, and writes those that remain.
struct LineWriter<'e> {
    editor: Editor<'e>,
    edited: Edited,
    lines: Vec<u8>,
}

impl LineWriter<'_> {
    fn write(&mut self, value: SentValue<'_>) {
        let (sample, ..) = value;
        let (name, mut tags) = match canonical(sample.name, sample.tags) {
            Ok(series) => series,
            Err(reason) => return self.bad(sample.name, reason),
        };

        match self.editor.judge(&name, Origin::Values(sample.kind), &tags) {
            Fate::Keep => (),
            Fate::Drop(rule) => return self.edited.count_dropped(rule, 1),
            Fate::Remove(keys) => tags.retain(|(key, _)| !keys.contains(key)),
        }
        let keys_in_name = keys_for_name(&tags);
        put_line(name, tags.into_iter(), &keys_in_name, value, &mut self.lines);
    }
}

impl Lines for LineWriter<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        self.write((sample, TimerTypes::UNKNOWN, None));
    }

    fn typed_sample(&mut self, sample: Sample<'_>, types: TimerTypes) {
        self.write((sample, types, None));
    }

    fn sample_at(&mut self, sample: Sample<'_>, timestamp: i64) {
        self.write((sample, TimerTypes::UNKNOWN, Some(timestamp)));
    }

    /// A line with a value has no event.
    fn message(&mut self, _: &Annotation<'_>) {}

    fn bad(&mut self, _: &[u8], reason: Reason) {
        self.edited.rest.rejected.push((reason.reason(), 1));
    }
}
