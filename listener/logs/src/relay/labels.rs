//! Adds a shipper's labels to a message: as the columns that its line has left open, or else as fields.
use crate::parse::columns::{COLUMNS, Column, column_of, id};
use crate::parse::{severity, short};
use crate::record::{Fields, Record};

/// How many of a line's own fields are searched for one that a label repeats.
const SEARCHED_MAX: usize = 100;

/// The column that a label can fill, and its rank: the lowest wins. The keys of a line count too.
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
        Column::Severity => severity::of_field(value).is_some(),
        // winston-loki writes the last for a job that is not set.
        Column::Logger | Column::Hostname => !matches!(value, "" | "null" | "undefined"),
        Column::Pid => value.parse::<i64>().is_ok(),
        Column::TraceId | Column::SpanId => id(value).is_some(),
    };
    is_readable.then_some((column, rank))
}

/// Adds labels. One that says what a column has is no field.
pub fn adopt<'l>(record: &mut Record, keeps_severity: bool, labels: impl Iterator<Item = (&'l str, &'l str)> + Clone) {
    let mut best: [Option<(u8, usize, Column, &str)>; COLUMNS] = [None; COLUMNS];
    for (at, (key, value)) in labels.clone().enumerate() {
        if let Some((column, rank)) = column_of_label(key, value)
            && best[column as usize].is_none_or(|(lowest, ..)| rank < lowest)
        {
            best[column as usize] = Some((rank, at, column, value));
        }
    }
    let own = record.fields.len();
    let taken = best.map(|best| {
        let (_, at, column, value) = best?;
        fill(record, column, value, keeps_severity).then_some(at)
    });
    for (at, (key, value)) in labels.enumerate() {
        // As in the kubelet's logs, a container is both the logger and a field.
        if !taken.contains(&Some(at)) || key.starts_with("container") {
            add_field(record, own, if key == "service_name" { "service.name" } else { key }, value);
        }
    }
}

/// Sets a column if it is open. True if it has that value now.
fn fill(record: &mut Record, column: Column, value: &str, keeps_severity: bool) -> bool {
    let fill_name = |name: &mut String| {
        if name.is_empty() {
            name.push_str(short(value));
        }
        name == value
    };
    match column {
        Column::Time | Column::Message => false,
        Column::Severity => severity::of_field(value).is_some_and(|severity| {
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

/// Adds a field, unless it is among the record's first `own`: shippers copy a line's keys into labels.
pub fn add_field(record: &mut Record, own: usize, key: &str, value: &str) {
    if !record.fields.iter().take(own.min(SEARCHED_MAX)).any(|field| field == (key, value)) {
        record.fields.push(key, value);
    }
}
