//! Validates the time formats that are passed to `to_char`, which takes strftime formats such as `'%Y-%m-%d'`.
//!
//! Without this check, a format from another database, such as `'YYYY-MM-DD'`, would be printed as it is, and a bad
//! specifier would fail without explanation.
use arrow::array::{Array, AsArray};
use arrow::datatypes::DataType;
use chrono::format::{Item, StrftimeItems};
use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs};

/// Checks the format of a call while the query is planned, if the format is a constant.
pub(super) fn check_constant(call: &ReturnFieldArgs) -> Result<()> {
    // The format of a duration is the name of a style, such as `'pretty'`, so there are no specifiers to check.
    let is_duration = call.arg_fields.first().is_some_and(|field| is_duration(field.data_type()));
    match call.scalar_arguments {
        [_, Some(format)] if !is_duration => format.try_as_str().flatten().map_or(Ok(()), check),
        _ => Ok(()),
    }
}

/// Checks the formats of a call while the query runs, if they come from a column.
pub(super) fn check_column(arguments: &[ColumnarValue]) -> Result<()> {
    if let [value, ColumnarValue::Array(formats)] = arguments
        && !is_duration(&value.data_type())
        && formats.data_type() == &DataType::Utf8
    {
        formats.as_string::<i32>().iter().flatten().try_for_each(check)?;
    }
    Ok(())
}

fn is_duration(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Duration(_))
}

fn check(format: &str) -> Result<()> {
    if let Some(wrong) = wrong_specifier(format) {
        return plan_err!(
            "to_char: unknown specifier `{wrong}` in the format '{format}'; use a strftime format such as \
             '%Y-%m-%d %H:%M:%S'"
        );
    }
    let has_specifier = StrftimeItems::new(format).any(|item| !matches!(item, Item::Literal(_) | Item::Space(_)));
    if !has_specifier && format.chars().any(char::is_alphabetic) {
        return plan_err!("to_char: the format '{format}' has no %: use a strftime format such as '%Y-%m-%d %H:%M:%S'");
    }
    Ok(())
}

/// Returns the first specifier in `format` that chrono does not know.
fn wrong_specifier(format: &str) -> Option<&str> {
    let mut rest = format;
    while let Some(at) = rest.find('%') {
        rest = &rest[at..];
        // `rest` begins with `%`, so the first item that chrono parses is the specifier to check.
        if let Some(Item::Error) = StrftimeItems::new(rest).next() {
            let end = rest.char_indices().nth(2).map_or(rest.len(), |(end, _)| end);
            return Some(&rest[..end]);
        }
        // Skip both characters of `%%`, or the second would be read as the start of a specifier.
        rest = &rest[if rest.starts_with("%%") { 2 } else { 1 }..];
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_strftime_or_refused() {
        for format in ["%Y-%m-%d", "%H:%M:%S%.3f", "%Y-%m-%dT%H:%M:%S%.6fZ", "week %V", "%%", "", "-", "%F %T", "%e"] {
            check(format).unwrap_or_else(|error| panic!("{format}: {error}"));
        }
        for (format, expected) in
            [("YYYY-MM-DD", "has no %"), ("yyyy", "has no %"), ("%Y-%Q", "`%Q`"), ("%Y %", "`%`"), ("%!x %Y", "`%!`")]
        {
            let error = check(format).expect_err(format).strip_backtrace();
            assert!(error.contains(expected) && error.contains("strftime"), "{format}: {error}");
        }
    }
}
