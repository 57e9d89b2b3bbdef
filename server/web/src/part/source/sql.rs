//! Finds the table and the condition in a user's SQL, and writes a query for the rows behind one result row.
//!
//! ```text
//! query:      select type as t, count(*) from messages where severity <= 3 group by 1
//! result row: t = 'login'
//! condition:  (severity <= 3) and type = 'login'
//! ```
use crate::request::RequestContext;
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_reports::parameter::names;
use sqlparser::dialect::GenericDialect;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, Tokenizer};

/// The most rows that a link to Explore, the page for running queries, lists.
const ROWS_MAX: usize = 1_000;

/// The keywords that can follow a condition.
const ENDS: [Keyword; 9] = [
    Keyword::GROUP,
    Keyword::HAVING,
    Keyword::WINDOW,
    Keyword::QUALIFY,
    Keyword::ORDER,
    Keyword::LIMIT,
    Keyword::UNION,
    Keyword::EXCEPT,
    Keyword::INTERSECT,
];

/// The only table that a query reads, with the condition and the select list of that read.
#[derive(Debug)]
pub(super) struct Source {
    table: Table,
    /// The text after `where`, with `:from` and `:to` not yet filled in.
    condition: String,
    /// The items of the select list.
    selected: Vec<Vec<Token>>,
}

impl Source {
    /// Finds the source of a query. Returns `None` for a query that reads several tables or none, or that gives the
    /// table an alias.
    pub(super) fn from_sql(sql: &str) -> Option<Source> {
        // Keep the escapes in strings, so that the tokens can be written back unchanged.
        let tokens = Tokenizer::new(&GenericDialect {}, sql).with_unescape(false).tokenize().ok()?;
        // `words` has the positions of the tokens other than white space. `reads` finds each `from` or `join` that
        // names one of metlog's tables.
        let words: Vec<usize> = (0..tokens.len()).filter(|at| !is_space(&tokens[*at])).collect();
        let mut reads = words.windows(2).enumerate().filter_map(|(nth, pair)| match &tokens[pair[1]] {
            Token::Word(name) if is_any(&tokens[pair[0]], &[Keyword::FROM, Keyword::JOIN]) => {
                Some((nth, Table::from_name(&name.value.to_lowercase())?))
            }
            _ => None,
        });
        let ((from, table), None) = (reads.next()?, reads.next()) else { return None };
        let after = &tokens[words.get(from + 2).copied().unwrap_or(tokens.len())..];
        let is_end = |token: &Token| is_any(token, &ENDS) || matches!(token, Token::RParen | Token::SemiColon);
        let condition = match after.split_first() {
            Some((first, rest)) if is_any(first, &[Keyword::WHERE]) => written(&rest[..outermost(rest.iter(), is_end)]),
            Some((first, _)) if !is_end(first) => return None,
            _ => "true".to_owned(),
        };
        // Walk back from `from` to its `select`, and split the list in between at its outermost commas.
        let before = &tokens[..words[from]];
        let length = outermost(before.iter().rev(), |token| is_any(token, &[Keyword::SELECT, Keyword::DISTINCT]));
        let mut list = &before[before.len() - length..];
        let mut selected = Vec::new();
        while !list.is_empty() {
            let (item, rest) = list.split_at(outermost(list.iter(), |token| *token == Token::Comma));
            selected.push(item.to_vec());
            list = rest.get(1..).unwrap_or_default();
        }
        Some(Source { table, condition, selected })
    }

    /// Returns the condition for the table's rows behind one result row, which `values` gives as pairs of a column and
    /// a value. A column that an outer query computes is ignored.
    fn narrowed(&self, values: &[(&str, &str)]) -> String {
        let equal = |(column, value): &(&str, &str)| {
            let expression = self.expression(column)?;
            let literal = string(value);
            // A value of `unnest(list)` comes from the rows whose list contains it. An empty value may stand for null.
            Some(match expression.get(..7).filter(|start| start.eq_ignore_ascii_case("unnest(")) {
                Some(_) => format!("array_has({}, {literal})", &expression[6..]),
                None if value.is_empty() => format!("coalesce(cast({expression} as varchar), '') = ''"),
                None if expression.contains(' ') => format!("({expression}) = {literal}"),
                None => format!("{expression} = {literal}"),
            })
        };
        let all = std::iter::once(format!("({})", self.condition)).chain(values.iter().filter_map(equal));
        all.collect::<Vec<_>>().join(" and ")
    }

    /// Returns the expression that the select list names `column`: `type` for `t` in `select type as t`.
    fn expression(&self, column: &str) -> Option<String> {
        self.selected.iter().find_map(|item| {
            let mut words = (0..item.len()).rev().filter(|at| !is_space(&item[*at]));
            let Token::Word(name) = &item[words.next()?] else { return None };
            let end = match words.next() {
                Some(at) => is_any(&item[at], &[Keyword::AS]).then_some(at)?,
                None => item.len(),
            };
            name.value.eq_ignore_ascii_case(column).then(|| written(&item[..end]))
        })
    }

