//! Adds hints to planning errors: the nearest table, column or function name, the equivalent of another engine's name,
//! or a reminder that strings take single quotes.
use crate::error::message::{root_of, wrong_call};
use crate::error::nearest::{called_elsewhere, nearest};
use crate::error::{Error, ErrorKind, advice};
use crate::functions::listed;
use crate::functions::of_others;
use crate::scan::snapshot::{CATALOG, SCHEMA};
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::execution::session_state::SessionState;

/// Maximum columns listed in a message.
const LISTED_MAX: usize = 16;

/// Adds a suggestion to a planning error.
pub(crate) fn explained(error: DataFusionError, sql: &str, state: &SessionState) -> Error {
    let hinted = match root_of(&error) {
        DataFusionError::SchemaError(cause, _) => match cause.as_ref() {
            SchemaError::FieldNotFound { field, valid_fields } => {
                let names: Vec<&str> = valid_fields.iter().map(|field| field.name()).collect();
                Some(no_column(field.name(), &names, sql))
            }
            _ => None,
        },
        DataFusionError::Plan(text) => between(text, "table '", "' not found")
            .filter(|_| text.starts_with("table '"))
            .map(|table| no_table(table, state))
            .or_else(|| between(text, "Invalid function '", "'").map(|name| no_function(name, state)))
            .or_else(|| between(text, "table function '", "' not found").map(|name| no_function(name, state)))
            .or_else(|| between(text, "column '", "' not found").map(|name| no_column(name, &[], sql))),
        _ => None,
    };
    let call = wrong_call_in(&error);
    let form = call.as_deref().and_then(|call| form_of(call, state));
    let error = Error::from(error);
    match (hinted, form) {
        (Some(message), _) => Error { kind: ErrorKind::Sql, message, ..error },
        (None, Some(form)) if sql.contains('/') && call.as_deref().is_some_and(|call| call.contains("Float64")) => {
            let hint = "a / b is a double: for an integer, write a DIV b";
            Error { message: format!("{}; usage: {form}; {hint}", error.message), ..error }
        }
        (None, Some(_)) if call.as_deref().is_some_and(|call| call.starts_with("from_unixtime(")) => {
            let form = "from_unixtime(seconds[, zone or pattern])";
            let hint = "the seconds are an integer: write TRY_CAST(x AS BIGINT)";
            Error { message: format!("{}; usage: {form}; {hint}", error.message), ..error }
        }
        (None, Some(form)) if call.as_deref().is_some_and(|call| call.ends_with("(Utf8)")) => {
            let hint = "to use a string as a number, write TRY_CAST(x AS DOUBLE)";
            Error { message: format!("{}; usage: {form}; {hint}", error.message), ..error }
        }
        (None, Some(form)) => Error { message: format!("{}; usage: {form}", error.message), ..error },
        (None, None) => error,
    }
}

fn wrong_call_in(error: &DataFusionError) -> Option<String> {
    let DataFusionError::Plan(text) = root_of(error) else { return None };
    wrong_call(text)
}

/// Returns the documented syntax of a function that was called with wrong arguments.
fn form_of(call: &str, state: &SessionState) -> Option<String> {
    let name = call.split_once('(')?.0.to_lowercase();
    let scalar = state.scalar_functions().get(&name).and_then(|function| function.documentation());
    let aggregate = || state.aggregate_functions().get(&name).and_then(|function| function.documentation());
    let window = || state.window_functions().get(&name).and_then(|function| function.documentation());
    let documentation = scalar.or_else(aggregate).or_else(window)?;
    Some(documentation.syntax_example.lines().next()?.trim().to_owned()).filter(|form| !form.is_empty())
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(before)?;
    rest.split_once(after).map(|(found, _)| found)
}

fn no_column(name: &str, names: &[&str], sql: &str) -> String {
    let mut message = format!("no column `{name}`");
    if let Some(expression) = advice::computed(name, names) {
        return format!("{message}; write {expression}");
    }
    let meant = called_elsewhere(name).filter(|ours| names.contains(ours));
    let nearest = meant.or_else(|| nearest(name, names.iter().copied()));
    let is_quoted = sql.contains(&format!("\"{name}\""));
    match nearest {
        Some(nearest) => message.push_str(&format!("; did you mean `{nearest}`?")),
        None if names.is_empty() || is_quoted => (),
        None if names.len() <= LISTED_MAX => message.push_str(&format!("; available: {}", names.join(", "))),
        None => message.push_str(&format!("; available: {}, …", names[..LISTED_MAX].join(", "))),
    }
    if is_quoted {
        message.push_str(&format!("; \"{name}\" refers to a column, strings take single quotes: '{name}'"));
    }
    message.extend(advice::as_key(name, names));
    message
}

fn no_table(name: &str, state: &SessionState) -> String {
    let schema = state.catalog_list().catalog(CATALOG).and_then(|catalog| catalog.schema(SCHEMA));
    let tables = schema.map(|schema| schema.table_names()).unwrap_or_default();
    let name = name.strip_prefix(&format!("{CATALOG}.{SCHEMA}.")).unwrap_or(name);
    match nearest(name, tables.iter().map(String::as_str)) {
        Some(nearest) => format!("no table `{name}`; did you mean `{nearest}`?"),
        None => format!("no table `{name}`; available: {}", tables.join(", ")),
    }
}

fn no_function(name: &str, state: &SessionState) -> String {
    let lower = name.to_lowercase();
    if let Some(why) = listed::reason(&lower) {
        return format!("the function `{lower}` is not available: {why}");
    }
    if let Some(instead) = of_others::instead(&lower) {
        return format!("no function `{lower}`; {instead}");
    }
    if state.window_functions().contains_key(&lower) {
        return format!("`{lower}` is a window function: write {lower}(…) OVER (ORDER BY …)");
    }
    let names = state.scalar_functions().keys();
    let names = names.chain(state.aggregate_functions().keys()).chain(state.window_functions().keys());
    let names = names.chain(state.higher_order_functions().keys()).chain(state.table_functions().keys());
    match nearest(&lower, names.map(String::as_str)) {
        Some(nearest) => format!("no function `{lower}`; did you mean `{nearest}`?"),
        None => format!("no function `{lower}`; SHOW FUNCTIONS lists all functions"),
    }
}
