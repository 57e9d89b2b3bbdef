//! Lists the clauses that DataFusion parses but never plans, each with what to write instead. A query with such a
//! clause is refused, since the result would silently differ from what was asked for.
//!
//! Ignored clauses that cannot change a result are allowed: hints in comments, and `GLOBAL` before a join.
use datafusion::execution::session_state::SessionState;
use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments,
    GroupByExpr, NamedWindowExpr, PipeOperator, Query, Select, SelectItem, TableAlias, TableFactor, WindowType,
};

/// A clause, and what to write instead.
pub(super) type Refusal = (&'static str, &'static str);

const SETTINGS: Refusal = ("SETTINGS", "the limits of queries are in the server's configuration");
const BASE_WINDOW: Refusal = ("extending this window", "write its PARTITION BY and ORDER BY inside OVER (…)");

pub(super) fn in_query(query: &Query) -> Option<Refusal> {
    let mut steps = query.with.iter().flat_map(|with| &with.cte_tables);
    Some(match query {
        Query { settings: Some(_), .. } => SETTINGS,
        Query { format_clause: Some(_), .. } | Query { for_clause: Some(_), .. } => {
            ("FORMAT or FOR after a query", "choose the format with --format, or in the request")
        }
        _ if !query.locks.is_empty() => ("FOR UPDATE or FOR SHARE", "leave it out, since rows never change"),
        _ if query.pipe_operators.iter().any(sorts_groups) => ("ASC or DESC in AGGREGATE", "add |> ORDER BY"),
        _ if steps.clone().any(|step| step.from.is_some()) => ("FROM directly after WITH", "begin with SELECT"),
        _ => return steps.find_map(|step| in_alias(&step.alias)),
    })
}

fn sorts_groups(operator: &PipeOperator) -> bool {
    let PipeOperator::Aggregate { full_table_exprs, group_by_expr } = operator else { return false };
    full_table_exprs.iter().chain(group_by_expr).any(|column| column.order_by.asc.is_some())
}

pub(super) fn in_select(select: &Select) -> Option<Refusal> {
    let (GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers)) = &select.group_by;
    let has_pattern = |item: &SelectItem| match item {
        SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) => options.opt_ilike.is_some(),
        _ => false,
    };
    let has_base = |it: &NamedWindowExpr| matches!(it, NamedWindowExpr::WindowSpec(it) if it.window_name.is_some());
    Some(match select {
        Select { prewhere: Some(_), .. } => ("PREWHERE", "use WHERE"),
        _ if !select.connect_by.is_empty() => ("CONNECT BY", "use WITH RECURSIVE"),
        _ if !modifiers.is_empty() => ("this modifier of GROUP BY", "use GROUP BY ROLLUP (…) or GROUPING SETS (…)"),
        _ if !select.lateral_views.is_empty() => ("this LATERAL VIEW", "use explode(list) or explode(map)"),
        _ if select.projection.iter().any(has_pattern) => ("ILIKE after *", "name the columns"),
        _ if select.named_window.iter().any(|window| has_base(&window.1)) => BASE_WINDOW,
        _ => return None,
    })
}

pub(super) fn in_table(table: &TableFactor) -> Option<Refusal> {
    use TableFactor::{Derived, Function, NestedJoin, Table, UNNEST};
    Some(match table {
        Table { sample: Some(_), .. } | Derived { sample: Some(_), .. } => ("TABLESAMPLE", "use WHERE random() < 0.1"),
        Table { with_ordinality: true, .. }
        | Function { with_ordinality: true, .. }
        | UNNEST { with_ordinality: true, .. } => ("WITH ORDINALITY", "use row_number() OVER ()"),
        UNNEST { with_offset: true, .. } => ("WITH OFFSET", "use row_number() OVER ()"),
        Table { partitions, .. } if !partitions.is_empty() => ("PARTITION", "filter on `dt` and `hour`"),
        Table { with_hints, .. } if !with_hints.is_empty() => ("WITH (…) after a table", "leave it out"),
        Table { args: Some(arguments), .. } if arguments.settings.is_some() => SETTINGS,
        Function { args, .. } if args.iter().any(|it| !matches!(it, FunctionArg::Unnamed(_))) => {
            ("a named argument of a table function", "give the arguments in their order")
        }
        Table { alias, .. }
        | Derived { alias, .. }
        | Function { alias, .. }
        | UNNEST { alias, .. }
        | NestedJoin { alias, .. } => {
            return in_alias(alias.as_ref()?);
        }
        TableFactor::Pivot { .. } => ("PIVOT", "use an aggregate with FILTER (WHERE …) for each column"),
        _ => ("this kind of table", "use a table, a subquery, VALUES or unnest(list)"),
    })
}

