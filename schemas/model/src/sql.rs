//! Quoting for standard SQL, as DataFusion and DuckDB read it. These functions are the only protection against SQL
//! injection through users' text.
//!
//! Do not use these functions for Hive or Spark, where a backslash starts an escape; `ddl` quotes for those engines.

/// Quotes text as a string literal: single quotes are doubled, and no other character is special.
pub fn string(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Quotes the name of a table or column, which keeps its case: double quotes are doubled.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_only_the_enclosing_quote() {
        assert_eq!(string(r#"it's "x" \' --"#), r#"'it''s "x" \'' --'"#);
        assert_eq!(identifier(r#"it's "x".y"#), r#""it's ""x"".y""#);
        assert_eq!(string(""), "''");
    }
}
