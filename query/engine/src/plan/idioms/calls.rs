//! Rewrites those operators and functions of Apache Hive's SQL that are only other spellings of metlog's, such as
//! `RLIKE`, `if` and `collect_list`. Hive's other functions are implemented in `functions::hive`.
use crate::error::{Error, ErrorKind};
use crate::functions::hive::dates::{Purpose, strftime_format};
use crate::walk;
use arrow::array::timezone::Tz;
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    Array, BinaryOperator, CaseWhen, CastKind, CharacterLength, DataType, DuplicateTreatment, Expr, Function,
    FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident, NullTreatment, ObjectName,
    TimezoneInfo, Value, Visit,
};
use regex::{Captures, Regex};
use std::mem::take;
use std::sync::LazyLock;

/// An expression with more nodes than this is never copied, since copies of copies would let a short query grow
/// exponentially.
const COPIED_PARTS_MAX: usize = 200;

/// Hive's names for our functions.
const SYNONYMS: [(&str, &str); 5] =
    [("ceiling", "ceil"), ("lcase", "lower"), ("mid", "substr"), ("sign", "signum"), ("ucase", "upper")];

/// The Hive functions that become SQL syntax (`CASE`, `IS NULL` or a cast), with their usage for error messages.
const SYNTAX: [(&str, &str); 5] = [
    ("date", "date(x)"),
    ("if", "if(condition, a, b)"),
    ("isnotnull", "isnotnull(x)"),
    ("isnull", "isnull(x)"),
    ("timestamp", "timestamp(x)"),
];

/// Translates the outermost operation of an expression.
pub(super) fn translate(expr: &mut Expr) -> Result<(), Error> {
    match expr {
        Expr::RLike { negated, expr: text, pattern, .. } => {
            unescape(pattern);
            let op = if *negated { BinaryOperator::PGRegexNotMatch } else { BinaryOperator::PGRegexMatch };
            *expr = Expr::BinaryOp { left: text.clone(), op, right: pattern.clone() };
        }
        // Inside a `[…]` literal, DataFusion cannot resolve the columns of an outer query.
        Expr::Array(list) if has_column(&list.elem) => *expr = plain_call("make_array", take(&mut list.elem)),
        // DataFusion checks a time zone only when it computes with it or prints it. A wrong zone in a key that is only
        // grouped or sorted by would go unnoticed.
        Expr::AtTimeZone { time_zone, .. } => {
            if let Some(zone) = text_in(time_zone).filter(|zone| zone.parse::<Tz>().is_err()) {
                return Err(invalid(format!("'{zone}' is not a time zone such as 'Asia/Tokyo' or '+09:00'")));
            }
        }
        Expr::BinaryOp { left, op: op @ (BinaryOperator::Arrow | BinaryOperator::LongArrow), right } => {
            if let Some(steps) = json_path(right)? {
                let function = if *op == BinaryOperator::Arrow { "json_get_json" } else { "json_get" };
                *expr = plain_call(function, [vec![Expr::clone(left)], steps].concat());
            }
        }
        // DataFusion ignores the length.
        Expr::Cast { expr: value, data_type: DataType::Varchar(length) | DataType::Char(length), .. } => {
            if let Some(CharacterLength::IntegerLength { length, .. }) = length {
                let length = Expr::value(Value::Number(length.to_string(), false));
                **value = plain_call("left", vec![cast(CastKind::Cast, value, DataType::Text), length]);
            }
        }
        Expr::Cast {
            expr: value, data_type: DataType::Decimal(_) | DataType::Numeric(_) | DataType::Dec(_), ..
        } => {
            quote_fraction(value);
        }
        Expr::Function(call) => match name(call).as_str() {
            "collect_list" => *expr = collected(call.clone(), None),
            "collect_set" => *expr = collected(call.clone(), Some(DuplicateTreatment::Distinct)),
            "count" => count_combinations(call),
            "explode" => call.name = object_name("unnest"),
            "from_unixtime" => {
                if let Some(text) = formatted_time(call)? {
                    *expr = text;
                }
            }
            "get_json_object" => *expr = json_object(call)?,
            "percentile" => *expr = percentiles(call, "percentile_cont")?,
            "percentile_approx" => *expr = percentiles(call, "approx_percentile_cont")?,
            "regexp_replace" => {
                arguments(call).into_iter().skip(2).take(1).for_each(close_group_numbers);
                replace_all(call);
            }
            "split" => arguments(call).into_iter().skip(1).for_each(unescape),
            "unix_timestamp" if arguments(call).is_empty() => call.args = list(vec![plain_call("now", Vec::new())]),
            other if other.starts_with("json_") => {
                if let [json, key] = &mut arguments(call)[..]
                    && let Some(steps) = json_path(key)?
                {
                    call.args = list([vec![Expr::clone(json)], steps].concat());
                }
            }
            other => {
                if let Some((_, ours)) = SYNONYMS.iter().find(|(hives, _)| *hives == other) {
                    call.name = object_name(ours);
                } else if let Some(syntax) = as_syntax(other, call)? {
                    *expr = syntax;
                }
            }
        },
        _ => (),
    }
    Ok(())
}

