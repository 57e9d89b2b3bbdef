//! Adds a shipper's labels to a message. A label fills a column that the line itself left empty, or else becomes a
//! field.
//!
//! ```text
//! labels {app="cart", env="prod"}, line "started"   =>   logger cart, fields {env: prod}
//! ```
use crate::parse::columns::{COLUMNS, Column, column_of, id};
use crate::parse::{severity, short};
use crate::record::{Fields, Record};
use std::sync::Arc;

/// How many of a line's own fields are searched for a duplicate of a label.
const SEARCHED_MAX: usize = 100;
/// How many different subsets of a stream's labels are cached.
const VARIANTS_MAX: usize = 16;

/// The column that a label can fill, and the label's rank; the lowest rank wins. The usual keys of structured lines
/// also work as labels.
fn column_of_label(key: &str, value: &str) -> Option<(Column, u8)> {
    let (column, rank) = match key {
        "service_name" => (Column::Logger, 0),
        "service" | "app" | "application" | "app_kubernetes_io_name" => (Column::Logger, 2),
        "container" | "container_name" => (Column::Logger, 3),
        "job" => (Column::Logger, 4),
        "host" | "host_name" => (Column::Hostname, 3),
        "detected_level" | "severity_text" => (Column::Severity, 2),
        _ => column_of(key, &Fields::default())?,
    };
    let is_readable = match column {
        Column::Time | Column::Message => false,
        Column::Severity => severity::from_field(value).is_some(),
        // winston-loki writes `undefined` for a job that is not set.
        Column::Logger | Column::Hostname => !matches!(value, "" | "null" | "undefined"),
        Column::Pid => value.parse::<i64>().is_ok(),
        Column::TraceId | Column::SpanId => id(value).is_some(),
    };
    is_readable.then_some((column, rank))
}

/// For each column, the rank and index of the best label. Among labels of equal rank, the first wins.
type Best = [Option<(u8, usize, Column)>; COLUMNS];

fn best<'l>(labels: impl Iterator<Item = (&'l str, &'l str)>) -> Best {
    let mut best: Best = [None; COLUMNS];
    for (at, (key, value)) in labels.enumerate() {
        if let Some((column, rank)) = column_of_label(key, value)
            && best[column as usize].is_none_or(|(lowest, ..)| rank < lowest)
        {
            best[column as usize] = Some((rank, at, column));
        }
    }
    best
}

fn field_name(label: &str) -> &str {
    if label == "service_name" { "service.name" } else { label }
}

/// Whether a label is kept as a field even if it fills a column. As in the kubelet's logs, a container's name is both
/// the logger and a field.
fn stays_a_field(label: &str) -> bool {
    label.starts_with("container")
}

/// The labels that a shipper gives to a whole stream of lines, analysed once for all those lines.
#[derive(Debug, Default)]
pub struct StreamLabels {
    /// The labels, with the keys that they have as fields.
    labels: Fields,
    best: Best,
    /// The name of the container, which a label such as `service_name` may repeat.
    container: Option<String>,
    /// A cache that maps the indexes of omitted labels to the remaining labels as fields. Most streams need one entry.
    variants: Vec<(Vec<usize>, Arc<Fields>)>,
    /// The indexes of the labels that do not become fields of the current line.
    omitted: Vec<usize>,
}

impl StreamLabels {
    /// Analyses a stream's labels. If two labels fit one column equally well, the first wins.
    pub fn new(given: &Fields) -> StreamLabels {
        let mut labels = Fields::default();
        for (key, value) in given.iter() {
            labels.push(field_name(key), value);
        }
        let container = given.get("container").or(given.get("container_name")).map(str::to_owned);
        StreamLabels { labels, best: best(given.iter()), container, ..StreamLabels::default() }
    }

    /// If the label for the logger names a container, makes the container the logger. A line must not replace its
    /// container's logger or host.
    fn assign_container(&self, record: &mut Record, column: Column, key: &str, value: &str) {
        if column == Column::Logger && (stays_a_field(key) || self.container.as_deref() == Some(value)) {
            record.assign(short(value), None);
        }
    }

