//! Which columns are *labels*: those with few distinct values, which can be listed, counted and tested on dictionaries.
use metlog_model::table::Table;

/// The labels of messages and spans, in the order in which pages show them.
pub const ALL: [&str; 9] = ["type", "logger", "severity", "hostname", "tokens", "service", "name", "kind", "status"];

/// Returns the labels that have one value in each row of `table`.
pub fn of(table: Table) -> Vec<&'static str> {
    let columns = &table.definition().columns;
    let is_single = |name: &&str| columns.iter().any(|it| it.field.name() == name && !it.field.data_type().is_nested());
    ALL.into_iter().filter(is_single).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_has_its_own() {
        assert_eq!(of(Table::Messages), ["type", "logger", "severity", "hostname"]);
        assert_eq!(of(Table::Spans), ["service", "name", "kind", "status"]);
    }
}
