//! Reads messages from a query result, and renders their columns.
use super::in_text;
use super::prefix::without_prefix;
use crate::cell::{Cell, or_dash};
use crate::part::search::reach;
use crate::query::ViewError;
use crate::text::{block, cell, has_lines, headline, key_lines, line_break, visible, visible_plain, without_colours};
use arrow::array::{AsArray, RecordBatch};
use maud::{Html, html};
use metlog_engine::trace::SpanId;
use metlog_model::wire::Severity;
use metlog_read::filter::Filter;
use metlog_read::{exception, pattern, service};
use metlog_reports::chart::Field;
pub(crate) use metlog_reports::exceptions::TRACE_KEYS;
use metlog_reports::telling;
use sha2::{Digest, Sha256};

/// Queries for lists of messages cut each payload, and each value of a field, to this many characters.
pub(crate) const LISTED_CHARACTERS_MAX: usize = 65_536;

/// The number of hex digits in a message's ID.
const ID_DIGITS: usize = 16;
/// The number of characters that are shown before a match that lies far into a long payload.
const AROUND_CHARACTERS: usize = 80;
/// The most characters that a list shows of one line of a payload.
const PAYLOAD_CHARACTERS_MAX: usize = 240;

/// The most tokens or fields that a list shows of one message.
const ITEMS_MAX: usize = 50;

/// The fields in which loggers put the ID of the current span.
pub(crate) const SPAN_KEYS: [&str; 5] = ["span_id", "spanId", "spanid", "span.id", "otel.span_id"];

/// The field for an exception's type in three conventions: OpenTelemetry, pino (a logger for Node.js), and the Elastic
/// Common Schema.
const EXCEPTION_TYPES: [&str; 3] = ["exception.type", "err.type", "error.type"];
/// The field for an exception's message in the same three conventions.
const EXCEPTION_MESSAGES: [&str; 3] = ["exception.message", "err.message", "error.message"];

/// One row of the table `messages`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Message {
    pub(crate) timestamp: i64,
    /// The scalar columns, by name.
    pub(crate) columns: Vec<(&'static str, Cell)>,
    pub(crate) tokens: Vec<String>,
    pub(crate) fields: Vec<(String, String)>,
}

/// The scalar columns, except the time.
const PLAIN: [&str; 8] = ["type", "logger", "severity", "hostname", "pid", "payload", "received_at", "env_version"];

/// Reads all rows of a result as messages.
pub(crate) fn from_rows(batches: &[RecordBatch]) -> Result<Vec<Message>, ViewError> {
    let each = batches.iter().flat_map(|batch| (0..batch.num_rows()).map(move |row| read(batch, row)));
    each.collect::<Option<_>>().ok_or_else(|| ViewError::new("the result does not have the columns of `messages`"))
}

fn read(batch: &RecordBatch, row: usize) -> Option<Message> {
    let column = |name| batch.column_by_name(name).map(|column| Cell::of(column, row));
    let tokens = batch.column_by_name("tokens")?.as_list_opt::<i32>()?.value(row);
    let fields = batch.column_by_name("fields")?.as_map_opt()?.value(row);
    let keys = fields.column(0).as_string_opt::<i32>()?;
    let values = fields.column(1).as_string_opt::<i32>()?;
    let text = |value: Option<&str>| value.unwrap_or_default().to_owned();
    Some(Message {
        timestamp: column("timestamp")?.time()?,
        columns: PLAIN.into_iter().filter_map(|name| Some((name, column(name)?))).collect(),
        tokens: tokens.as_string_opt::<i32>()?.iter().map(text).collect(),
        fields: keys.iter().zip(values.iter()).map(|(key, value)| (text(key), text(value))).collect(),
    })
}

/// Returns the part of a text that a list's query reads.
fn listed(text: &str) -> &str {
    &text[..text.char_indices().nth(LISTED_CHARACTERS_MAX).map_or(text.len(), |(end, _)| end)]
}

/// Renders the first items of a cell, and says how many follow.
fn first_items<T>(items: &[T], show: impl Fn(&T) -> Html) -> Html {
    let (shown, more) = items.split_at(items.len().min(ITEMS_MAX));
    html! { @for item in shown { (show(item)) " " } @if !more.is_empty() { span.note { (more.len()) " more" } } }
}

impl Message {
    fn column(&self, name: &str) -> Option<&Cell> {
        self.columns.iter().find(|(other, _)| *other == name).map(|(_, cell)| cell)
    }

    /// Returns the text of a scalar column.
    pub(crate) fn text(&self, name: &str) -> String {
        self.column(name).map(Cell::text).unwrap_or_default()
    }

    pub(crate) fn received_at(&self) -> i64 {
        self.column("received_at").and_then(Cell::time).unwrap_or_default()
    }

    pub(crate) fn field(&self, key: &str) -> Option<&str> {
        self.fields.iter().find(|(other, _)| other == key).map(|(_, value)| value.as_str())
    }

