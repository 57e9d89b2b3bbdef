//! Rephrases the errors of DataFusion in the user's terms, so that a message says what is wrong with the query, not
//! where the engine noticed. Prefixes for the kind of error, chains of causes, and requests to report a bug upstream
//! are removed.
use crate::error::ErrorKind;
use arrow::error::ArrowError;
use datafusion_common::{DataFusionError, SchemaError};
use sqlparser::parser::ParserError;

/// Maximum length of engine text or a row value in a message.
const TEXT_CHARS_MAX: usize = 300;

/// Prefixes that the engine adds to its messages.
const PREFIXES: [&str; 17] = [
    "Arrow error: ",
    "Compute error: ",
    "Invalid argument error: ",
    "Parser error: ",
    "Cast error: ",
    "External error: ",
    "Error during planning: ",
    "Schema error: ",
    "Execution error: ",
    "Optimizer rule ",
    "This feature is not implemented: ",
    "Not yet implemented: ",
    "Invalid or Unsupported Configuration: ",
    "Substrait error: ",
    "SQL error: ",
    "Generic error: ",
    "Resources exhausted: ",
];

/// Phrases that introduce engine internals. A message is cut off where such a phrase begins.
const TAILS: [&str; 5] = [
    "\n\nbacktrace:",
    "\nThis issue was likely caused by",
    " This was likely caused by a bug",
    "\nThis was likely caused by a bug",
    " You might need to add explicit type casts",
];

/// Returns the kind and the message for an error's root cause. An internal error of the engine is also logged.
pub fn message(root: &DataFusionError) -> (ErrorKind, String) {
    match root {
        DataFusionError::SQL(parser, _) => (ErrorKind::Sql, parser_text(parser).to_owned()),
        DataFusionError::SchemaError(error, _) => (ErrorKind::Sql, schema(error)),
        DataFusionError::ArrowError(error, _) => arrow(error),
        DataFusionError::ResourcesExhausted(text) => (ErrorKind::Limit, exhausted(text)),
        DataFusionError::NotImplemented(text) => {
            (ErrorKind::Sql, shortened(&format!("not supported: {}", in_sql(&plain(text)))))
        }
        DataFusionError::ObjectStore(_) | DataFusionError::ParquetError(_) | DataFusionError::IoError(_) => {
            (ErrorKind::Storage, format!("an object could not be read: {}", shortened(&root.message())))
        }
        DataFusionError::Internal(_) | DataFusionError::ExecutionJoin(_) | DataFusionError::Ffi(_) => {
            tracing::error!(error = %root, "a query failed inside the query engine");
            (ErrorKind::Internal, "the query failed inside the query engine; see the log".to_owned())
        }
        other => (ErrorKind::Sql, shortened(&rephrased(&plain(&other.message())))),
    }
}

/// Unwraps contexts, diagnostics, collections and shared errors; takes the first if there are several.
pub fn root_of(error: &DataFusionError) -> &DataFusionError {
    match error {
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => root_of(inner),
        DataFusionError::Shared(inner) => root_of(inner),
        DataFusionError::Collection(errors) => errors.first().map_or(error, root_of),
        DataFusionError::ArrowError(inner, _) => match inner.as_ref() {
            ArrowError::ExternalError(inner) => inner.downcast_ref().map_or(error, root_of),
            _ => error,
        },
        DataFusionError::External(inner) => inner.downcast_ref().map_or(error, root_of),
        _ => error,
    }
}

/// The message without the position, which [`place`] extracts.
pub(crate) fn parser_text(error: &ParserError) -> &str {
    match error {
        ParserError::TokenizerError(text) | ParserError::ParserError(text) => {
            place(text).map_or(text.as_str(), |(message, _)| message)
        }
        ParserError::RecursionLimitExceeded => "the query is nested too deeply",
    }
}

/// Splits a parser's message into the text, and the line and column that the parser has appended.
pub fn place(text: &str) -> Option<(&str, (u64, u64))> {
    let (message, place) = text.rsplit_once(" at Line: ")?;
    let (line, column) = place.split_once(", Column: ")?;
    Some((message, (line.trim().parse().ok()?, column.trim().parse().ok()?)))
}

fn schema(error: &SchemaError) -> String {
    match error {
        SchemaError::FieldNotFound { field, .. } => format!("no column `{}`", field.flat_name()),
        SchemaError::AmbiguousReference { field } => format!(
            "`{}` is a column of more than one table: qualify it, as in `m.{}`",
            field.flat_name(),
            field.name()
        ),
        SchemaError::DuplicateQualifiedField { name, .. } | SchemaError::DuplicateUnqualifiedField { name } => {
            format!("two columns are named `{name}`: rename one with AS")
        }
    }
}