fn in_alias(alias: &TableAlias) -> Option<Refusal> {
    let has_types = alias.columns.iter().any(|column| column.data_type.is_some());
    has_types.then_some(("a type in a list of column names", "use CAST"))
}

pub(super) fn in_expression(expr: &Expr, state: &SessionState) -> Option<Refusal> {
    match expr {
        Expr::Function(call) => in_call(call, state),
        Expr::Collate { .. } => Some(("COLLATE", "use lower(text) to ignore case")),
        Expr::Trim { trim_characters: Some(texts), .. } if texts.len() > 1 => {
            Some(("trim with more than two arguments", "put all the characters into one text"))
        }
        _ => None,
    }
}

fn in_call(call: &Function, state: &SessionState) -> Option<Refusal> {
    let (clauses, is_distinct) = match &call.args {
        FunctionArguments::List(list)
            if matches!(list.args[..], [FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_))]) =>
        {
            return Some(("table.* as an argument", "use *, or a column of that table"));
        }
        FunctionArguments::List(list)
            if list.duplicate_treatment == Some(DuplicateTreatment::Distinct)
                && matches!(list.args[..], [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]) =>
        {
            return Some(("DISTINCT * as an argument", "use SELECT DISTINCT * in a subquery"));
        }
        FunctionArguments::List(list) => (&list.clauses[..], list.duplicate_treatment.is_some()),
        FunctionArguments::Subquery(_) => return Some(("a query as an argument", "use (SELECT array_agg(…) …)")),
        FunctionArguments::None => return None,
    };
    let is_for_groups = is_distinct
        || !clauses.is_empty()
        || !call.within_group.is_empty()
        || call.filter.is_some()
        || call.over.is_some()
        || call.null_treatment.is_some();
    let is_scalar = || {
        let name = call.name.to_string().to_lowercase();
        name == "unnest" || state.scalar_functions().contains_key(name.trim_matches(['"', '`']))
    };
    Some(match &call.over {
        _ if call.parameters != FunctionArguments::None => ("a second list of arguments", "put them all into one"),
        _ if is_for_groups && is_scalar() => (
            "DISTINCT, ORDER BY, FILTER, IGNORE NULLS or OVER with a function that is no aggregate",
            "move it to the aggregate, as in round(avg(x) OVER (…))",
        ),
        None if drops_first_argument(call) => {
            ("a percentile of one value in the order of another", "leave out ORDER BY")
        }
        Some(WindowType::WindowSpec(window)) if window.window_name.is_some() => BASE_WINDOW,
        Some(_) if clauses.iter().any(|clause| matches!(clause, FunctionArgumentClause::OrderBy(_))) => {
            ("ORDER BY among the arguments of a window function", "put it inside OVER (…)")
        }
        _ => return None,
    })
}

/// True for a call such as `percentile_cont(x, 0.5 ORDER BY y)`, which DataFusion would compute as a percentile of `y`
/// (datafusion#24411).
fn drops_first_argument(call: &Function) -> bool {
    let FunctionArguments::List(list) = &call.args else { return false };
    let [FunctionArgumentClause::OrderBy(keys)] = &list.clauses[..] else { return false };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(value)), _, ..] = &list.args[..] else { return false };
    let name = call.name.to_string().to_lowercase();
    (name.contains("percentile_cont") || name == "quantile_cont") && keys.iter().any(|key| key.expr != *value)
}