    /// Returns the URL that lists the rows that [`Source::narrowed`] selects.
    pub(super) fn link(&self, request: &RequestContext, values: &[(&str, &str)]) -> String {
        let condition = self.narrowed(values);
        if self.table == Table::Messages {
            request.link_with_range("/messages", &[("where", &condition)])
        } else {
            in_explore(request, self.table, &condition)
        }
    }
}

/// The tables that have too many columns to show all. Each has the columns to show, and its own condition for the time
/// range if the usual one does not fit.
const LISTINGS: [(Table, &str, Option<&str>); 2] = [
    (Table::Spans, "timestamp, service, name, status, duration_nanos / 1e6 as ms, trace_id", None),
    (
        Table::Metrics,
        "timestamp, window_seconds, name, tags, hostname, count, sum, min, max, value",
        Some("timestamp > :from and timestamp <= :to"),
    ),
];

/// Returns the URL of an Explore query for a table's rows that are in the time range and meet a condition.
pub(crate) fn in_explore(request: &RequestContext, table: Table, condition: &str) -> String {
    let time = table.definition().time;
    let ordinary = format!("{time} >= :from and {time} < :to");
    let listing = LISTINGS.iter().find(|(listed, ..)| *listed == table);
    let (columns, range) = listing.map_or(("*", None), |(_, columns, range)| (*columns, *range));
    let range = range.unwrap_or(&ordinary);
    let range = if names(condition).contains(&"from") { String::new() } else { format!("{range} and ") };
    let sql = format!(
        "select {columns}\nfrom {}\nwhere {range}{condition}\norder by {time} desc\nlimit {ROWS_MAX}",
        table.name()
    );
    request.link_with_range("/explore", &[("sql", &sql)])
}

/// Like [`in_explore`], for the rows of a report.
pub(crate) fn report_in_explore(request: &RequestContext, report: &str, condition: &str) -> String {
    let rows = metlog_reports::chart::rows_of_report(report);
    let sql = format!("select *\nfrom {rows} and ({condition})\norder by timestamp desc\nlimit {ROWS_MAX}");
    request.link_with_range("/explore", &[("sql", &sql)])
}

fn is_space(token: &Token) -> bool {
    matches!(token, Token::Whitespace(_))
}

fn is_any(token: &Token, keywords: &[Keyword]) -> bool {
    matches!(token, Token::Word(word) if keywords.contains(&word.keyword))
}

/// Returns the index of the first token that is outside all brackets and that `is_wanted` accepts, or else the number
/// of tokens. The tokens may be in reverse order.
fn outermost<'t>(tokens: impl Iterator<Item = &'t Token>, is_wanted: impl Fn(&Token) -> bool) -> usize {
    let mut depth = 0_i32;
    let is_before = |token: &&Token| {
        let is_found = depth == 0 && is_wanted(token);
        depth += i32::from(matches!(token, Token::LParen | Token::LBracket));
        depth -= i32::from(matches!(token, Token::RParen | Token::RBracket));
        !is_found
    };
    tokens.take_while(is_before).count()
}

/// Writes tokens back as one line of SQL, without comments.
fn written(tokens: &[Token]) -> String {
    let runs = tokens.split(is_space).filter(|run| !run.is_empty());
    runs.map(|run| run.iter().map(ToString::to_string).collect::<String>()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_condition_and_what_a_column_was_computed_from() {
        for (sql, column, value, expected) in [
            ("select type, count(*) from messages group by 1", "type", "it's", "(true) and type = 'it''s'"),
            (
                "select * from (select coalesce(fields['a'], ',') as \"k\", count(*) filter (where x) as n FROM Messages\n\
                 where timestamp >= :from -- why\n and (payload = 'a''''b ) group  by \\' or pid in (1, 2))) order by 1",
                "k",
                "v",
                "(timestamp >= :from and (payload = 'a''''b ) group  by \\' or pid in (1, 2))) \
                 and (coalesce(fields['a'], ',')) = 'v'",
            ),
            ("select unnest(tokens) as t from messages where a;", "t", "v", "(a) and array_has((tokens), 'v')"),
            ("select distinct pid from messages", "pid", "", "(true) and coalesce(cast(pid as varchar), '') = ''"),
            ("select upper(a) as b from (select name as a from spans where c)", "b", "V", "(c)"),
        ] {
            assert_eq!(Source::from_sql(sql).unwrap().narrowed(&[(column, value)]), expected);
        }
    }

    #[test]
    fn a_query_without_one_plain_table_has_no_source() {
        for sql in [
            "select 1",
            "select 'from messages'",
            "select * from messages m where m.pid = 1",
            "select * from messages, spans",
            "select * from messages join spans on true",
            "select * from messages where pid in (select 1 from spans)",
            "select 'open",
        ] {
            assert!(Source::from_sql(sql).is_none(), "{sql}");
        }
    }
}
