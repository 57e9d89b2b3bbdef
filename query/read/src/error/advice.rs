//! Adds hints to the error of a failed query. An unknown column may be meant as a key of a map such as `fields`, or as
//! a value that a function computes. Text that does not parse as SQL may be PromQL.
use super::Error;
use metlog_model::sql;

/// A value that looks like a column in the web UI and its search filters, but that SQL must compute with a function.
struct Computed {
    name: &'static str,
    /// A real column by which the table is recognised: `sql` is suggested only for a table that has this column.
    beside: &'static str,
    sql: &'static str,
}

const COMPUTED: [Computed; 4] = [
    Computed { name: "service", beside: "payload", sql: "service_of(logger, fields['service.name'])" },
    Computed { name: "service", beside: "tags", sql: "unnest(services_of(name, tags))" },
    Computed { name: "exception", beside: "payload", sql: "exception_of(payload, fields)" },
    Computed { name: "pattern", beside: "payload", sql: "log_pattern(payload)" },
];

/// The tables' map columns, each with the word for one of its entries.
const MAPS: [(&str, &str); 4] =
    [("fields", "a field"), ("attributes", "an attribute"), ("tags", "a tag"), ("labels", "a label")];

/// Nearly every SQL query has one of these words, and PromQL as a rule has none.
const SQL_WORDS: [&str; 6] = ["select", "from", "show", "describe", "explain", "values"];

/// Returns the SQL expression for the missing column `name`, if it can be computed from a table with these `columns`.
pub fn computed(name: &str, columns: &[&str]) -> Option<&'static str> {
    COMPUTED.iter().find(|it| it.name == name && columns.contains(&it.beside)).map(|it| it.sql)
}

/// Returns a hint to append to a message about a missing column, if one of `columns` is a map that could have `name` as
/// a key. For `user`, the hint suggests `fields['user']`.
pub fn as_key(name: &str, columns: &[&str]) -> Option<String> {
    let (map, entry) = MAPS.iter().find(|(map, _)| columns.contains(map))?;
    Some(format!("; for {entry}, write {map}[{}]", sql::string(name)))
}

/// Adds a hint to a syntax error if the query's text may be PromQL.
pub fn if_promql(error: Error, text: &str) -> Error {
    let is_sql_word = |word: &str| SQL_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word));
    // Look only before the first brace or quote, because the names and values of labels can be any words.
    let mut words = text.split(['{', '"']).next().unwrap_or_default().split([' ', '\t', '\r', '\n', '(']);
    if error.position.is_none() || words.any(is_sql_word) {
        return error;
    }
    let hint = "this is read as SQL; for PromQL, use `metlog query --promql`, or the tab PromQL in Explore";
    Error { message: format!("{}; {hint}", error.message), ..error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn only_text_without_sql_is_taken_for_promql() {
        let error = Error { position: Some((1, 1)), ..Error::new(ErrorKind::Sql, "wrong") };
        let has_hint = |text: &str| if_promql(error.clone(), text).message.contains("--promql");
        for promql in ["up", "sum by (job) (rate(a[5m]))", "(a + b) / 2", "calls{ from = \"select\" }"] {
            assert!(has_hint(promql), "{promql}");
        }
        for sql in ["selct * from messages", "SELECT 1 +", "(select", "show"] {
            assert!(!has_hint(sql), "{sql}");
        }
    }
}
