//! What two [short names](crate::short_name) stand for besides their fields, so that a search finds the rows that pages
//! count under that name.
//!
//! | name | also holds for |
//! |---|---|
//! | `env`, `environment` | a row whose namespace decides its [environment] |
//! | `callee` | a span that calls this database, queue, host or port |
use crate::text::term;
use crate::{Operator, environment};
use metlog_model::table::Table;
use metlog_search::dimensions::Callee;

/// The filter for the spans that are calls. In Node.js, a failed `tcp.connect` root span is the only sign of a client
/// that cannot connect.
const CALLS: &str = "(kind=client or kind=producer or name=tcp.connect parent_span_id=\"\" status=error)";
const OF_CALLEE: [Callee; 7] =
    [Callee::Store, Callee::Queue, Callee::Host, Callee::Url, Callee::Service, Callee::Address, Callee::Port];

/// Returns the further fields that a short name reads, with their prefixes.
pub(crate) fn places(table: Table, name: &str) -> Vec<String> {
    match name {
        "env" | "environment" => {
            let (map, keys) = environment::keys(table);
            keys.into_iter().filter(|key| environment::is_namespace(key)).map(|key| format!("{map}.{key}")).collect()
        }
        "callee" if table == Table::Spans => {
            OF_CALLEE.into_iter().flat_map(Callee::keys).map(|key| format!("attributes.{key}")).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the filter for the further rows that pass a comparison of a short name. `operator` is never negative.
pub(crate) fn filter(table: Table, name: &str, operator: Operator, value: &str) -> Option<String> {
    match name {
        "env" | "environment" => Some(in_namespace(table, operator, value)),
        "callee" if table == Table::Spans => Some(calls(operator, value)),
        _ => None,
    }
}

fn in_namespace(table: Table, operator: Operator, value: &str) -> String {
    let (map, keys) = environment::keys(table);
    let lacks = |key: &&str| format!(" {}", term(&format!("{map}.{key}"), Operator::NotMatches, "."));

    let namespaces = keys.iter().enumerate().filter(|(_, key)| environment::is_namespace(key));
    let each = namespaces.map(|(at, key)| {
        let earlier = String::from_iter(keys[..at].iter().map(lacks));
        format!("{}{earlier}", term(&format!("{map}.{key}"), operator, value))
    });
    Vec::from_iter(each).join(" or ")
}

fn calls(operator: Operator, value: &str) -> String {
    // Of a URL, only the host and port count.
    let in_url = format!("^[^/]*//([^/?]*@)?{}([/?]|$)", regex::escape(value));

    let mut terms = Vec::new();
    for part in OF_CALLEE {
        let is_url = part == Callee::Url && operator == Operator::Equal;
        let (operator, value) = if is_url { (Operator::Matches, in_url.as_str()) } else { (operator, value) };
        terms.extend(part.keys().map(|key| term(&format!("attributes.{key}"), operator, value)));
    }
    format!("{CALLS} ({})", terms.join(" or "))
}