pub(super) fn has_column(items: &impl Visit) -> bool {
    walk::sql::any_expression(items, |expr| matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)))
}

/// Returns the `CASE`, `IS NULL` or cast that a call stands for, or `None` unless the function is in [`SYNTAX`].
fn as_syntax(name: &str, call: &mut Function) -> Result<Option<Expr>, Error> {
    let Some((_, usage)) = SYNTAX.iter().find(|(function, _)| *function == name) else { return Ok(None) };
    let given: Vec<Expr> = arguments(call).into_iter().map(|argument| argument.clone()).collect();
    let has_modifiers = |list: &FunctionArgumentList| list.duplicate_treatment.is_some() || !list.clauses.is_empty();
    let has_clauses = call.over.is_some()
        || call.filter.is_some()
        || call.null_treatment.is_some()
        || !call.within_group.is_empty()
        || call.parameters != FunctionArguments::None
        || matches!(&call.args, FunctionArguments::List(list) if has_modifiers(list));
    // Hive gives null for text that is not a time. But a bad constant, such as SQLite's 'now', should be an error.
    let kind = if matches!(given[..], [Expr::Value(_)]) { CastKind::Cast } else { CastKind::TryCast };
    Ok(Some(match (name, &given[..]) {
        _ if has_clauses => return Err(invalid(format!("{name} is no aggregate; usage: {usage}"))),
        ("date", [value]) => cast(kind, value, DataType::Date),
        ("timestamp", [value]) => cast(kind, value, DataType::Timestamp(None, TimezoneInfo::None)),
        ("if", [condition, then, otherwise]) => choice(condition.clone(), then.clone(), Some(otherwise.clone())),
        ("isnull", [value]) => Expr::IsNull(Box::new(value.clone())),
        ("isnotnull", [value]) => Expr::IsNotNull(Box::new(value.clone())),
        _ => return Err(invalid(format!("wrong arguments; usage: {usage}"))),
    }))
}

fn cast(kind: CastKind, value: &Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind, expr: Box::new(value.clone()), data_type, array: false, format: None }
}

/// Turns a constant with a fraction into a text, since it would lose digits as a double on its way to a decimal.
fn quote_fraction(constant: &mut Expr) {
    let written = match &*constant {
        Expr::Value(value) => value.to_string(),
        Expr::UnaryOp { op, expr } if matches!(**expr, Expr::Value(_)) => format!("{op}{expr}"),
        _ => return,
    };
    if written.contains('.') && written.parse::<f64>().is_ok() {
        *constant = Expr::value(Value::SingleQuotedString(written));
    }
}

/// Writes `$1_x` in a replacement as `${1}_x`. DataFusion would look for a group with the name `1_x`, and insert nothing.
fn close_group_numbers(replacement: &mut Expr) {
    static GROUP: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\$\$|\$([0-9]+)").expect("a constant pattern is valid"));
    if let Some(text) = text_in(replacement) {
        let closed = |found: &Captures| found.get(1).map_or("$$".to_owned(), |it| format!("${{{}}}", it.as_str()));
        *text = GROUP.replace_all(text, closed).into_owned();
    }
}

