//! Parses a line without reading the lines before it, if the result cannot depend on them. A search uses this to skip
//! the lines that do not match.
//!
//! A *lone* line is an object of JSON, or a request in an access log. Among other lone lines, each is one message. That
//! message may still depend on earlier lines:
//!
//! ```text
//! {"time":"2025-03-04T05:06:07Z","level":"warn","msg":"slow"}    the same message in any file
//! {"time":"2025-03-04T05:06:07Z","sev":"warn","msg":"slow"}      the plan decides whether `sev` is the level
//! {"level":"warn","msg":"slow"}                                  inherits its time
//! ```
use super::columns::{self, Column};
use super::head::is_usual_request;
use super::plan::{Choice, Plan};
use super::time::Order;
use super::{Parsed, Parser, Previous, Source, Text, container, severity};
use crate::framing::is_otlp;
use crate::record::{ESCAPE, Record};
use regex::Regex;
use std::sync::LazyLock;

/// Finds the keys whose payload is assembled from other parts of the line: Serilog's templates, and journald's arrays
/// of bytes.
static COMPOSING_KEYS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"@mt|MessageTemplate|MESSAGE"\s*:\s*\["#).expect("a constant pattern is valid"));

/// Whether the line is an object of JSON that no container's runtime has wrapped.
#[inline]
pub(super) fn is_object(line: &str) -> bool {
    line.starts_with("{\"") && line.ends_with('}') && !line.starts_with(container::DOCKER_START)
}

/// Whether the line is a JSON object other than an OTLP batch, or a request in an access log.
#[inline]
pub(crate) fn is_lone(line: &str) -> bool {
    (is_object(line) && !is_otlp(line.as_bytes())) || is_usual_request(line)
}

/// Whether the payload of any of these lone lines may differ from the text in the line, because of an escape, a colour
/// code or a template. If not, a line that lacks a searched text cannot match.
pub(crate) fn may_change_text(lines: &str) -> bool {
    let has_either = |one: u8, other: u8| memchr::memchr2(one, other, lines.as_bytes()).is_some();
    has_either(b'\\', ESCAPE) || (has_either(b'{', b'}') && COMPOSING_KEYS.is_match(lines))
}

/// The error for a lone line whose message depends on earlier lines.
#[derive(Debug)]
pub(crate) struct Dependent;

/// Parses the lone lines of one file. Each line is parsed in two extreme contexts; if both give the same message, so
/// would the real context.
pub(crate) struct LoneParser {
    parser: Parser,
    /// The context without any earlier line, and the context after lines that change as much as possible.
    extremes: [(Source, Previous); 2],
}

impl LoneParser {
    pub(crate) fn new(parser: Parser, source: &Source) -> LoneParser {
        let with_plan = |plan: Plan| Source { plan, calendar: None, ..source.clone() };
        let order = Some(Choice { value: Order::Month, is_guess: false });
        let eager = Plan { has_inner_lines: true, order, ..Plan::default() };
        // After a line with a late time, a time in the hour that repeats when clocks are set back is read as the later
        // of its two meanings.
        let late = Previous { timestamp: Some(i64::MAX), ..Previous::default() };
        LoneParser { parser, extremes: [(with_plan(Plan::default()), Previous::default()), (with_plan(eager), late)] }
    }

    /// The line's message, or `None` for a counter or timer. `now` is the time of reading.
    pub(crate) fn parse(&mut self, line: &str, now: i64) -> Result<Option<Record>, Dependent> {
        let text = Text::new(line.to_owned());
        let [first, second] = &self.extremes;
        let record = self.parser.parse_lone(&text, first, now)?;
        if record == self.parser.parse_lone(&text, second, now)? { Ok(record) } else { Err(Dependent) }
    }
}

impl Parser {
    /// Parses a line in the context `before`. Fails unless the line states its time fully, and leaves no doubt about
    /// its level.
    fn parse_lone(&mut self, text: &Text, before: &(Source, Previous), now: i64) -> Result<Option<Record>, Dependent> {
        let (ref source, mut previous) = *before;
        let record = match self.parse(text, source, &mut previous, now, None).map_err(|_| Dependent)? {
            Parsed::Text(record) | Parsed::Json(record, _) => record.clone(),
            Parsed::Statistic(_) => return Ok(None),
        };
        let has_time = self.seen.last_time.is_some_and(|time| time.unordered.is_none());
        let is_independent = match self.format_name {
            "Metlog JSON" => true,
            "combined" => has_time,
            "json" => has_time && !self.may_get_another_level(previous.severity.is_some()),
            _ => false,
        };
        if is_independent { Ok(Some(record)) } else { Err(Dependent) }
    }

    /// Whether a plan's keys or scale could change the level of the structured line that was just read.
    fn may_get_another_level(&self, has_level: bool) -> bool {
        let fields = &self.record.fields;
        let is_for_level = |key: &str| matches!(columns::column_of(key, fields), Some((Column::Severity, _)));
        let may_be_level = |(key, value): (&str, &str)| {
            (!has_level && severity::from_word(value.trim()).is_some())
                || (value.trim_ascii().parse::<i32>().is_ok() && is_for_level(key))
        };
        self.number.is_some_and(|number| number.scale_is_undecided) || fields.iter().any(may_be_level)
    }
}
