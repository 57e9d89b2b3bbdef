//! What peers are told of a query's conditions. Each translation keeps at least the rows that the condition does.
use crate::filter::{self, term};
use crate::scan::partition::{Hours, Pruning};
use crate::scan::time_range::Times;
use crate::scan::wanted::{argument, text, uncast};
use datafusion::catalog::Session;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, TableScan};
use metlog_model::table::{PARTITION_COLUMNS, Table};
use metlog_model::time::{Hour, TIMESTAMP_END, TIMESTAMP_MIN, rfc3339};

/// The column by which objects are partitioned.
const TIME: &str = "timestamp";
/// The map of a message.
const FIELDS: &str = "fields";
/// Conditions that are sent with one scan.
const FILTERS_MAX: usize = 8;

/// No scan of an optimised plan wants a row from after this time, in µs.
pub(crate) fn latest_time(plan: &LogicalPlan, state: &dyn Session) -> Result<i64> {
    let mut latest = i64::MIN;
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            latest = latest.max(latest_of_scan(scan, state)?);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(latest)
}

fn latest_of_scan(scan: &TableScan, state: &dyn Session) -> Result<i64> {
    let schema = scan.source.schema();
    let name = scan.table_name.table();
    if schema.column_with_name(TIME).is_none() {
        return Ok(if name == super::SENDERS || Table::from_name(name).is_some() { i64::MAX } else { i64::MIN });
    }
    let filters = unnormalize_cols(scan.filters.iter().cloned());
    let range = Times::of(TIME, &filters).range();
    let latest = range.map_or(i64::MAX, |(_, last)| last);
    let is_partition = |name: &str| PARTITION_COLUMNS.iter().any(|(column, _)| *column == name);
    if range.is_some() && !filters.iter().flat_map(Expr::column_refs).any(|column| is_partition(&column.name)) {
        return Ok(latest);
    }
    // Unstored rows are recent as a rule, so older bounds need not be exact.
    let now = Hour::of(chrono::Utc::now().timestamp_micros());
    let starts: Vec<Hour> = (0..48).chain((1..12).map(|step| 24 << step)).map(|back| Hour(now.0 - back)).collect();
    let onwards = |first: &Hour| Hours { first: *first, last: Hour::of(TIMESTAMP_END - 1) };
    let kept = Pruning::new(state, &schema, &filters).keep(starts.clone(), onwards)?;
    let pruned = starts.iter().filter(|start| !kept.contains(start));
    Ok(pruned.map(|start| start.start() - 1).fold(latest, i64::min))
}

/// Those of a scan's conditions that the filter language can express.
pub(super) fn filters(table: Table, filters: &[Expr]) -> Vec<String> {
    let columns = Columns(filter::names(table));
    let is_of_time = |filter: &&Expr| crate::scan::time_range::is_exact(table.definition().time, filter);
    let texts = filters.iter().filter(|filter| !is_of_time(filter)).filter_map(|filter| columns.translate(filter));
    texts.filter(|text| text.len() <= filter::FILTER_BYTES_MAX).take(FILTERS_MAX).collect()
}

/// See [`filter::names`].
struct Columns(Vec<String>);

impl Columns {
    fn translate(&self, filter: &Expr) -> Option<String> {
        match filter {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                Operator::And => match (self.translate(left), self.translate(right)) {
                    (Some(left), Some(right)) => Some(format!("( {left} ) and ( {right} )")),
                    (left, right) => left.or(right),
                },
                Operator::Or => Some(format!("{} or {}", self.translate(left)?, self.translate(right)?)),
                Operator::RegexMatch => {
                    let pattern = text(right)?;
                    let name = if pattern.starts_with("(?i)") { self.searched(left) } else { self.value(left) };
                    Some(term(&name?, "~", pattern))
                }
                _ => self.compare(left, *op, right).or_else(|| self.compare(right, op.swap()?, left)),
            },
            Expr::InList(list) if !list.negated && !list.list.is_empty() => {
                let terms = list.list.iter().map(|value| self.compare(&list.expr, Operator::Eq, value));
                Some(terms.collect::<Option<Vec<_>>>()?.join(" or "))
            }
            Expr::Like(like) if !like.negated && like.escape_char.is_none() => {
                let pattern = text(&like.pattern).filter(|pattern| !pattern.contains('\\'))?;
                let longest = pattern.split(['%', '_']).max_by_key(|part| part.len())?;
                let flags = if like.case_insensitive { "(?i)" } else { "" };
                Some(term(&self.searched(&like.expr)?, "~", &format!("{flags}{}", regex::escape(longest))))
            }
            Expr::ScalarFunction(call) => match (call.name(), call.args.as_slice()) {
                ("contains", [value, part]) => Some(term(&self.value(value)?, "~", &regex::escape(text(part)?))),
                ("array_has", [list, item])
                    if argument("map_values", uncast(list)).is_some_and(|map| map == FIELDS) =>
                {
                    Some(term("any_field", "=", text(item)?))
                }
                ("array_has", [list, item]) => Some(term(self.list(list)?, "=", text(item)?)),
                _ => None,
            },
            _ => None,
        }
    }

    fn compare(&self, value: &Expr, op: Operator, constant: &Expr) -> Option<String> {
        let Expr::Literal(literal, _) = constant else { return None };
        let is_equality = matches!(op, Operator::Eq | Operator::NotEq);
        if !is_equality && !matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq) {
            return None;
        }
        let constant = match literal {
            ScalarValue::TimestampMicrosecond(Some(time), _) if (TIMESTAMP_MIN..TIMESTAMP_END).contains(time) => {
                rfc3339(*time)
            }
            number if number.data_type().is_integer() && !number.is_null() => number.to_string(),
            // The filter language orders a map's values as numbers, and SQL as text.
            _ => text(constant).filter(|_| is_equality)?.to_owned(),
        };
        Some(term(&self.value(value)?, &op.to_string(), &constant))
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|known| known == name)
    }

    /// A column, or a map with its key.
    fn value(&self, expr: &Expr) -> Option<String> {
        match expr {
            Expr::Column(column) => self.has(&column.name).then(|| column.name.clone()),
            Expr::ScalarFunction(call) if call.name() == "get_field" => {
                let [Expr::Column(map), key] = call.args.as_slice() else { return None };
                self.has(&format!("{}.<key>", map.name)).then_some(format!("{}.{}", map.name, text(key)?))
            }
            _ => None,
        }
    }

    /// The same, or `text` for the exception of a message, if case may be ignored.
    fn searched(&self, expr: &Expr) -> Option<String> {
        let is_exception = argument("exception_text", expr).is_some_and(|map| map == FIELDS);
        self.value(expr).or_else(|| is_exception.then(|| "text".to_owned()))
    }

    fn list<'e>(&self, expr: &'e Expr) -> Option<&'e str> {
        let Expr::Column(column) = uncast(expr) else { return None };
        column.name.strip_suffix('s').filter(|item| self.has(item))
    }
}
