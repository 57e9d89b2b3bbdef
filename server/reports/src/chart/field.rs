//! Resolves the name of a column or field, as typed in a search box, to the SQL that a chart measures or groups by.
use super::events::all_of;
use super::keys::Keys;
use arrow::datatypes::DataType;
use metlog_model::sql::{identifier, string};
use metlog_model::table::Table;
use metlog_read::extract::{self, Extraction};
use metlog_read::filter::{self, Filter, Operator, term};
use metlog_read::service::OF_MESSAGE;
use metlog_read::{fields, places};
use std::borrow::Cow;

/// The tags in which a statsd line can name its sender, with the preferred one first.
const HOST_TAGS: [&str; 3] = ["tags.host", "tags.hostname", "tags.host.name"];
/// The tags that show a series to be of OTLP. A statsd line may have the second too.
const SCOPE_TAG: &str = "tags.otel.scope.name";
const SERVICE_TAG: &str = "tags.service.name";
/// What follows a metric's host if the sender is unknown. statsd's protocol names no host.
const OF_LISTENER: &str = " (listener)";

/// A value that a chart reads from each row: a column, a computed value, or an entry of a map such as `fields`.
#[derive(Debug, Clone)]
pub struct Field {
    /// The name as the user typed it.
    pub name: String,
    table: Table,
    place: Place,
    /// True for a column of times, whose [number](Field::number) is in µs.
    pub(super) is_time: bool,
    /// Where the search looks for the field in a message's text.
    extractions: Vec<Extraction>,
}

/// Where in a row the value is found.
#[derive(Debug, Clone)]
enum Place {
    /// A column of text, and the SQL that reads the column.
    Text(String),
    /// A column of numbers or times.
    Number,
    /// A span's duration in ms.
    Duration,
    /// A list, and the SQL that reads the list. A row counts once for each item.
    Items(&'static str),
    /// Map entries such as `fields.user`, or columns of text, in order of preference. A row's value comes from the
    /// first one that the row has. The last may be a short name, such as `field.user`.
    Entries(Vec<String>),
    /// The host that sent a metric.
    Sender,
    /// The name of a report's column, whose type is unknown.
    OfReport(String),
}

impl Field {
    /// Resolves `name` in `table`. A name that is not a column is taken to be the key of a field.
    pub fn new(table: Table, name: &str) -> Field {
        let name = name.trim();
        let columns = filter::names(table);
        let kind = table.schema().field_with_name(name).ok().map(|column| column.data_type().clone());
        let is_number = kind.as_ref().is_some_and(DataType::is_primitive);
        let entry = name.split_once('.').filter(|(map, _)| columns.contains(&format!("{map}.<key>")));
        let place = match (name, entry) {
            (_, Some((map, key))) => Place::Entries(vec![format!("{map}.{}", unquoted(key))]),
            _ if fields::value_sql(table, name).is_some() => Place::Entries(vec![name.to_owned()]),
            ("duration", _) if table == Table::Spans => Place::Duration,
            _ if columns.iter().all(|column| column != name) => Place::Entries(places::of(table, name, &[])),
            ("token", _) => Place::Items("array_distinct(tokens)"),
            ("service", _) if table == Table::Metrics => Place::Items("services_of(name, tags)"),
            ("service", _) if table == Table::Messages => Place::Text(OF_MESSAGE.to_owned()),
            ("pattern", _) => Place::Text("log_pattern(payload)".to_owned()),
            ("exception", _) => Place::Text("exception_of(payload, fields)".to_owned()),
            _ if is_number => Place::Number,
            _ => Place::Text(name.to_owned()),
        };
        let is_time = matches!((&place, kind), (Place::Number, Some(DataType::Timestamp(..))));
        Field { name: name.to_owned(), table, place, is_time, extractions: Vec::new() }
    }

    /// Lets a name without a prefix also stand for the longer keys that a search finds by it: a row without `route` has
    /// the value of `http.route`. A measure does not do that by itself, or `amount` would add up `refund.amount` too.
    #[must_use]
    pub fn or_longer_keys(mut self) -> Field {
        if let Place::Entries(entries) = &mut self.place
            && places::key_of(self.table, &self.name).is_none()
        {
            entries.extend(places::by_short_name(self.table, &self.name));
        }
        self
    }

    /// Returns the field as it is read under "By".
    #[must_use]
    pub fn for_groups(self) -> Field {
        let is_sender = self.table == Table::Metrics && self.name == "host";
        if is_sender { Field { place: Place::Sender, ..self } } else { self.or_longer_keys() }
    }

    /// Like [`Field::new`], for the rows of a search, which may [`extract`] the field from their text.
    pub fn from_search(filter: &Filter, name: &str) -> Field {
        let field = Field::new(filter.table(), name);
        let key = field.entries().first().and_then(|entry| entry.strip_prefix("fields."));
        let extractions = key.map(|key| extract::of_key(filter, key)).unwrap_or_default();
        Field { extractions, ..field }
    }

