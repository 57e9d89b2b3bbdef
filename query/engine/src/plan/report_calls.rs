//! Finds the reports that a query reads. A *call* is one use of a report in `FROM`, with its arguments.
//!
//! DataFusion takes a table with arguments for a function. So the arguments become a part of the table's name:
//!
//! ```text
//! reports.revenue(currency => 'USD')    becomes    reports."revenue(currency => 'USD')" AS revenue
//! ```
use crate::plan::idioms::normalized;
use crate::scan::snapshot::CATALOG;
use crate::walk;
use datafusion::sql::sqlparser::ast::{
    FunctionArg, Ident, ObjectName, ObjectNamePart, Statement, TableAlias, TableFactor, VisitorMut,
};
use std::ops::ControlFlow;

/// The schema in which each report and each CSV file is a table.
pub(crate) const SCHEMA: &str = "reports";

/// A call, as it is written.
pub(crate) struct WrittenCall {
    /// The name under which the planner looks for the table.
    pub(crate) table: String,
    pub(crate) name: String,
    pub(crate) arguments: Vec<FunctionArg>,
    /// The line and column of the first such call.
    pub(crate) position: (u64, u64),
}

/// Turns each call into a plain table, and returns the different calls.
pub(crate) fn take(query: &mut Statement) -> Vec<WrittenCall> {
    let mut calls = Calls(Vec::new());
    _ = walk::sql::visit_mut(query, &mut calls);
    calls.0
}

struct Calls(Vec<WrittenCall>);

impl Calls {
    fn add(&mut self, name: &mut ObjectName, arguments: Vec<FunctionArg>) {
        let Some(report) = report_in(name) else { return };
        let start = name.0[0].as_ident().map(|first| first.span.start);
        let position = start.map_or((1, 1), |start| (start.line, start.column));

        let mut table = report.clone();
        if !arguments.is_empty() {
            table = format!("{report}({})", Vec::from_iter(arguments.iter().map(ToString::to_string)).join(", "));
            name.0.pop();
            name.0.push(ObjectNamePart::Identifier(Ident::with_quote('"', &table)));
        }
        if self.0.iter().all(|call| call.table != table) {
            self.0.push(WrittenCall { table, name: report, arguments, position });
        }
    }
}

impl VisitorMut for Calls {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, alias, args, .. } = table
            && let Some(report) = report_in(name)
        {
            let name_as_alias = Ident::with_quote('"', report);
            alias.get_or_insert(TableAlias { explicit: true, name: name_as_alias, columns: Vec::new(), at: None });
            self.add(name, args.take().map(|list| list.args).unwrap_or_default());
        }
        ControlFlow::Continue(())
    }

    /// `DESCRIBE` and `SHOW COLUMNS` name a table outside `FROM`.
    fn pre_visit_relation(&mut self, name: &mut ObjectName) -> ControlFlow<()> {
        self.add(name, Vec::new());
        ControlFlow::Continue(())
    }
}

/// Returns `x` for `reports.x` and `metlog.reports.x`.
fn report_in(name: &ObjectName) -> Option<String> {
    let parts: Vec<String> = name.0.iter().map(|part| part.as_ident().map(normalized)).collect::<Option<_>>()?;
    match &parts[..] {
        [schema, report] if schema == SCHEMA => Some(report.clone()),
        [catalog, schema, report] if catalog == CATALOG && schema == SCHEMA => Some(report.clone()),
        _ => None,
    }
}