    /// Returns the first of `keys` that the message has as a field, with the value.
    pub(crate) fn first_of(&self, keys: &[&'static str]) -> Option<(&'static str, &str)> {
        keys.iter().find_map(|key| Some((*key, self.field(key)?)))
    }

    /// Returns the value of a scalar column as an SQL literal.
    pub(crate) fn literal(&self, name: &str) -> String {
        if name == "pid" { self.text(name) } else { metlog_model::sql::string(&self.text(name)) }
    }

    /// Returns true if both are the same message, even if a list's query has shortened one of them.
    pub(crate) fn is(&self, other: &Message) -> bool {
        self.timestamp == other.timestamp && self.received_at() == other.received_at() && self.id() == other.id()
    }

    /// Returns an ID that distinguishes the message from others with the same time. Identical messages share an ID.
    pub(crate) fn id(&self) -> String {
        let mut hash = Sha256::new();
        let mut add = |text: &str| {
            hash.update(text.len().to_le_bytes());
            hash.update(text);
        };
        self.columns.iter().for_each(|(_, cell)| add(listed(&cell.text())));
        self.tokens.iter().for_each(|token| add(token));
        self.fields.iter().for_each(|(key, value)| [key, listed(value)].into_iter().for_each(&mut add));
        let digits = hex::encode(hash.finalize());
        digits[..ID_DIGITS].to_owned()
    }

    /// Returns the ID in the first of `keys` that is a field, or else the one that `find` finds in the text.
    fn id_of(&self, keys: &[&'static str], find: fn(&str) -> Option<&str>) -> Option<&str> {
        match (self.first_of(keys), self.column("payload")) {
            (Some((_, id)), _) => Some(id),
            (None, Some(Cell::Text(payload))) => find(payload),
            (None, _) => None,
        }
    }

    /// Returns the ID of the message's trace, if a field or the text has a valid one.
    pub(crate) fn trace(&self) -> Option<&str> {
        let id = self.id_of(&TRACE_KEYS, in_text::trace_id)?;
        // The ID becomes part of a URL, so accept only a valid one.
        (matches!(id.len(), 16 | 32) && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
    }

    /// Returns the ID of the span in which the message was sent, if a field or the text has one.
    pub(crate) fn span(&self) -> Option<SpanId> {
        SpanId::parse(self.id_of(&SPAN_KEYS, in_text::span_id)?)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns true if the message reports an HTTP status of 500 or more, whatever its severity.
    pub(super) fn is_server_error(&self) -> bool {
        self.pairs().any(|(key, value)| value.starts_with('5') && telling::is_status(key, value))
    }

    /// Renders the exception in the message's fields on one line.
    fn exception(&self) -> Html {
        let parts = [EXCEPTION_TYPES, EXCEPTION_MESSAGES].map(|keys| self.first_of(&keys).map(|(_, value)| value));
        let words = parts.into_iter().flatten().collect::<Vec<_>>().join(": ");
        html! { @if !words.is_empty() { " " span.thrown { (headline(&words)) } } }
    }

    /// Renders the fields that the search has found, the most informative others, and the type unless it is the generic
    /// type of log lines.
    fn details(&self, filter: &Filter) -> Html {
        let kind = self.text("type");
        let payload = self.text("payload");
        // A field that repeats a part of the text need not show a match again.
        let found = reach::matches(filter, self.pairs().filter(|(_, value)| !payload.contains(value)));
        let rest = self.pairs().filter(|(key, _)| found.iter().all(|(shown, _)| shown != key));
        let (statuses, others): (Vec<_>, Vec<_>) =
            telling::fields(&payload, rest).into_iter().partition(|(key, value)| telling::is_status(key, value));
        html! {
            // A status comes first and has a short name, so that it is in sight even in a narrow column.
            @for (key, code) in statuses { span.pair title=(visible_plain(key)) { "status=" b class=(status_badge(code)) { (code) } } " " }
            @for (_, shown) in &found { (shown) }
            @if let Some(kind) = telling::kind(&kind) { span.token { (cell(kind)) } " " }
            @for (key, value) in others { span.pair { (headline(key)) "=" b { (headline(value)) } } " " }
        }
    }

    /// Renders the multi-line fields, such as stack traces, which do not fit into a table.
    pub(crate) fn long_fields(&self) -> Html {
        html! { @for (key, value) in self.fields.iter().filter(|(_, value)| has_lines(value)) {
            h3 { (visible(key)) }
            (block(value))
        } }
    }

    /// Renders the content of a table cell, with search matches highlighted. `has_severity` is true if the table has a
    /// column for the severity.
    pub(crate) fn show(&self, column: &str, filter: &Filter, has_severity: bool) -> Html {
        match column {
            "service" => cell(service::rules().of_message(&self.text("logger"), self.field(service::FIELD))),
            "severity" => severity(&self.text(column)),
            "payload" => {
                let shown = Severity::find(&self.text("severity")).filter(|_| has_severity);
                let text = without_prefix(&without_colours(&self.text(column)), self.timestamp, shown);
                html! { (payload(&text, filter)) (self.exception()) }
            }
            "details" => self.details(filter),
            "pattern" => {
                let mut masked = String::new();
                pattern::write(&self.text("payload"), &mut masked);
                cell(&masked)
            }
            "exception" => {
                cell(&exception::read(&self.text("payload"), self.pairs(), |it| it.name()).unwrap_or_default())
            }
            "token" | "tokens" => first_items(&self.tokens, |token| html! { span.token { (headline(token)) } }),
            "fields" => first_items(
                &self.fields,
                |(key, value)| html! { span.pair { (headline(key)) "=" b { (headline(value)) } } },
            ),
            _ => self.column(column).map_or_else(|| self.show_field(&Field::from_search(filter, column)), Cell::show),
        }
    }

    /// Renders the value that a name such as `fields.user` or `host` stands for.
    fn show_field(&self, field: &Field) -> Html {
        if let Some(value) = field.extracted(&self.text("payload")) {
            return cell(&value);
        }
        let value = field.entries().iter().find_map(|entry| match entry.split_once('.') {
            Some((_, key)) => self.field(key).map(cell),
            None => self.column(entry).map(Cell::show),
        });
        or_dash(value)
    }
}

/// Returns the CSS classes of the badge for an HTTP status code.
fn status_badge(code: &str) -> &'static str {
    match code.chars().next() {
        Some('2') => "badge good",
        Some('4') => "badge warn",
        Some('5') => "badge bad",
        _ => "badge",
    }
}

/// Shows a severity by name, so that users need not know the numbers.
pub(crate) fn severity(number: &str) -> Html {
    match Severity::find(number) {
        Some(found) => html! { span class=(format!("severity v{}", found.number())) title=(number) { (found.name()) } },
        None => visible(number),
    }
}

/// Renders a payload for a list. A multi-line payload is reduced to its first line, the last exception of a stack
/// trace, and the first line that matches the filter.
fn payload(text: &str, filter: &Filter) -> Html {
    if !has_lines(text) {
        return found(text.trim_end_matches(['\r', '\n']), filter);
    }
    let mut lines = key_lines(text);
    let matches = |line: &&str| !filter.found_in("payload", line).is_empty();
    if !lines.iter().any(matches)
        && let Some(line) = text.lines().find(matches)
    {
        lines.insert(1, line);
    }
    html! {
        @for (at, line) in lines.into_iter().enumerate() { @if at > 0 { (line_break()) } (found(line, filter)) }
        " " span.note { "(" (text.trim().lines().count()) " lines)" }
    }
}

/// Renders text with the filter's matches highlighted. Long text is cut to the start, or to the context of the first
/// match.
pub(crate) fn found(text: &str, filter: &Filter) -> Html {
    let places = filter.found_in("payload", text);
    let first = places.first().map_or(0, |place| place.start);
    let before = text[..first].char_indices().rev().nth(AROUND_CHARACTERS - 1).map_or(0, |(at, _)| at);
    let is_far = text[..first].chars().nth(PAYLOAD_CHARACTERS_MAX - AROUND_CHARACTERS).is_some();
    let start = if is_far { before } else { 0 };
    let end = text[start..].char_indices().nth(PAYLOAD_CHARACTERS_MAX).map_or(text.len(), |(at, _)| start + at);
    let mut at = start;
    html! {
        @if start > 0 { span.note { "… " } }
        @for place in places.iter().filter(|place| place.start >= start && place.end <= end) {
            (visible(&text[at..place.start]))
            mark { (visible(&text[place.clone()])) }
            ({ at = place.end; "" })
        }
        (visible(&text[at..end]))
        @if end < text.len() { span.note { " …" } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::table::Table;

    fn marked(text: &str, filter: &str) -> String {
        found(text, &Filter::parse(Table::Messages, filter).unwrap()).into_string()
    }

    #[test]
    fn what_was_searched_for_is_marked_and_stays_text() {
        assert_eq!(marked("a <b> b", "b"), "a &lt;<mark>b</mark>&gt; <mark>b</mark>");
        assert_eq!(marked("x\u{202e}y", "payload~y"), "x<span class=\"steers\">U+202E</span><mark>y</mark>");
        assert_eq!(marked("plain", ""), "plain");
    }

    #[test]
    fn long_texts_show_the_place_that_was_found() {
        let long = format!("{}needle{}", "ä".repeat(5_000), "ö".repeat(5_000));
        let shown = marked(&long, "needle");
        assert!(shown.contains("<mark>needle</mark>") && shown.len() < 1_000, "{shown}");
        assert!(
            shown.starts_with("<span class=\"note\">… </span>ä") && shown.ends_with("ö<span class=\"note\"> …</span>")
        );
        assert!(marked(&long, "").ends_with("ä<span class=\"note\"> …</span>"));
    }

    #[test]
    fn identities_differ_and_traces_are_hexadecimal() {
        let message = |field: &str| Message {
            timestamp: 0,
            columns: vec![("type", Cell::Text("a".into()))],
            tokens: vec![],
            fields: vec![("trace_id".into(), field.into())],
        };
        let id = "0af7651916cd43dd8448eb211c80319c";
        assert_eq!(message(id).trace(), Some(id));
        assert_eq!(message("../../x").trace(), None);
        assert_ne!(message("a").id(), message("b").id());
        assert_eq!(message("a").id().len(), ID_DIGITS);
    }
}