/// Undoes Hive's string escapes in a regular expression: Hive's users write the pattern `\d` as `'\\d'`.
fn unescape(pattern: &mut Expr) {
    if let Some(text) = text_in(pattern) {
        *text = text.replace(r"\\", r"\");
    }
}

/// Makes `regexp_replace` without flags replace every match, as in Hive. Flags without `g` still ask for only the first
/// match. They may be empty, which DataFusion takes only as no flags.
fn replace_all(call: &mut Function) {
    let mut given: Vec<Expr> = arguments(call).into_iter().map(|argument| argument.clone()).collect();
    if given.len() == 3 {
        given.push(Expr::value(Value::SingleQuotedString("g".to_owned())));
    } else if given.get_mut(3).and_then(text_in).is_some_and(|flags| flags.is_empty()) {
        given.remove(3);
    } else {
        return;
    }
    if let FunctionArguments::List(list) = &mut call.args {
        list.args = unnamed(given);
    }
}

/// Translates `collect_list` and `collect_set`. Unlike `array_agg`, these leave out nulls, and give an empty list if
/// nothing is left.
fn collected(mut call: Function, duplicates: Option<DuplicateTreatment>) -> Expr {
    call.name = object_name("array_agg");
    call.null_treatment = Some(NullTreatment::IgnoreNulls);
    if let FunctionArguments::List(list) = &mut call.args {
        list.duplicate_treatment = duplicates.or(list.duplicate_treatment);
    }
    plain_call("coalesce", vec![Expr::Function(call), Expr::Array(Array { elem: Vec::new(), named: false })])
}

/// Translates Hive's `count(DISTINCT a, b)`, which counts the combinations in which no value is null. It becomes a
/// distinct count of `row(a, b)`, with null in place of any row that contains a null.
fn count_combinations(call: &mut Function) {
    let is_distinct = matches!(&call.args, FunctionArguments::List(list)
        if list.args.len() > 1 && list.duplicate_treatment == Some(DuplicateTreatment::Distinct));
    if !is_distinct || !may_be_copied(&*call) {
        return;
    }
    let values: Vec<Expr> = arguments(call).into_iter().map(|value| value.clone()).collect();
    let both = |left, right| Expr::BinaryOp { left: Box::new(left), op: BinaryOperator::And, right: Box::new(right) };
    let is_whole = values.iter().map(|value| Expr::IsNotNull(Box::new(value.clone()))).reduce(both);
    if let Some(is_whole) = is_whole
        && let FunctionArguments::List(list) = &mut call.args
    {
        list.args = unnamed(vec![only_if(is_whole, plain_call("row", values))]);
    }
}

/// Builds `CASE WHEN condition THEN result END`.
pub(super) fn only_if(condition: Expr, result: Expr) -> Expr {
    choice(condition, result, None)
}

fn choice(condition: Expr, result: Expr, otherwise: Option<Expr>) -> Expr {
    Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: None,
        conditions: vec![CaseWhen { condition, result }],
        else_result: otherwise.map(Box::new),
    }
}

/// Translates `percentile` or `percentile_approx` into calls of `ours`, one for each fraction. Hive's third argument,
/// the size of the histogram, is ignored.
fn percentiles(call: &mut Function, ours: &str) -> Result<Expr, Error> {
    let given: Vec<Expr> = arguments(call).into_iter().map(|argument| argument.clone()).collect();
    let ([value, fractions] | [value, fractions, _]) = &given[..] else {
        return Err(invalid(format!("wrong arguments; usage: {}(x, fraction)", name(call))));
    };
    let percentile = |fraction: &Expr| {
        renamed(call, ours, vec![cast(CastKind::Cast, value, DataType::DoublePrecision), fraction.clone()])
    };
    Ok(match fractions {
        Expr::Array(list) if may_be_copied(&*call) => {
            Expr::Array(Array { elem: list.elem.iter().map(percentile).collect(), named: false })
        }
        one => percentile(one),
    })
}

/// Translates Hive's `from_unixtime(seconds, 'yyyy-MM-dd')`, which gives a text. Returns `None` for DataFusion's own
/// forms of the call, whose optional second argument is a time zone. Any other constant text is refused here, since
/// DataFusion would take it for a zone without a check.
fn formatted_time(call: &mut Function) -> Result<Option<Expr>, Error> {
    let given: Vec<Expr> = arguments(call).into_iter().map(|argument| argument.clone()).collect();
    let [seconds, second_argument] = &given[..] else { return Ok(None) };
    let Expr::Value(constant) = without_parentheses(second_argument) else { return Ok(None) };
    let Some(pattern) = constant.value.clone().into_string().filter(|text| text.parse::<Tz>().is_err()) else {
        return Ok(None);
    };
    let Some(format) = strftime_format(&pattern, Purpose::Print).ok().filter(|format| format.contains('%')) else {
        return Err(invalid(format!(
            "from_unixtime: '{pattern}' is neither a time zone such as 'Asia/Tokyo', nor a supported pattern such as \
             'yyyy-MM-dd HH:mm:ss'"
        )));
    };
    let time = renamed(call, "from_unixtime", vec![seconds.clone()]);
    Ok(Some(plain_call("to_char", vec![time, Expr::value(Value::SingleQuotedString(format))])))
}

