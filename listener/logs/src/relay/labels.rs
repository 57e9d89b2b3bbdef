//! Adds a shipper's labels to a message. A label fills a column that the line itself left empty, or else becomes a
//! field.
//!
//! ```text
//! labels {app="cart", env="prod"}, line "started"   =>   logger cart, fields {env: prod}
//! ```
//!
//! Labels come from two sources: a single line, and the stream of lines that the shipper sends with the same labels.
//! The stream's labels become shared fields, of which all its records use one copy.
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
        Column::Time | Column::Message | Column::Type => false,
        Column::Severity => severity::from_field(value).is_some(),
        // winston-loki writes `undefined` for a job that is not set.
        Column::Logger | Column::Hostname => !matches!(value, "" | "null" | "undefined"),
        Column::Pid => value.parse::<i64>().is_ok(),
        Column::TraceId | Column::SpanId => id(value).is_some(),
    };
    is_readable.then_some((column, rank))
}

/// A label that can fill a column.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    column: Column,
    rank: u8,
    /// The label's index among the labels of its line or stream.
    index: usize,
}

impl Candidate {
    fn outranks(self, other: Option<Candidate>) -> bool {
        other.is_none_or(|other| self.rank < other.rank)
    }
}

/// The best label for each column. Among labels of equal rank, the first wins.
fn best_candidates<'l>(labels: impl Iterator<Item = (&'l str, &'l str)>) -> [Option<Candidate>; COLUMNS] {
    let mut best = [None; COLUMNS];
    for (index, (key, value)) in labels.enumerate() {
        let Some((column, rank)) = column_of_label(key, value) else { continue };
        let candidate = Candidate { column, rank, index };
        if candidate.outranks(best[column as usize]) {
            best[column as usize] = Some(candidate);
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
    candidates: [Option<Candidate>; COLUMNS],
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
        StreamLabels { labels, candidates: best_candidates(given.iter()), container, ..StreamLabels::default() }
    }

    /// Fills a column of the record from a label. Returns whether the column makes the label's field redundant.
    fn fill_column(&self, record: &mut Record, column: Column, label: (&str, &str), keeps_severity: bool) -> bool {
        let (key, value) = label;
        // A line must not replace its container's logger or host.
        if column == Column::Logger && (stays_a_field(key) || self.container.as_deref() == Some(value)) {
            record.assign(short(value), None);
        }
        fill(record, column, value, keeps_severity) && !stays_a_field(key)
    }

    /// Adds the labels as shared fields, except those in `omitted` and those that duplicate one of the line's own
    /// fields, which are the first `own_count`.
    fn share(&mut self, fields: &mut Fields, own_count: usize) {
        for field in fields.iter().take(own_count.min(SEARCHED_MAX)) {
            if self.labels.get(field.0).is_none() {
                continue;
            }
            for (index, label) in self.labels.iter().enumerate() {
                if label == field {
                    self.omitted.push(index);
                }
            }
        }
        self.omitted.sort_unstable();
        fields.share(self.remaining_labels());
    }

    /// The labels that are not `omitted`, from the cache if possible.
    fn remaining_labels(&mut self) -> &Arc<Fields> {
        if let Some(cached) = self.variants.iter().position(|(omitted, _)| omitted.iter().eq(&self.omitted)) {
            return &self.variants[cached].1;
        }
        let mut remaining = Fields::default();
        for (index, (key, value)) in self.labels.iter().enumerate() {
            if self.omitted.binary_search(&index).is_err() {
                remaining.push(key, value);
            }
        }
        // If the cache is full, the new subset replaces the last one.
        self.variants.truncate(VARIANTS_MAX - 1);
        self.variants.push((self.omitted.clone(), Arc::new(remaining)));
        &self.variants[self.variants.len() - 1].1
    }
}

/// Adds a line's own `labels`, and then its stream's labels. A label whose value is already in a column does not become
/// a field. `keeps_severity` says that the line has stated its severity, which no label may then replace.
pub(super) fn adopt<'l>(
    record: &mut Record,
    keeps_severity: bool,
    labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
    stream: &mut StreamLabels,
) {
    let own_count = record.fields.len();
    // For each column, the index of the line's label that the column has made redundant.
    let mut redundant = [None; COLUMNS];
    stream.omitted.clear();
    // Fill each column from its best label. At equal rank, the line's label beats the stream's.
    for (from_line, from_stream) in best_candidates(labels.clone()).into_iter().zip(stream.candidates) {
        if let Some(Candidate { column, index, .. }) = from_stream.filter(|candidate| candidate.outranks(from_line)) {
            let is_redundant = stream.fill_column(record, column, stream.labels.at(index), keeps_severity);
            if is_redundant {
                stream.omitted.push(index);
            }
        } else if let Some(Candidate { column, index, .. }) = from_line {
            let Some(label) = labels.clone().nth(index) else { continue };
            let is_redundant = stream.fill_column(record, column, label, keeps_severity);
            if is_redundant {
                redundant[column as usize] = Some(index);
            }
        }
    }
    // The remaining labels become fields.
    for (index, (key, value)) in labels.enumerate() {
        if !redundant.contains(&Some(index)) {
            add_field(record, own_count, field_name(key), value);
        }
    }
    if !stream.labels.is_empty() {
        stream.share(&mut record.fields, own_count);
    }
}

/// Sets a column to `value` if the column is still empty. The severity is replaced, unless `keeps_severity` is set.
/// Returns whether the column now has that value.
fn fill(record: &mut Record, column: Column, value: &str, keeps_severity: bool) -> bool {
    match column {
        Column::Time | Column::Message | Column::Type => false,
        Column::Severity => {
            let Some(severity) = severity::from_field(value) else { return false };
            if !keeps_severity {
                record.severity = severity.number();
            }
            record.severity == severity.number()
        }
        Column::Logger => fill_name(&mut record.logger, value),
        Column::Hostname => fill_name(record.hostname.get_or_insert_default(), value),
        Column::Pid => {
            record.pid = record.pid.filter(|pid| *pid != 0).or(value.parse().ok());
            record.pid == value.parse().ok()
        }
        Column::TraceId => fill_id(&mut record.fields, "trace_id", value),
        Column::SpanId => fill_id(&mut record.fields, "span_id", value),
    }
}

/// Sets the logger or the host if it is empty. Returns whether the name now equals `value`.
fn fill_name(name: &mut String, value: &str) -> bool {
    if name.is_empty() {
        name.push_str(short(value));
    }
    name == value
}

/// Adds a trace or span ID as the field `key`, unless that field exists. Returns whether the field now has this ID.
fn fill_id(fields: &mut Fields, key: &str, value: &str) -> bool {
    let Some(id) = id(value) else { return false };
    if let Some(existing) = fields.get(key) {
        return existing == id;
    }
    fields.push(key, &id);
    true
}

/// Adds a field, unless it duplicates one of the record's first `own_count` fields. Shippers copy a line's keys into
/// labels.
pub(crate) fn add_field(record: &mut Record, own_count: usize, key: &str, value: &str) {
    if !record.fields.iter().take(own_count.min(SEARCHED_MAX)).any(|field| field == (key, value)) {
        record.fields.push(key, value);
    }
}