    /// Resolves `name` in the rows of a chart that has this `filter`. In a report's rows, a name is that of a column, as
    /// it is [in a search](Filter::parse_own_columns).
    pub(super) fn from_chart(keys: &Keys, filter: &Filter, name: &str) -> Field {
        if keys.report().is_some() { Field::from_report(name) } else { Field::from_search(filter, name) }
    }

    fn from_report(name: &str) -> Field {
        let name = name.trim();
        if ["timestamp", "token"].contains(&name) || name.starts_with("fields.") {
            return Field::new(Table::Messages, name);
        }
        let place = Place::OfReport(unquoted(name.strip_prefix("field.").unwrap_or(name)));
        Field { name: name.to_owned(), table: Table::Messages, place, is_time: false, extractions: Vec::new() }
    }

    /// Returns the value that the search extracts from a message's text.
    pub fn extracted<'p>(&self, payload: &'p str) -> Option<Cow<'p, str>> {
        extract::value(&self.extractions, payload)
    }

    /// True if a chart counts the rows that lack the value. Times and durations are exempt: finished spans have them,
    /// and their charts are read from tallies.
    pub(super) fn may_be_missing(&self) -> bool {
        !self.is_time && !matches!(self.place, Place::Duration)
    }

    /// True if a row can have several values.
    pub fn is_list(&self) -> bool {
        matches!(self.place, Place::Items(_))
    }

    /// Returns the map entries and columns that may hold the value, such as `fields.user`, in order of preference. The
    /// list is empty if the name is that of a column.
    pub fn entries(&self) -> &[String] {
        match &self.place {
            Place::Entries(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the SQL expressions that sort rows by the value. Texts that are numbers are sorted as numbers.
    pub(super) fn sort_keys(&self) -> Vec<String> {
        match self.place {
            Place::Number | Place::Duration => vec![self.value()],
            _ => vec![self.finite_number(), format!("lower({})", self.value())],
        }
    }

    /// Returns the name under which the rows have the value, given the `known` fields that occur in them. That is
    /// usually the name itself, but a measure's `ms`, for example, may become `db.ms`. Returns `None` if no row has the
    /// value.
    pub fn full_name(&self, known: &[String]) -> Option<String> {
        let is_there = |entry: &String| places::exists(self.table, entry, known);
        match &self.place {
            Place::Entries(entries) if !entries.iter().any(is_there) => {
                places::full_name(self.table, &self.name, known)
                    .or_else(|| places::by_short_name(self.table, &self.name).filter(is_there))
            }
            _ => Some(self.name.clone()),
        }
    }

    /// Returns the unit that the values are converted to or that the name implies, as in `duration_ms`, or the empty
    /// string.
    pub(super) fn unit(&self) -> &'static str {
        if let Some(unit) = self.extractions.iter().find_map(Extraction::unit) {
            return unit;
        }
        if matches!(self.place, Place::Duration) { "ms" } else { crate::unit::of_name(&self.name) }
    }

    /// Returns the SQL for the value, for use in a select list.
    pub(super) fn value(&self) -> String {
        match &self.place {
            Place::Text(sql) => sql.clone(),
            Place::Number => self.name.clone(),
            Place::OfReport(column) => identifier(column),
            Place::Duration => "duration_nanos / 1e6".to_owned(),
            Place::Items(list) => format!("unnest({list})"),
            Place::Entries(entries) => extract::sql(&self.extractions, first_of(self.table, entries)),
            Place::Sender => sender_sql(),
        }
    }

    /// Returns the SQL for the value as text.
    pub fn text(&self) -> String {
        match self.place {
            Place::Number | Place::Duration | Place::OfReport(_) => format!("cast({} as varchar)", self.value()),
            _ => self.value(),
        }
    }

    /// Returns the SQL for a hash of the value, which identifies a user. An empty text gives null, and so no user.
    pub(super) fn user_hash(&self) -> String {
        format!("text_hash(nullif({}, ''))", self.text())
    }

    /// Returns the SQL for the value as a number, which is null if the value is not numeric.
    pub(super) fn number(&self) -> String {
        format!("try_cast({} as double)", self.value())
    }

    /// Like [`Field::number`], but also null for infinity and NaN. One such value would spoil the result of a whole
    /// group.
    pub(super) fn finite_number(&self) -> String {
        // Both infinity and NaN give NaN when multiplied by 0, so one test finds both.
        format!("case when not isnan({0} * 0) then {0} end", self.number())
    }

    /// Returns the search for the rows whose number is at least `from` and less than `below`. Either bound can be left
    /// out.
    pub fn search_between(&self, from: Option<f64>, below: Option<f64>) -> String {
        let between = |name: &str, factor: f64| {
            let compared = |operator: Operator, bound: f64| {
                term(name, operator, &format!("{}", (bound * factor * 1e9).round() / 1e9))
            };
            let terms = [
                from.map(|from| compared(Operator::AtLeast, from)),
                below.map(|below| compared(Operator::Less, below)),
            ];
            Vec::from_iter(terms.into_iter().flatten()).join(" ")
        };
        match &self.place {
            Place::Entries(entries) => Vec::from_iter(entries.iter().map(|entry| between(entry, 1.0))).join(" or "),
            Place::Duration => between("duration_nanos", 1e6),
            Place::OfReport(column) => between(&format!("field.{column}"), 1.0),
            _ => between(&self.name, 1.0),
        }
    }

    /// Returns the search for the rows that have `value`. With `None`, the search finds the rows that lack the field.
    pub fn search(&self, value: Option<&str>) -> String {
        match (&self.place, value) {
            (Place::Entries(entries), _) => search_first(entries, value),
            (Place::Sender, _) => search_sender(value),
            (Place::Duration, Some(ms)) => format!("duration_nanos={:.0}", 1e6 * ms.parse::<f64>().unwrap_or_default()),
            (Place::Duration, None) => "not duration_nanos>=0".to_owned(),
            (Place::Number, None) => format!("not ({0}>=0 or {0}<0)", self.name),
            (Place::OfReport(column), Some(value)) => term(&format!("field.{column}"), Operator::Equal, value),
            (Place::OfReport(column), None) => lacks(&format!("field.{column}")),
            (_, Some(value)) => term(&self.name, Operator::Equal, value),
            (_, None) => lacks(&self.name),
        }
    }
}

/// Returns the SQL for the first of `entries` that a row has.
fn first_of(table: Table, entries: &[impl AsRef<str>]) -> String {
    let read = |entry: &str| match (fields::value_sql(table, entry), entry.split_once('.')) {
        (Some(by_name), _) => by_name,
        (None, Some((map, key))) => vec![format!("{map}[{}]", string(key))],
        (None, None) => vec![entry.to_owned()],
    };
    let mut each = Vec::from_iter(entries.iter().flat_map(|entry| read(entry.as_ref())));

    // A short name prefers its own key anyway, and a single call can be computed on a dictionary of values.
    if let [_, last] = entries
        && fields::value_sql(table, last.as_ref()).is_some()
    {
        each.remove(0);
    }
    if each.len() == 1 { each.concat() } else { format!("coalesce({})", each.join(", ")) }
}

/// Returns the SQL for the host that sent a metric, or else for the listener that received it.
///
/// The column `hostname` has the sender of an OTLP point, whose tag `host` rather names a host that was called. For a
/// statsd line, the column has the listener. Only the tags tell a series' protocol: OTLP names a scope or a service.
fn sender_sql() -> String {
    let [scope, service] = [SCOPE_TAG, SERVICE_TAG].map(|tag| first_of(Table::Metrics, &[tag]));
    format!(
        "coalesce(case when {scope} is not null then nullif(hostname, '') end, {}, \
         case when coalesce({scope}, {service}) is null and hostname != '' then concat(hostname, {}) end, \
         nullif(hostname, ''))",
        first_of(Table::Metrics, &HOST_TAGS),
        string(OF_LISTENER)
    )
}

/// Returns the search for the rows for which [`sender_sql`] gives `host`.
fn search_sender(host: Option<&str>) -> String {
    let is_untagged = search_first(&HOST_TAGS, None);
    let in_column = |name: &str| term("hostname", Operator::Equal, name);
    let Some(host) = host else { return all_of([in_column(""), is_untagged]) };
    if let Some(listener) = host.strip_suffix(OF_LISTENER) {
        return all_of([in_column(listener), is_untagged, lacks(SCOPE_TAG), lacks(SERVICE_TAG)]);
    }

    let has = |tag: &str| term(tag, Operator::Matches, "");
    let of_otlp = format!("{} ({} or ({} {is_untagged}))", in_column(host), has(SCOPE_TAG), has(SERVICE_TAG));
    let tagged = search_first(&HOST_TAGS, Some(host));
    format!("({of_otlp}) or (({} or {}) ({tagged}))", lacks(SCOPE_TAG), in_column(""))
}

fn lacks(name: &str) -> String {
    term(name, Operator::NotMatches, "")
}

/// Returns the search for the rows in which the first of `entries` has `value`, or that have none of them.
fn search_first(entries: &[impl AsRef<str>], value: Option<&str>) -> String {
    let entries = entries.iter().map(AsRef::as_ref);
    let Some(value) = value else { return Vec::from_iter(entries.map(lacks)).join(" ") };

    // A later entry counts only if the earlier ones are missing (`a!~""`). The number of terms in a filter is limited,
    // so the terms are nested instead of repeated: `a=1 or (a!~"" and (b=1 or …))`.
    let from_last = entries.rev().map(|entry| (entry, term(entry, Operator::Equal, value)));
    from_last.fold(String::new(), |later, (entry, is_here)| match later.is_empty() {
        true => is_here,
        false => format!("{is_here} or {}", all_of([lacks(entry), later])),
    })
}

/// Removes the quotes that auto-completion puts around an unusual key.
fn unquoted(key: &str) -> String {
    let inner = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| key.to_owned(), |inner| inner.replace("\\\"", "\""))
}