/// Translates `get_json_object(json, '$.a[0]')` into `json_get(json, 'a', 0)`.
fn json_object(call: &mut Function) -> Result<Expr, Error> {
    let usage = || invalid("get_json_object takes a text and a constant path without *, such as '$.items[0].sku'");
    let [json, path] = <[&mut Expr; 2]>::try_from(arguments(call)).map_err(|_| usage())?;
    let steps = text_in(path).and_then(|path| json_steps(path)).ok_or_else(usage)?;
    let given = std::iter::once(json.clone()).chain(steps.into_iter().map(Expr::value)).collect();
    Ok(renamed(call, "json_get", given))
}

/// Returns the keys and indices that a constant key such as `'$.a[0]'` stands for, or `None` for a plain key.
fn json_path(key: &mut Expr) -> Result<Option<Vec<Expr>>, Error> {
    let Some(path) = text_in(key).filter(|key| key.starts_with("$.") || key.starts_with("$[")) else { return Ok(None) };
    let usage = || invalid(format!("'{path}' is not a path without *, such as '$.items[0].sku'"));
    Ok(Some(json_steps(path).ok_or_else(usage)?.into_iter().map(Expr::value).collect()))
}

/// Parses a path such as `$.items[0]['a.b']` into keys and indices.
fn json_steps(path: &str) -> Option<Vec<Value>> {
    let mut rest = path.strip_prefix('$')?;
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let step;
        if let Some(quoted) = rest.strip_prefix("['") {
            (step, rest) = quoted.split_once("']")?;
            steps.push(Value::SingleQuotedString(step.to_owned()));
        } else if let Some(index) = rest.strip_prefix('[').or_else(|| rest.strip_prefix(".[")) {
            (step, rest) = index.split_once(']')?;
            steps.push(Value::Number(step.parse::<u32>().ok()?.to_string(), false));
        } else {
            let keys = rest.strip_prefix('.')?;
            (step, rest) = keys.split_at(keys.find(['.', '[']).unwrap_or(keys.len()));
            if matches!(step, "" | "*") {
                return None;
            }
            steps.push(Value::SingleQuotedString(step.to_owned()));
        }
    }
    Some(steps)
}

pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Sql, message)
}

/// True if `sql` is small enough for a rewrite to repeat it: see [`COPIED_PARTS_MAX`].
pub(super) fn may_be_copied(sql: &impl Visit) -> bool {
    let mut parts = 0;
    !walk::sql::any_expression(sql, |_| {
        parts += 1;
        parts > COPIED_PARTS_MAX
    })
}

pub(super) fn name(call: &Function) -> String {
    call.name.to_string().to_ascii_lowercase()
}

/// Returns the arguments of a call, or an empty list unless all of them are plain expressions.
pub(super) fn arguments(call: &mut Function) -> Vec<&mut Expr> {
    let FunctionArguments::List(list) = &mut call.args else { return Vec::new() };
    let plain = list.args.iter_mut().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    plain.collect::<Option<_>>().unwrap_or_default()
}

pub(super) fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

pub(super) fn text_in(literal: &mut Expr) -> Option<&mut String> {
    let Expr::Value(value) = literal else { return None };
    let Value::SingleQuotedString(text) = &mut value.value else { return None };
    Some(text)
}

fn object_name(name: &str) -> ObjectName {
    ObjectName::from(vec![Ident::new(name)])
}

fn unnamed(arguments: Vec<Expr>) -> Vec<FunctionArg> {
    arguments.into_iter().map(|expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))).collect()
}

fn list(arguments: Vec<Expr>) -> FunctionArguments {
    FunctionArguments::List(FunctionArgumentList {
        duplicate_treatment: None,
        args: unnamed(arguments),
        clauses: Vec::new(),
    })
}

/// Builds a call of the function `name` with `arguments`, keeping the clauses of `call`, such as `FILTER` and `OVER`.
fn renamed(call: &Function, name: &str, arguments: Vec<Expr>) -> Expr {
    let mut call = Function { name: object_name(name), ..call.clone() };
    if let FunctionArguments::List(list) = &mut call.args {
        list.args = unnamed(arguments);
    }
    Expr::Function(call)
}

fn plain_call(name: &str, arguments: Vec<Expr>) -> Expr {
    Expr::Function(Function {
        name: object_name(name),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: list(arguments),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
