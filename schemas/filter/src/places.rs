//! Resolves a name that a person typed to its *places*: the columns and fields in which rows hold the value. A chart
//! measures the first place that a row has. To group a row that has none of them, it takes another field of the
//! [short name](crate::short_name), all of which a search compares.
//!
//! | name | in messages | in spans |
//! |---|---|---|
//! | `user` | `fields.user` | `attributes.user`, `resource_attributes.user` |
//! | `host` | `fields.host`, `hostname` | also `resource_attributes.host.name` |
//! | `route`, if the rows have only `http.route` | also `fields.http.route` | also `attributes.http.route` |
//!
//! A field's *prefix* is the map column that holds it, as in `fields.user`. Throughout this file, the parameter `known`
//! lists the fields that the rows are known to have, with their prefixes. The list is empty if the caller has not
//! looked at any rows.
use crate::anywhere::NAMES;
use crate::column;
use crate::extraction::EXTRACT;
use crate::implied;
use crate::nearest::{called_elsewhere, nearest};
use crate::parse::resolved;
use crate::short_name::{self, standard};
use metlog_model::table::Table;

/// The names that mean the same in every table, besides `service`, which every table has as a column.
pub const STANDARD: [&str; 3] = ["host", "version", "environment"];
/// A name such as `route` also stands for the known fields that end in it, such as `http.route`, but for at most this
/// many.
pub(crate) const LONGER_NAMES_MAX: usize = 5;
/// How the names of OpenTelemetry's *resource attributes*, which describe the sender, begin. A message stores these
/// attributes as `fields.resource.…`.
const OF_RESOURCE: [&str; 9] =
    ["service.", "deployment.", "host.", "k8s.", "container.", "cloud.", "process.", "os.", "telemetry."];

/// Returns the places of a name such as `user`, which is not a column and has no prefix. The field with exactly that
/// name comes first.
pub fn of(table: Table, name: &str, known: &[String]) -> Vec<String> {
    // Look in the table's first two map columns. Spans have a third, with the attributes of the instrumentation
    // library, which is left out.
    let mut places: Vec<String> = column::maps(table).into_iter().take(2).map(|map| format!("{map}.{name}")).collect();
    let of_resource = format!("fields.resource.{name}");
    let is_of_resource = OF_RESOURCE.iter().any(|start| name.starts_with(start)) || known.contains(&of_resource);
    if table == Table::Messages && is_of_resource {
        places.push(of_resource);
    }
    if let Some(key) = name.strip_prefix("resource.").filter(|_| table == Table::Spans) {
        places.push(format!("resource_attributes.{key}"));
    }
    let is_there = |place: &String| exists(table, place, known);
    // If the rows have the name itself or one of its standard places, add only the standard places that exist.
    let mut usual = Vec::from_iter(standard(name).iter().map(|&place| place.to_owned()));
    usual.retain(|place| resolved(table, place).is_some() && !places.contains(place));
    if places.iter().chain(&usual).any(is_there) {
        places.extend(usual.into_iter().filter(is_there));
        return places;
    }
    // Otherwise add the known fields that end in the name, such as `http.route` for `route`, or that spell it with `_`
    // for each dot, as Prometheus does. If there are no such fields, add all standard places.
    let ending = format!(".{name}");
    let as_label = format!("tags.{}", name.replace('.', "_"));
    let longer = known.iter().filter(|field| short_name::covers(table, name, field) && field.ends_with(&ending));
    let longer = Vec::from_iter(longer.chain(known.iter().filter(|field| **field == as_label)).cloned());
    places.extend(if longer.is_empty() { usual } else { longer.into_iter().take(LONGER_NAMES_MAX).collect() });
    places
}

/// Returns true if a place is a column, one of the `known` fields, or the short name of either.
pub fn exists(table: Table, place: &str, known: &[String]) -> bool {
    if let Some(name) = short_name::in_column(table, place) {
        let sought = short_name::sought(table, name);
        return standard(name).iter().any(|place| exists(table, place, known))
            || implied::places(table, name).iter().any(|place| known.contains(place))
            || known.iter().any(|field| short_name::is_sought(&sought, field));
    }
    NAMES.contains(&place)
        || (place == EXTRACT && table == Table::Messages)
        || known.iter().any(|field| field == place)
        || resolved(table, place).is_some_and(|column| column.key.is_none())
}

/// Returns the key of a field that is named with its prefix: `user` for `fields.user` and for `field.user`.
pub fn key_of(table: Table, name: &str) -> Option<String> {
    short_name::in_column(table, name).map(str::to_owned).or_else(|| resolved(table, name)?.key)
}

/// Returns the place that stands for all fields of a short name: `field.user` for `user`, and for `field.user` itself.
pub fn by_short_name(table: Table, name: &str) -> Option<String> {
    short_name::column(table, short_name::in_column(table, name).unwrap_or(name))
}

/// Returns true if any of the `known` fields has this short name.
pub fn has_short_name(table: Table, name: &str, known: &[String]) -> bool {
    short_name::column(table, name).is_some_and(|column| exists(table, &column, known))
}

/// Returns a form of `name` that can be saved, because it resolves without a list of `known` fields.
///
/// That is usually the name itself. But `route` finds the field `http.route` only if that field is known, and so
/// becomes `http.route`. Another system's name becomes metlog's: `level` gives `severity`. Returns `None` if the rows
/// have no such value.
pub fn full_name(table: Table, name: &str, known: &[String]) -> Option<String> {
    let is_there = |place: &String| exists(table, place, known);
    let is_full = column::names(table).iter().chain(known).any(|other| other == name);
    if is_full || of(table, name, &[]).iter().any(is_there) {
        return Some(name.to_owned());
    }
    let longer = of(table, name, known).into_iter().find(is_there).and_then(|field| key_of(table, &field));
    let ours = if name == "service.name" { Some(column::SERVICE) } else { called_elsewhere(name) };
    longer.or(ours.map(str::to_owned).filter(is_there))
}

/// Given a name that the rows lack, returns the name that the user probably meant.
pub fn suggestion(table: Table, name: &str, known: &[String]) -> Option<String> {
    let key = key_of(table, name);
    let short = key.as_deref().unwrap_or(name);
    // For metrics, suggest no column but `service`. The others hold statistics, and nobody who types `country` means
    // the column `count`.
    let columns = if table == Table::Metrics { vec![column::SERVICE.to_owned()] } else { column::names(table) };
    let keys = known.iter().filter_map(|field| Some(field.split_once('.')?.1));
    let endings = keys.clone().filter_map(|key| key.rsplit('.').next());
    let standard = STANDARD.into_iter().filter(|name| full_name(table, name, known).is_some());
    let mut names = Vec::from_iter(standard);
    names.extend(keys.chain(endings).chain(columns.iter().map(String::as_str).filter(|name| !name.contains('.'))));
    let meant = full_name(table, short, known).or_else(|| nearest(short, names.into_iter()).map(str::to_owned));
    meant.filter(|meant| meant != name)
}
