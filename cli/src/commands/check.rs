//! The part of `metlog check` that `metlog-agent` lacks: what only `metlog up` and `metlog serve` need.
use super::check_rules;
use crate::config::Config;
use crate::failure::Failure;
use crate::startup::server::require_memory_for_queries;

/// Returns lines for the summary.
///
/// # Errors
/// Exit code 2 if a report or a rule cannot run.
pub(crate) fn run(config: &Config) -> Result<String, Failure> {
    let rules = check_rules::run(config)?;

    // The file does not say which command it is for, and `metlog listen` starts with any budget.
    Ok(match require_memory_for_queries(config) {
        Ok(()) => rules,
        Err(refusal) => format!("{rules}  memory           `metlog up` and `metlog serve` will not start: {refusal}\n"),
    })
}
