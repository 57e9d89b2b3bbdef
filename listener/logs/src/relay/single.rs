//! Parses one line in isolation, as if it were the whole content of an unnamed file.
use crate::parse::{Joiner, Keys, Multiline, Options, Parsed, Parser, Previous, Settled, without_colours};
use crate::record::Record;
use std::path::Path;

/// Facts about the line that was parsed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    /// Whether the line is Metlog JSON, including counters and timers.
    pub is_metlog: bool,
    /// Whether the line is a counter or timer. If so, the record's payload is the line, and its other parts are unused.
    pub is_statistic: bool,
    /// Whether the severity came from the line, and is not just the default.
    pub has_severity: bool,
    /// Whether the payload is the whole line.
    pub is_whole: bool,
    /// Whether the line's time has no zone.
    pub is_local: bool,
}

/// A parser and a joiner that keep no state between lines.
#[derive(Debug)]
pub(super) struct Single {
    parser: Parser,
    joiner: Joiner<()>,
}

impl Single {
    pub(super) fn new(options: Options, keys: Keys) -> Single {
        let mut parser = Parser::new(Options { multiline: Some(Multiline::Off), ..options });
        let mut joiner = Joiner::new(Path::new(""));
        joiner.source.is_single = true;
        parser.set_keys(keys);
        Single { parser, joiner }
    }

    /// Replaces `record` with the line's message. `now` is used if the line has no time. `is_dated` says that `now` is
    /// the shipper's timestamp, and not the time of receipt.
    pub(super) fn read(&mut self, text: &str, now: i64, is_dated: bool, record: &mut Record) -> Read {
        self.parser.is_dated = is_dated;
        let mut previous = Previous::default();
        let mut statistic = None;
        let metlog_before = self.parser.counts.json;
        let mut each = |parsed: Parsed<'_>| {
            if let Parsed::Statistic(text) = parsed {
                statistic = Some(text.to_owned());
            }
        };
        let mut output = self.parser.output(&mut previous, now, &mut each);
        // Any end offset above 0 will do: the joiner only checks that the line has not been passed on before.
        self.joiner.push_str(text, (), 1, &mut output);
        self.joiner.flush(Settled::ALL, &mut output);
        std::mem::swap(&mut self.parser.record, record);
        let is_metlog = self.parser.counts.json > metlog_before;
        let is_statistic = statistic.is_some();
        if let Some(payload) = statistic {
            *record = Record { payload, timestamp: now, ..Record::default() };
        }
        let is_whole = !is_metlog && record.payload == without_colours(text);
        let has_severity = is_metlog || previous.severity.is_some();
        let is_local = !is_metlog && self.parser.is_local;
        Read { is_metlog, is_statistic, has_severity, is_whole, is_local }
    }
}