fn arrow(error: &ArrowError) -> (ErrorKind, String) {
    let message = match error {
        ArrowError::DivideByZero => "division by zero: NULLIF(divisor, 0) gives null instead".to_owned(),
        ArrowError::CastError(text) | ArrowError::ParseError(text) => cast(&plain(text)),
        ArrowError::ArithmeticOverflow(text) => {
            format!("a number is out of range: {}", plain(text).trim_start_matches("Overflow happened on: "))
        }
        ArrowError::IoError(text, _) => return (ErrorKind::Storage, format!("reading failed: {}", plain(text))),
        ArrowError::MemoryError(text) => return (ErrorKind::Limit, format!("too much memory: {}", plain(text))),
        ArrowError::ExternalError(error) => rephrased(&plain(&error.to_string())),
        other => rephrased(&plain(&other.to_string())),
    };
    (ErrorKind::Sql, shortened(&message))
}

/// The value and the target type in Arrow's message about a failed cast.
pub fn failed_cast(text: &str) -> Option<(&str, &str)> {
    let forms = [
        ("Cannot cast string '", "' to value of "),
        ("Cannot cast value '", "' to value of "),
        ("Can't cast value ", " to type "),
    ];
    let (value, target) = forms.iter().find_map(|(before, after)| text.split_once(before)?.1.rsplit_once(after))?;
    Some((value, target.trim_end_matches(" type")))
}

/// Rephrases a failed cast to name the value and the remedy. `failed_cast.rs` in `metlog-engine` later adds which row
/// had the value.
fn cast(text: &str) -> String {
    match failed_cast(text) {
        Some((value, kind)) => {
            format!("'{value}' cannot be cast to {} (TRY_CAST returns null instead)", sql_type(kind))
        }
        None => match text.strip_prefix("Error parsing ").and_then(|rest| rest.split_once(" from ")) {
            Some((kind, value)) => format!("not a {kind}: {value}"),
            None => rephrased(text),
        },
    }
}

/// Rewrites a message with SQL type names: `abs(Utf8, Int64)` becomes `abs(VARCHAR, BIGINT)`. Quoted text is user input
/// and is left alone.
fn in_sql(text: &str) -> String {
    let mut renamed = String::with_capacity(text.len());
    let mut quote = None;
    let mut rest = text;
    while let Some(start) = rest.find(|c: char| c.is_ascii_alphanumeric() || c == '\'' || c == '`') {
        renamed.push_str(&rest[..start]);
        let word = &rest[start..];
        let end = word.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(word.len()).max(1);
        let written = &word[..end];
        let after = &word[end..];
        rest = after;
        if matches!(written, "'" | "`") {
            quote = if quote == Some(written) { None } else { quote.or(Some(written)) };
        }
        let kind = if quote.is_none() { sql_type(written) } else { written };
        // Constants appear as `Int64(1)` and `Utf8("x")`.
        match after.strip_prefix('(').and_then(|after| after.split_once(')')).filter(|_| kind != written) {
            Some((constant, after)) => {
                renamed.push_str(&constant.replace('"', "'"));
                rest = after;
            }
            None => renamed.push_str(kind),
        }
    }
    renamed + rest
}

/// Returns the SQL name of one of Arrow's types. Any other word is returned unchanged.
pub fn sql_type(arrow: &str) -> &str {
    match arrow {
        "Int8" => "TINYINT",
        "Int16" => "SMALLINT",
        "Int32" => "INT",
        "Int64" => "BIGINT",
        "Float32" => "REAL",
        "Float64" => "DOUBLE",
        "Utf8" | "LargeUtf8" | "Utf8View" => "VARCHAR",
        "Date32" => "DATE",
        "Time64(ns)" => "TIME",
        _ if arrow.starts_with("Decimal128(") => "DECIMAL",
        other => other,
    }
}

