//! Plans a query together with the reports that it reads as tables.
//!
//! Each report's SQL is planned alone, and becomes a view in the schema `reports`. DataFusion copies a view's plan to
//! where it is used, as it does for a step of `WITH`. The dialect's rules and the optimiser then see one plan, which is
//! that of the query written out: it reads the same objects, and its tables hide the same rows from a restricted reader.
//!
//! Planned alone, a report cannot see the names of its caller's steps, and an error has a line in the report's own text.
use super::prepare::{self, Parsed};
use super::report_calls::{SCHEMA, WrittenCall};
use super::{dialect, idioms};
use crate::error::{Error, ErrorKind};
use crate::scan::snapshot::CATALOG;
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, SchemaRef};
use arrow::util::display::array_value_to_string;
use datafusion::catalog::{MemTable, MemorySchemaProvider, SchemaProvider};
use datafusion::common::{ScalarValue, TableReference};
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::error::DataFusionError;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use datafusion::sql::sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, Value};
use futures::FutureExt;
use futures::future::BoxFuture;
use regex::Regex;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, LazyLock};

/// How many reports can be nested in each other.
const DEPTH_MAX: usize = 16;
/// The most different calls in one query, with those inside its reports.
const CALLS_MAX: usize = 100;

/// Matches a report's name that needs quotes, and has none.
static HYPHENATED: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?i)\breports\.(\w+(?:-\w+)+)").expect("a constant pattern is valid"));

/// The time range and zone that a query passes on to the reports that it reads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeFrame {
    /// The start and the end, in µs. With `None`, a report uses its own range.
    pub range: Option<(i64, i64)>,
    /// A name such as `Europe/Berlin`. `None` means UTC.
    pub zone: Option<String>,
}

/// One use of a report as a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportCall {
    /// The name after `reports.`.
    pub name: String,
    /// The name and the text of each argument. A list repeats its name.
    pub arguments: Vec<(String, String)>,
    /// The caller's time range and zone.
    pub frame: TimeFrame,
}

/// What a call stands for.
pub(crate) struct Found {
    /// The file, or the name of a report that has none.
    pub(crate) origin: String,
    pub(crate) body: Body,
}

pub(crate) enum Body {
    /// SQL without parameters, and the frame for the reports that it reads in turn.
    Sql(String, TimeFrame),
    Rows(SchemaRef, Vec<RecordBatch>),
}

/// Looks up the reports of one query.
pub(crate) trait Lookup: Sync {
    /// The range and zone of the query itself.
    fn frame(&self) -> &TimeFrame;

    fn find(&self, call: ReportCall) -> BoxFuture<'_, Result<Arc<Found>, Error>>;
}

/// Parses and checks a query, and returns the unoptimised logical plan with the dialect's rules applied.
///
/// # Errors
/// As for [`prepare::parse`], and if a report is missing or invalid.
pub(crate) async fn plan(state: &SessionState, sql: &str, lookup: &dyn Lookup) -> Result<LogicalPlan, Error> {
    let mut planner = Planner { state, lookup, open: Vec::new(), views: Vec::new(), materialized: Vec::new() };
    let plan = planner.as_written(sql, lookup.frame()).await?;

    prepare::with_rules(plan, &planner.materialized).map_err(|error| {
        // The rules run once, on the whole plan. If a report breaks one by itself, say which report that is.
        let blame = |view: &View| Some(within(&view.origin, prepare::with_rules(view.plan.clone(), &[]).err()?));
        planner.views.iter().find_map(blame).unwrap_or(error)
    })
}

struct Planner<'a> {
    state: &'a SessionState,
    lookup: &'a dyn Lookup,
    /// The origins of the reports that are being planned, outermost first.
    open: Vec<String>,
    /// The calls that have been planned. A report comes after those that it reads.
    views: Vec<View>,
    /// The names of the steps that any of the texts declares `AS MATERIALIZED`.
    materialized: Vec<String>,
}

struct View {
    call: ReportCall,
    origin: String,
    plan: LogicalPlan,
}

