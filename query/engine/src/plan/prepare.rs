//! Turns SQL text into a plan that is allowed to run. Anything but a query is refused, both as a statement and again as
//! a plan.
use crate::error::{Error, ErrorKind, advice};
use crate::plan::meaning::Scope;
use crate::plan::report_calls::{self, WrittenCall};
use crate::plan::workarounds::{self, replanning, syntax};
use crate::plan::{depth, dialect, expansion, hints, idioms, rules, show_functions, steps};
use datafusion::execution::context::SQLOptions;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::parser::Statement;

/// The longest SQL text that a query may have, in bytes.
pub const SQL_BYTES_MAX: usize = 64 * 1024;

/// A statement that may be planned, and the reports that it reads.
pub(super) struct Parsed {
    pub(super) statement: Statement,
    pub(super) calls: Vec<WrittenCall>,
}

/// Parses and checks a query.
///
/// # Errors
/// [`ErrorKind::Sql`] with the position, [`ErrorKind::ReadOnly`], or [`ErrorKind::Limit`] if the query is too long, too
/// deep or too large.
pub(super) fn parse(state: &SessionState, sql: &str) -> Result<Parsed, Error> {
    if sql.len() > SQL_BYTES_MAX {
        return Err(Error::new(ErrorKind::Limit, format!("the query is longer than {SQL_BYTES_MAX} bytes")));
    }
    depth::check_text(sql)?;
    let mut statement = dialect::statement(sql).map_err(|error| advice::if_promql(at_the_end(error, sql), sql))?;
    let query = dialect::query_in(&mut statement).ok_or_else(refused)?;
    let calls = report_calls::take(query);
    idioms::translate(query)?;
    expansion::check(query)?;
    syntax::check(query, state)?;
    show_functions::rewrite(query)?;
    Ok(Parsed { statement, calls })
}

/// Plans a statement that was parsed from `sql`. The reports that it reads must be in the session's catalog.
pub(super) async fn as_written(state: &SessionState, statement: Statement, sql: &str) -> Result<LogicalPlan, Error> {
    let plan = replanning::plan(state, statement, sql).await.map_err(|error| hints::explained(error, sql, state))?;
    let options = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    options.verify_plan(&plan).map_err(|_| refused())?;
    Ok(plan)
}

/// Applies the dialect's rules to the plan of a whole query. `materialized` names the steps that are declared so.
pub(super) fn with_rules(plan: LogicalPlan, materialized: &[String]) -> Result<LogicalPlan, Error> {
    let plan = steps::mark(plan, materialized)?;
    Ok(workarounds::as_written(rules::as_written(plan, &Scope::default())?.data)?)
}

/// Gives an unexpected end of input a position, which the parser does not.
fn at_the_end(error: Error, sql: &str) -> Error {
    if error.position.is_some() || !error.message.ends_with("EOF") {
        return error;
    }
    let sql = sql.trim_end();
    let last = sql.lines().next_back().unwrap_or_default();
    Error { position: Some((sql.lines().count() as u64, last.chars().count() as u64 + 1)), ..error }
}

fn refused() -> Error {
    Error::new(ErrorKind::ReadOnly, "only queries can be run: SELECT, EXPLAIN, DESCRIBE and SHOW")
}
