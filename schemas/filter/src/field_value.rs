//! Reads the one value that a row has for a [short name](crate::short_name), which a chart groups by. Of the row's
//! fields of that name, the one with the shortest key supplies it, so `route` goes before `http.route`.
use crate::short_name::{self, Sought, is_named};
use arrow::array::{Array, AsArray, StringArray};
use metlog_model::sql;
use metlog_model::table::Table;

/// The SQL function that reads the value from a map: `field_value(fields, 'route')`.
pub const VALUE_BY_NAME: &str = "field_value";

/// Orders the keys of one short name, with the preferred key first.
fn rank(key: &str) -> (usize, &str) {
    (key.len(), key)
}

/// Returns those of `keys` that have the short name, with the preferred key first.
pub fn keys_by_name<'k>(name: &str, keys: impl IntoIterator<Item = &'k String>) -> Vec<&'k String> {
    let mut named = Vec::from_iter(keys.into_iter().filter(|key| is_named(name, key)));
    named.sort_by(|one, two| rank(one).cmp(&rank(two)));
    named
}

/// Returns each map's value for a short name. Returns `None` unless the column has maps of texts.
pub fn values_by_name(maps: &dyn Array, name: &str) -> Option<StringArray> {
    let maps = maps.as_map_opt()?;
    let keys = maps.keys().as_string_opt::<i32>()?;
    let values = maps.values().as_string_opt::<i32>()?;
    let ends = maps.value_offsets();

    let value_of = |row: usize| {
        let entries = ends[row] as usize..ends[row + 1] as usize;
        let named = entries.filter(|at| maps.is_valid(row) && values.is_valid(*at) && is_named(name, keys.value(*at)));
        named.min_by_key(|at| rank(keys.value(*at))).map(|at| values.value(at))
    };
    Some((0..maps.len()).map(value_of).collect())
}

/// Returns the SQL that reads a column such as `field.route` from each map, in order of preference. Returns `None` for
/// a column that is no short name.
pub fn value_sql(table: Table, column: &str) -> Option<Vec<String>> {
    let read = |Sought { map, name }| format!("{VALUE_BY_NAME}({map}, {})", sql::string(&name));
    Some(short_name::sought(table, short_name::in_column(table, column)?).into_iter().map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_key_is_preferred() {
        let keys = ["http.status_code", "substatus", "status_code", "status"].map(str::to_owned);
        assert_eq!(keys_by_name("status", &keys), ["status", "status_code", "http.status_code"]);
    }
}