impl Planner<'_> {
    /// Plans the SQL of the query or of a report, without the dialect's rules.
    fn as_written<'p>(&'p mut self, sql: &'p str, frame: &'p TimeFrame) -> BoxFuture<'p, Result<LogicalPlan, Error>> {
        async move {
            let Parsed { statement, calls } =
                prepare::parse(self.state, sql).map_err(|error| with_quotes(error, sql))?;
            self.materialized.extend(dialect::materialized_steps(sql));

            if !calls.is_empty() {
                let schema = MemorySchemaProvider::new();
                for call in calls {
                    let plan = self.view(&call, frame).await;
                    let plan = plan.map_err(|error| Error { position: Some(call.position), ..error })?;
                    schema.register_table(call.table, Arc::new(ViewTable::new(plan, None)))?;
                }
                // This replaces the schema of the inner reports, whose plans no longer need it.
                if let Some(catalog) = self.state.catalog_list().catalog(CATALOG) {
                    catalog.register_schema(SCHEMA, Arc::new(schema))?;
                }
            }
            prepare::as_written(self.state, statement, sql).await
        }
        .boxed()
    }

    /// Returns the plan of a call. Equal calls share one allocation, by which [`super::steps`] gives them the same rows.
    async fn view(&mut self, written: &WrittenCall, frame: &TimeFrame) -> Result<LogicalPlan, Error> {
        let arguments = arguments(self.state, written).await?;
        let call = ReportCall { name: written.name.clone(), arguments, frame: frame.clone() };
        if let Some(view) = self.views.iter().find(|view| view.call == call) {
            return Ok(view.plan.clone());
        }
        if self.views.len() >= CALLS_MAX {
            return Err(Error::new(ErrorKind::Limit, format!("the query reads more than {CALLS_MAX} reports")));
        }

        let found = self.lookup.find(call.clone()).await?;
        let plan = match &found.body {
            Body::Sql(sql, frame) => self.of_report(&found.origin, sql, frame).await?,
            Body::Rows(schema, batches) => {
                let rows = provider_as_source(Arc::new(MemTable::try_new(Arc::clone(schema), vec![batches.clone()])?));
                // Later rewrites know a stored table by its name, and must not take `messages.csv` for one.
                let name = TableReference::bare(format!("{SCHEMA} {}", call.name));
                LogicalPlanBuilder::scan(name, rows, None)?.build()?
            }
        };
        let plan = LogicalPlanBuilder::from(plan).alias(TableReference::bare(call.name.as_str()))?.build()?;
        self.views.push(View { call, origin: found.origin.clone(), plan: plan.clone() });
        Ok(plan)
    }

    async fn of_report(&mut self, origin: &str, sql: &str, frame: &TimeFrame) -> Result<LogicalPlan, Error> {
        if let Some(at) = self.open.iter().position(|open| open == origin) {
            let cycle = self.open[at..].join(" reads ");
            return Err(invalid(format!("reports cannot form a cycle: {cycle} reads {origin}")));
        }
        if self.open.len() >= DEPTH_MAX {
            return Err(Error::new(ErrorKind::Limit, format!("more than {DEPTH_MAX} reports are nested")));
        }

        self.open.push(origin.to_owned());
        let plan = self.as_written(sql, frame).await.map_err(|error| within(origin, error))?;
        self.open.pop();
        match plan {
            LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) | LogicalPlan::DescribeTable(_) => {
                Err(within(origin, invalid("only a SELECT can be a table".to_owned())))
            }
            plan => Ok(plan),
        }
    }
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::Sql, message)
}

/// Says in which report an error is. The column is left out, because the values of parameters have moved it.
fn within(origin: &str, error: Error) -> Error {
    let line = error.position.map(|(line, _)| format!(", line {line} of its query")).unwrap_or_default();
    Error::new(error.kind, format!("{origin}{line}: {}", error.message))
}

fn with_quotes(error: Error, sql: &str) -> Error {
    match HYPHENATED.captures(sql).filter(|_| error.kind == ErrorKind::Sql) {
        Some(found) => Error { message: format!("{}; write {SCHEMA}.\"{}\"", error.message, &found[1]), ..error },
        None => error,
    }
}

/// Returns a call's arguments as a reader would type them into the report's form.
async fn arguments(state: &SessionState, call: &WrittenCall) -> Result<Vec<(String, String)>, Error> {
    let mut texts = Vec::new();
    for argument in &call.arguments {
        let FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } = argument else {
            return Err(invalid(format!(
                "a report's arguments have names: write {SCHEMA}.{}(name => value)",
                call.name
            )));
        };
        let values = match value {
            Expr::Array(list) => &list.elem[..],
            Expr::Tuple(list) => &list[..],
            one => std::slice::from_ref(one),
        };
        if values.is_empty() {
            return Err(invalid(format!("{name}: the list needs a value")));
        }
        for value in values {
            let refused = |why: &str| invalid(format!("{name} must be a constant other than null{why}"));
            let text = text_of(state, value).await.map_err(|error| refused(&format!(": {}", error.message)))?;
            texts.push((idioms::normalized(name), text.ok_or_else(|| refused(""))?));
        }
    }
    Ok(texts)
}

/// Computes an argument. Returns `None` if it is null, or not a constant.
async fn text_of(state: &SessionState, value: &Expr) -> Result<Option<String>, Error> {
    if let Expr::Value(value) = value
        && let Value::SingleQuotedString(text) | Value::Number(text, _) = &value.value
    {
        return Ok(Some(text.clone()));
    }

    let sql = format!("select {value} as argument");
    let plan = prepare::as_written(state, prepare::parse(state, &sql)?.statement, &sql).await?;
    let columns = state.optimize(&prepare::with_rules(plan, &[])?)?.expressions();
    let constant = columns.into_iter().next().and_then(|column| column.unalias().as_literal().cloned());
    let Some(constant) = constant.filter(|constant| !constant.is_null()) else { return Ok(None) };

    if let ScalarValue::IntervalMonthDayNano(Some(length)) = constant
        && length.months == 0
    {
        return Ok(Some(format!("{}s", i64::from(length.days) * 86_400 + length.nanoseconds / 1_000_000_000)));
    }
    let text = array_value_to_string(&constant.to_array()?, 0).map_err(DataFusionError::from)?;
    // In SQL, a timestamp without a zone is in UTC.
    Ok(Some(if matches!(constant.data_type(), DataType::Timestamp(_, None)) { format!("{text}Z") } else { text }))
}