    /// Adds the labels as shared fields, except those in `omitted` and those that duplicate the first `own` fields.
    fn share(&mut self, fields: &mut Fields, own: usize) {
        for field in fields.iter().take(own.min(SEARCHED_MAX)).filter(|(key, _)| self.labels.get(key).is_some()) {
            self.omitted.extend(self.labels.iter().enumerate().filter(|(_, label)| *label == field).map(|(at, _)| at));
        }
        self.omitted.sort_unstable();
        let known = self.variants.iter().position(|(omitted, _)| omitted.iter().eq(&self.omitted));
        let at = known.unwrap_or_else(|| {
            let mut kept = Fields::default();
            let labels = self.labels.iter().enumerate().filter(|(at, _)| self.omitted.binary_search(at).is_err());
            for (_, (key, value)) in labels {
                kept.push(key, value);
            }
            self.variants.truncate(VARIANTS_MAX - 1);
            self.variants.push((self.omitted.clone(), Arc::new(kept)));
            self.variants.len() - 1
        });
        fields.share(&self.variants[at].1);
    }
}

/// Adds a line's own `labels`, and then its stream's labels. A label whose value is already in a column does not become
/// a field.
pub fn adopt<'l>(
    record: &mut Record,
    keeps_severity: bool,
    labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
    stream: &mut StreamLabels,
) {
    let own = record.fields.len();
    let mut taken = [None; COLUMNS];
    stream.omitted.clear();
    for ((line_label, stream_label), taken) in best(labels.clone()).into_iter().zip(stream.best).zip(&mut taken) {
        let stream_label = stream_label.filter(|(rank, ..)| line_label.is_none_or(|(lowest, ..)| *rank < lowest));
        if let Some((_, at, column)) = stream_label {
            let (key, value) = stream.labels.at(at);
            stream.assign_container(record, column, key, value);
            if fill(record, column, value, keeps_severity) && !stays_a_field(key) {
                stream.omitted.push(at);
            }
        } else if let Some((_, at, column)) = line_label
            && let Some((key, value)) = labels.clone().nth(at)
        {
            stream.assign_container(record, column, key, value);
            *taken = (fill(record, column, value, keeps_severity) && !stays_a_field(key)).then_some(at);
        }
    }
    for (_, (key, value)) in labels.enumerate().filter(|(at, _)| !taken.contains(&Some(*at))) {
        add_field(record, own, field_name(key), value);
    }
    if !stream.labels.is_empty() {
        stream.share(&mut record.fields, own);
    }
}

/// Sets a column to `value` if the column is still empty. The severity is replaced, unless `keeps_severity` is set.
/// Returns whether the column now has that value.
fn fill(record: &mut Record, column: Column, value: &str, keeps_severity: bool) -> bool {
    let fill_name = |name: &mut String| {
        if name.is_empty() {
            name.push_str(short(value));
        }
        name == value
    };
    match column {
        Column::Time | Column::Message => false,
        Column::Severity => severity::from_field(value).is_some_and(|severity| {
            record.severity = if keeps_severity { record.severity } else { severity.number() };
            record.severity == severity.number()
        }),
        Column::Logger => fill_name(&mut record.logger),
        Column::Hostname => fill_name(record.hostname.get_or_insert_default()),
        Column::Pid => {
            record.pid = record.pid.filter(|pid| *pid != 0).or(value.parse().ok());
            record.pid == value.parse().ok()
        }
        Column::TraceId | Column::SpanId => id(value).is_some_and(|id| {
            let key = if column == Column::TraceId { "trace_id" } else { "span_id" };
            let is_same = record.fields.get(key).map(|own| own == id);
            if is_same.is_none() {
                record.fields.push(key, &id);
            }
            is_same != Some(false)
        }),
    }
}

/// Adds a field, unless it duplicates one of the record's first `own` fields. Shippers copy a line's keys into labels.
pub fn add_field(record: &mut Record, own: usize, key: &str, value: &str) {
    if !record.fields.iter().take(own.min(SEARCHED_MAX)).any(|field| field == (key, value)) {
        record.fields.push(key, value);
    }
}
