//! Limits the depth of a query's text and plan.
//!
//! The parser, the planner and evaluation all recurse on threads with small stacks, and a stack overflow kills the
//! process. So depth is checked before anything recurses. The text's depth is estimated from its tokens: a chain such
//! as `a + b + c` is as deep as it is long, whereas the list in `a IN (1, 2, 3)` adds the same depth at any length.
use crate::error::{Error, ErrorKind};
use crate::plan::expansion::too_large;
use crate::walk::{Walk, WalkPlan};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DataFusionResult;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

/// Maximum expression depth, in chained tokens.
const DEPTH_TOKENS_MAX: usize = 400;
/// Maximum plan depth, in operators.
const PLAN_DEPTH_MAX: usize = 200;
/// Maximum number of operators in a plan.
const PLAN_NODES_MAX: usize = 4_000;

/// Checks the depth of SQL text in one pass, without parsing it.
///
/// # Errors
/// [`ErrorKind::Limit`] if the query is too deep. Text that cannot be tokenised is left for the parser to report.
pub(crate) fn check_text(sql: &str) -> Result<(), Error> {
    match depth(&tokens(sql)) {
        ..=DEPTH_TOKENS_MAX => Ok(()),
        _ => Err(Error::new(ErrorKind::Limit, "the query is too deep: shorten its chains of operators, or use IN (…)")),
    }
}

fn tokens(sql: &str) -> Vec<Token> {
    let tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize().unwrap_or_default();
    tokens.into_iter().filter(|token| !matches!(token, Token::Whitespace(_))).collect()
}

/// The tokens between two brackets, or between `CASE` and `END`.
#[derive(Default)]
struct Level {
    is_case: bool,
    /// True in a `FROM` clause, where a comma is a join and so continues a chain. Elsewhere a comma separates.
    is_from: bool,
    /// The depth that set operations such as `UNION` add. They chain whole queries, so they add to the depth of every
    /// run in the level.
    links: usize,
    /// The length of the current *run*: the tokens since the last separator, such as a comma, `WHERE` or `THEN`.
    run: usize,
    /// The depth of the deepest level that is nested in the current run.
    below: usize,
    /// The depth of the deepest finished run.
    deepest: usize,
}

impl Level {
    /// Ends the current run.
    fn divide(&mut self) {
        self.deepest = self.deepest.max(self.run + self.below);
        self.run = 0;
        self.below = 0;
    }

    fn depth(mut self) -> usize {
        self.divide();
        self.links + self.deepest
    }
}

/// An upper bound on the depth of these tokens' parse tree, computed without recursion.
fn depth(tokens: &[Token]) -> usize {
    let mut outer: Vec<Level> = Vec::new();
    let mut level = Level::default();
    for (at, token) in tokens.iter().enumerate() {
        let keyword_at = |at: Option<usize>| match at.and_then(|at| tokens.get(at)) {
            Some(Token::Word(word)) => word.keyword,
            _ => Keyword::NoKeyword,
        };
        let keyword = keyword_at(Some(at));
        level.run += 1;
        match token {
            Token::LParen | Token::LBracket | Token::LBrace => {
                level.run += 1;
                outer.push(std::mem::take(&mut level));
            }
            Token::RParen | Token::RBracket | Token::RBrace => close(&mut level, &mut outer),
            Token::Comma if !level.is_from => level.divide(),
            _ => match keyword {
                Keyword::CASE => outer.push(std::mem::replace(&mut level, Level { is_case: true, ..Level::default() })),
                Keyword::END if level.is_case => close(&mut level, &mut outer),
                Keyword::WHEN | Keyword::THEN | Keyword::ELSE if level.is_case => level.divide(),
                Keyword::UNION | Keyword::INTERSECT | Keyword::EXCEPT | Keyword::MINUS => {
                    level.divide();
                    level.links += 2;
                    level.is_from = false;
                }
                // `a IS DISTINCT FROM b` continues the expression, as does `f(a) WITHIN GROUP (…)`.
                Keyword::FROM if keyword_at(at.checked_sub(1)) == Keyword::DISTINCT => (),
                Keyword::GROUP | Keyword::ORDER if keyword_at(Some(at + 1)) != Keyword::BY => (),
                Keyword::SELECT
                | Keyword::FROM
                | Keyword::WHERE
                | Keyword::GROUP
                | Keyword::HAVING
                | Keyword::ORDER
                | Keyword::LIMIT => {
                    level.divide();
                    level.is_from = keyword == Keyword::FROM;
                }
                _ => (),
            },
        }
    }
    while !outer.is_empty() {
        close(&mut level, &mut outer);
    }
    level.depth()
}

fn close(level: &mut Level, outer: &mut Vec<Level>) {
    if let Some(parent) = outer.pop() {
        let closed = std::mem::replace(level, parent);
        level.below = level.below.max(closed.depth());
    }
}

/// Checks a plan before anything else traverses it.
///
/// # Errors
/// [`ErrorKind::Limit`] if it is too deep or too large.
pub(crate) fn check_plan(plan: &LogicalPlan) -> Result<(), Error> {
    match count_nodes(plan, 1, &mut 0)? {
        TreeNodeRecursion::Stop => Err(too_large()),
        _ => Ok(()),
    }
}

/// Adds the operators of `plan`, which lies at `depth`, to `nodes`. Returns `Stop` as soon as a limit is exceeded. The
/// depth limit bounds this function's recursion.
fn count_nodes(plan: &LogicalPlan, depth: usize, nodes: &mut usize) -> DataFusionResult<TreeNodeRecursion> {
    *nodes += 1;
    if *nodes > PLAN_NODES_MAX || depth > PLAN_DEPTH_MAX {
        return Ok(TreeNodeRecursion::Stop);
    }
    let after_inputs = plan.walk_children(|input| count_nodes(input, depth + 1, nodes))?;
    after_inputs.visit_sibling(|| plan.walk_subqueries(|subquery| count_nodes(subquery, depth + 1, nodes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sql: &str, expected: usize) {
        assert_eq!(depth(&tokens(sql)), expected, "{sql}");
    }

    #[test]
    fn chains_are_deep_and_lists_are_not() {
        check("select a", 1);
        check("select a + b + c", 5);
        check("select a, b, c + d, e", 4);
        check("select a from b, c, d", 5);
        check("select a from b where c = 1 or d = 2 group by e, f order by g limit 1", 8);
        check("select a union select b union select c", 6);
        check("select f(a + b, c) + d", 9);
        check("select case when a then b + c when d then e else f end + g", 7);
        check("select a is distinct from b is distinct from c", 9);
        check("select a in (1, 2, 3, 4, 5, 6, 7, 8, 9)", 6);
        check("select ((a", 5);
        check("a)) end", 4);
        check("", 0);
    }
}