/// Rephrases messages that describe how the engine works rather than what to write.
fn rephrased(text: &str) -> String {
    if let Some((_, rest)) = text.split_once("column \"")
        && let Some((column, _)) = rest.split_once("\" must appear in the GROUP BY clause")
    {
        let column = column.rsplit('.').next().unwrap_or(column);
        return format!("`{column}` is neither in GROUP BY nor inside an aggregate: group by it, or use max({column})");
    }
    if let Some((_, rest)) = text.split_once("Projections require unique expression names but the expression \"")
        && let Some((expression, _)) = rest.split_once("\" at position")
    {
        let name = expression.rsplit(" AS ").next().unwrap_or(expression);
        // With unbalanced parentheses, the last AS belongs to a cast, and is followed by a type instead of an alias.
        if name.matches(')').count() > name.matches('(').count() {
            return "two columns are the same expression: rename one with AS".to_owned();
        }
        return format!("two columns are named `{}`: rename one with AS", in_sql(name));
    }
    // The last line describes the error; the earlier lines draw an arrow at the faulty part of the pattern.
    if text.contains("regex parse error:") {
        let reason = text.lines().rev().find_map(|line| line.strip_prefix("error: ")).unwrap_or("invalid syntax");
        return format!("not a regular expression: {reason}");
    }
    if text.contains("common argument type for comparison operation List(") {
        return "a list cannot be compared with this value: use array_has(list, value) to test for an item".to_owned();
    }
    if text.contains("Cannot coerce arithmetic expression") && text.contains("Utf8") {
        return format!("{}; to use a string as a number, write TRY_CAST(x AS DOUBLE)", in_sql(text));
    }
    if text.contains("Unexpected argument type to 'json_") && text.contains("Map(") {
        return "JSON functions take a string, and this is a map: write fields['key']".to_owned();
    }
    if text.starts_with("Timestamp ") && text.ends_with(" out of range") || text.contains("Timestamp(ns): converted") {
        return "time functions support the years 1678 to 2261, and a timestamp is outside that range: \
                exclude it, for example with WHERE timestamp < '2262-01-01'"
            .to_owned();
    }
    match wrong_call(text) {
        Some(call) => format!("wrong arguments: {}", in_sql(&call)),
        // Users know the function `json_as_text` as `json_get`.
        None => in_sql(&text.replace("'json_as_text'", "'json_get'")),
    }
}

/// Extracts the call with its argument types from a message that says no function accepts these arguments.
pub fn wrong_call(text: &str) -> Option<String> {
    if let Some((_, rest)) = text.split_once("No function matches the given name and argument types '") {
        return rest.split_once('\'').map(|(call, _)| call.to_owned());
    }
    let (_, rest) = text.split_once("Failed to coerce arguments to satisfy a call to '")?;
    let (function, rest) = rest.split_once('\'')?;
    let (_, types) = rest.split_once("coercion from ")?;
    let types = types.split_once(" to the signature").map_or(types, |(types, _)| types);
    Some(format!("{function}({types})"))
}

/// The engine's message, stripped of internals.
fn plain(text: &str) -> String {
    let mut text = text;
    for tail in TAILS {
        // Do not cut if the function's signatures follow, as they may after the suggestion to cast.
        if let Some((head, rest)) = text.split_once(tail)
            && !rest.contains("Candidate functions")
        {
            text = head;
        }
    }
    while let Some((_, cause)) = text.split_once("\ncaused by\n") {
        text = cause;
    }
    while let Some(rest) = PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix)) {
        text = rest;
    }
    text.trim().to_owned()
}

/// Cuts the middle out of a long text.
pub fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        None => text.to_owned(),
        Some(_) => {
            // The end of the message says what was expected; the middle is the value.
            let chars: Vec<char> = text.chars().collect();
            let head = TEXT_CHARS_MAX * 2 / 3;
            let tail = TEXT_CHARS_MAX / 3;
            let ends = (&chars[..head], &chars[chars.len() - tail..]);
            format!("{}…{}", ends.0.iter().collect::<String>(), ends.1.iter().collect::<String>())
        }
    }
}

/// Rephrases the error for too little memory. The engine's own message names operators, but does not say what to do.
fn exhausted(text: &str) -> String {
    let limit = text.rsplit_once("pool_size: ").map(|(_, rest)| rest.trim_end_matches([')', '.']));
    let limit = limit.map(|limit| format!(" ({limit})")).unwrap_or_default();
    format!(
        "the query exceeded its memory limit, `query.memory`{limit}: raise that, filter on `timestamp`, or select fewer \
         columns or rows"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_those_of_sql() {
        for (text, expected) in [
            ("VARCHAR", "VARCHAR"),
            ("abs(Utf8, Int64)", "abs(VARCHAR, BIGINT)"),
            ("Int64(1) AS x, Utf8(\"y\")", "1 AS x, 'y'"),
            ("'Int64' and `Utf8` are Float64", "'Int64' and `Utf8` are DOUBLE"),
            ("it's Int64", "it's Int64"),
            ("日本 Int8", "日本 TINYINT"),
            ("", ""),
        ] {
            assert_eq!(in_sql(text), expected);
        }
    }
}
