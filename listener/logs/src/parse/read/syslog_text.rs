//! Reads the text of a syslog message, which gives the same severity and fields in a daemon's file, from a socket and
//! in journald:
//!
//! ```text
//! <14>1 2025-03-04T05:06:07Z web1 shop 7 - - {"level":"error","msg":"refused","user":"ann"}
//!                                            ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^ an error, with `user`
//! ```
use super::inner::Outer;
use crate::parse::access::patterns;
use crate::parse::head::Shown;
use crate::parse::{Context, Options, Parser, Plan, Stated, severity, short, split_first, syslog};
use crate::record::Record;
use arrow::array::timezone::Tz;
use metlog_formats::syslog::{Time, parse, text_of};
use metlog_model::wire::Severity;

impl Parser {
    /// Adds the fields of the text in the record's payload. Returns the text's time, if `outer` needs one, and the
    /// message's severity. `priority` is the severity in the header.
    pub(super) fn read_syslog_text(&mut self, priority: Option<u8>, outer: Outer, context: Context<'_>) -> Stated {
        let Record { payload, fields, .. } = &mut self.record;
        // HAProxy usually logs through syslog. In RFC 5424, rsyslog leaves a space before the text.
        patterns::read(split_first(payload).0.trim_ascii_start(), &mut self.groups, fields);
        let (time, level) = self.unpack(outer, context);
        let chosen_priority = priority.filter(|priority| !severity::is_default_priority(*priority));
        (time, chosen_priority.or(level).or(priority))
    }
}

/// Parses syslog messages that arrive one by one. Their text stays whole as the payload.
#[derive(Debug)]
pub struct SyslogParser {
    parser: Parser,
    /// Such messages have no plan, so this one stays empty.
    plan: Plan,
    zone: Option<Tz>,
}

impl SyslogParser {
    /// `zone` is that of the times in headers which name none.
    pub fn new(zone: &str) -> SyslogParser {
        let mut parser = Parser::new(Options::default());
        parser.record.r#type = "syslog".to_owned();
        parser.record.env_version = Some("syslog".to_owned());
        SyslogParser { parser, plan: Plan::default(), zone: zone.parse().ok() }
    }

    /// Parses a socket's message, and says whether it has a time. A message without a host gets `sender`, and one
    /// without a time gets `now`. Returns `None` if the message is empty.
    pub fn parse(&mut self, message: &[u8], sender: &str, now: i64) -> Option<(&Record, bool)> {
        let text = text_of(message);
        if text.is_empty() {
            return None;
        }
        let line = parse(&text);
        let resolve = |time: Time| time.utc().or_else(|| time.resolve(self.zone.as_ref()?, now));
        let record = &mut self.parser.record;
        record.timestamp = line.time.and_then(resolve).unwrap_or(now);
        record.logger.clear();
        record.fields.clear();
        let priority = syslog::fill(&line, record);
        let hostname = if line.hostname.is_empty() { sender } else { line.hostname };
        short(hostname).clone_into(record.hostname.get_or_insert_default());
        self.read_text(priority);
        Some((&self.parser.record, line.time.is_some()))
    }

    /// Adds the severity and the fields of the text to a record that has its priority, such as an entry of journald.
    pub(crate) fn complete(&mut self, record: &mut Record) {
        std::mem::swap(&mut self.parser.record, record);
        let priority = self.parser.record.severity;
        self.read_text(Some(priority));
        std::mem::swap(&mut self.parser.record, record);
    }

    fn read_text(&mut self, priority: Option<u8>) {
        let context = Context {
            now: self.parser.record.timestamp,
            before: None,
            is_in_container: false,
            is_dated: true,
            shown: Shown::Syslog,
            has_layout: false,
            takes_logger: false,
            plan: &self.plan,
        };
        let (_, severity) = self.parser.read_syslog_text(priority, Outer::Whole, context);
        let record = &mut self.parser.record;
        record.severity = severity.unwrap_or(Severity::default().number());
        record.fields.remove_colours();
    }
}
