//! Parses SQL in DataFusion's generic dialect, with PostgreSQL's precedence for `->`, `->>`, `@>` and
//! `IS DISTINCT FROM`.
//!
//! The dialect also accepts some syntax that the generic parser rejects: `AS MATERIALIZED`, `array(1, 2)` and `DIV`
//! from Apache Hive's SQL, and grouping keys such as `ROLLUP ((a + b) / 2)`.
use crate::error::{Error, ErrorKind};
use datafusion::error::DataFusionError;
use datafusion::sql::parser::{DFParser, DFParserBuilder, Statement};
use datafusion::sql::sqlparser::ast::{Array, BinaryOperator, Expr, ExprWithAlias, Statement as Sql};
use datafusion::sql::sqlparser::dialect::{Dialect, GenericDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, Whitespace};
use std::any::TypeId;

/// Parses exactly one statement.
///
/// # Errors
/// [`ErrorKind::Sql`] for a syntax error, or unless there is exactly one statement.
pub(crate) fn statement(sql: &str) -> Result<Statement, Error> {
    let mut statements = parser(sql)?.parse_statements()?;
    match statements.pop_front() {
        Some(only) if statements.is_empty() => Ok(only),
        Some(_) => Err(Error::new(ErrorKind::Sql, "only a single SQL statement can be run at a time")),
        None => Err(Error::new(ErrorKind::Sql, "No SQL statement was given")),
    }
}

/// Parses exactly one expression.
///
/// # Errors
/// [`ErrorKind::Sql`] for a syntax error.
pub(crate) fn expression(sql: &str) -> Result<ExprWithAlias, Error> {
    Ok(parser(sql)?.parse_into_expr()?)
}

/// Returns the read-only statement inside any `EXPLAIN`, or `None` if the statement is not a query, `DESCRIBE` or
/// `SHOW`.
pub(crate) fn query_in(statement: &mut Statement) -> Option<&mut Sql> {
    match statement {
        Statement::Statement(sql) => query_of(sql),
        Statement::Explain(explain) => query_in(&mut explain.statement),
        Statement::CreateExternalTable(_) | Statement::CopyTo(_) | Statement::Reset(_) => None,
    }
}

fn query_of(sql: &mut Sql) -> Option<&mut Sql> {
    match sql {
        Sql::Explain { statement, .. } => query_of(statement),
        Sql::Query(_)
        | Sql::ExplainTable { .. }
        | Sql::ShowTables { .. }
        | Sql::ShowColumns { .. }
        | Sql::ShowFunctions { .. }
        | Sql::ShowVariable { .. } => Some(sql),
        _ => None,
    }
}

/// Returns the names of the steps that are declared `AS MATERIALIZED`.
pub(crate) fn materialized_steps(sql: &str) -> Vec<String> {
    if !sql.to_ascii_lowercase().contains("materialized") {
        return Vec::new();
    }
    take_materialized(&mut Tokenizer::new(&Metlog, sql).tokenize_with_location().unwrap_or_default())
}

/// Blanks out `[NOT] MATERIALIZED` after `AS`, which the parser accepts only in PostgreSQL's dialect. Returns the names
/// of the steps that had no `NOT`.
fn take_materialized(tokens: &mut [TokenWithSpan]) -> Vec<String> {
    use Keyword::{AS, FROM, MATERIALIZED, NOT, SELECT, VALUES, WITH};
    let mut tokens: Vec<&mut Token> = tokens.iter_mut().map(|it| &mut it.token).collect();
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    let keyword = |token: &Token| if let Token::Word(word) = token { word.keyword } else { Keyword::NoKeyword };
    let mut names = Vec::new();
    for at in 2..tokens.len().saturating_sub(2) {
        // `materialized (a, b)` can also be a table's alias, so a query must follow the parenthesis.
        let starts_query =
            matches!(keyword(tokens[at + 2]), SELECT | WITH | VALUES | FROM) || *tokens[at + 2] == Token::LParen;
        if keyword(tokens[at]) != MATERIALIZED || *tokens[at + 1] != Token::LParen || !starts_query {
            continue;
        }
        match (keyword(tokens[at - 2]), keyword(tokens[at - 1])) {
            (AS, NOT) => *tokens[at - 1] = Token::Whitespace(Whitespace::Space),
            (_, AS) => names.extend(name_of_step(&tokens[..at - 1])),
            _ => continue,
        }
        *tokens[at] = Token::Whitespace(Whitespace::Space);
    }
    names
}

/// Returns the name from the `step` or `step (a, b)` with which `tokens` end.
fn name_of_step(tokens: &[&mut Token]) -> Option<String> {
    let has_columns = **tokens.last()? == Token::RParen;
    let end = if has_columns { tokens.iter().rposition(|token| **token == Token::LParen)? } else { tokens.len() };
    let Token::Word(name) = &**tokens[..end].last()? else { return None };
    Some(if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() })
}

fn parser(sql: &str) -> Result<DFParser<'_>, Error> {
    let tokens = Tokenizer::new(&Metlog, sql).tokenize_with_location();
    let mut tokens = tokens.map_err(|error| DataFusionError::from(ParserError::from(error)))?;
    take_materialized(&mut tokens);
    for token in &mut tokens {
        // The rules that read a number then need not know of `1_000`.
        if let Token::Number(digits, _) = &mut token.token {
            digits.retain(|letter| letter != '_');
        }
    }
    Ok(DFParserBuilder::new(enclose_grouping_keys(tokens)).with_dialect(&Metlog).build()?)
}

/// Adds parentheses around a grouping key such as the one in `ROLLUP ((a + b) / 2)`. Otherwise the parser would take
/// `(a + b)` for a list of keys, and fail at what follows.
fn enclose_grouping_keys(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let mut enclosed: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    // One entry for each open bracket. If the bracket holds grouping keys, the entry is where the current key begins.
    let mut brackets: Vec<Option<usize>> = Vec::new();
    let mut follows_keyword = false;
    for token in tokens {
        if let (Token::Comma | Token::RParen, Some(Some(start))) = (&token.token, brackets.last_mut()) {
            if goes_on_after_parentheses(&enclosed[*start..]) {
                enclosed.insert(*start, TokenWithSpan::new(Token::LParen, token.span));
                enclosed.push(TokenWithSpan::new(Token::RParen, token.span));
            }
            *start = enclosed.len() + 1;
        }
        match token.token {
            Token::LParen if follows_keyword => brackets.push(Some(enclosed.len() + 1)),
            Token::LParen | Token::LBracket | Token::LBrace => brackets.push(None),
            Token::RParen | Token::RBracket | Token::RBrace => _ = brackets.pop(),
            _ => (),
        }
        follows_keyword = match &token.token {
            Token::Word(word) => matches!(word.keyword, Keyword::CUBE | Keyword::ROLLUP | Keyword::SETS),
            Token::Whitespace(_) => follows_keyword,
            _ => false,
        };
        enclosed.push(token);
    }
    enclosed
}

/// True for `(a + b) / 2`, but not for `(a, b)` or `f(a) / 2`.
fn goes_on_after_parentheses(key: &[TokenWithSpan]) -> bool {
    let mut depth = 0;
    let mut has_begun = false;
    for token in key {
        match token.token {
            Token::Whitespace(_) => continue,
            Token::LParen => depth += 1,
            _ if depth == 0 => return has_begun,
            Token::RParen => depth -= 1,
            _ => (),
        }
        has_begun = true;
    }
    false
}

#[derive(Debug)]
struct Metlog;

/// Delegates flag methods to `GenericDialect`. A dialect cannot extend another, so each overridden method must be
/// repeated.
macro_rules! as_generic {
    ($($flag:ident)*) => {
        $(fn $flag(&self) -> bool {
            GenericDialect.$flag()
        })*
    };
}

impl Dialect for Metlog {
    fn dialect(&self) -> TypeId {
        GenericDialect.dialect()
    }

    /// Doubles every precedence. That frees a level above the comparisons and below `|`, for PostgreSQL's operators
    /// such as `->`.
    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            Precedence::PgOther => 2 * GenericDialect.prec_value(Precedence::Eq) + 1,
            other => 2 * GenericDialect.prec_value(other),
        }
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        starts_hive_list(parser).then(|| hive_list(parser))
    }

    fn parse_infix(&self, parser: &mut Parser, left: &Expr, precedence: u8) -> Option<Result<Expr, ParserError>> {
        let comparisons = self.prec_value(Precedence::Is)..=self.prec_value(Precedence::Eq);
        if comparisons.contains(&precedence) && has_concatenated_key(left) {
            let at = parser.peek_token_ref().span.start;
            let message = "|| after ->> is ambiguous: write (a ->> 'b') || c, or a ->> ('b' || c)";
            return Some(Err(ParserError::ParserError(format!("{message}{at}"))));
        }
        if starts_any_of_list(parser) {
            return Some(any_of_list(parser, left));
        }
        if parser.parse_keyword(Keyword::DIV) {
            let op = BinaryOperator::MyIntegerDivide;
            let right = parser.parse_subexpr(precedence).map(Box::new);
            return Some(right.map(|right| Expr::BinaryOp { left: Box::new(left.clone()), op, right }));
        }
        let test = match parser.parse_keywords(&[Keyword::IS, Keyword::DISTINCT, Keyword::FROM]) {
            true => Expr::IsDistinctFrom,
            false if parser.parse_keywords(&[Keyword::IS, Keyword::NOT, Keyword::DISTINCT, Keyword::FROM]) => {
                Expr::IsNotDistinctFrom
            }
            false => return None,
        };
        // The generic parser would take a following `AND` or `OR` into the right operand.
        let right = parser.parse_subexpr(self.prec_value(Precedence::UnaryNot));
        Some(right.map(|right| test(Box::new(left.clone()), Box::new(right))))
    }

    fn is_delimited_identifier_start(&self, letter: char) -> bool {
        GenericDialect.is_delimited_identifier_start(letter)
    }

    fn is_identifier_start(&self, letter: char) -> bool {
        GenericDialect.is_identifier_start(letter)
    }

    fn is_identifier_part(&self, letter: char) -> bool {
        GenericDialect.is_identifier_part(letter)
    }

    /// Otherwise `1_000` would be 1, in a column named `_000`.
    fn supports_numeric_literal_underscores(&self) -> bool {
        true
    }

    as_generic! {
        allow_extract_custom allow_extract_single_quotes support_map_literal_syntax supports_array_join_syntax
        supports_array_typedef_with_brackets supports_asc_desc_in_column_definition supports_bitwise_shift_operators
        supports_comma_separated_set_assignments supports_comma_separated_trim supports_comment_on
        supports_comment_optimizer_hint supports_connect_by supports_constraint_keyword_without_name
        supports_create_index_with_clause supports_create_view_comment_syntax supports_cte_without_as
        supports_data_type_signed_suffix supports_detach supports_dictionary_syntax supports_empty_projections
        supports_explain_with_utility_options supports_extract_comma_syntax supports_filter_during_aggregation
        supports_from_first_select supports_group_by_expr supports_group_by_with_modifier supports_install
        supports_interpolate supports_interval_options supports_key_column_option
        supports_left_associative_joins_without_parens supports_limit_by supports_limit_comma supports_load_extension
        supports_match_against supports_match_recognize supports_multiline_comment_hints
        supports_named_fn_args_with_assignment_operator supports_nested_comments supports_optimize_table
        supports_parens_around_table_factor supports_parenthesized_set_variables supports_partition_by_after_order_by
        supports_pipe_operator supports_prewhere supports_projection_trailing_commas supports_quote_delimited_string
        supports_select_format supports_select_item_multi_column_alias supports_select_wildcard_except
        supports_select_wildcard_exclude supports_select_wildcard_ilike supports_select_wildcard_rename
        supports_select_wildcard_replace supports_set_names supports_settings supports_start_transaction_modifier
        supports_string_escape_constant supports_struct_literal supports_try_convert supports_unicode_string_literal
        supports_update_order_by supports_user_host_grantee supports_values_as_table_factor
        supports_window_clause_named_window_reference supports_window_function_null_treatment_arg supports_with_fill
        supports_xml_expressions
    }
}

/// True before Hive's `array(1, 2)`, in which the generic parser would expect a query.
fn starts_hive_list(parser: &Parser) -> bool {
    let token = |nth: usize| &parser.peek_nth_token_ref(nth).token;
    let is = |nth: usize, keyword: Keyword| matches!(token(nth), Token::Word(word) if word.keyword == keyword);
    is(0, Keyword::ARRAY) && *token(1) == Token::LParen && !is(2, Keyword::SELECT) && !is(2, Keyword::WITH)
}

fn hive_list(parser: &mut Parser) -> Result<Expr, ParserError> {
    (0..2).for_each(|_| parser.advance_token());
    let elem = parser.parse_comma_separated0(Parser::parse_expr, Token::RParen)?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Array(Array { elem, named: true }))
}

/// True before `= ANY ([` and `= ANY (ARRAY`.
fn starts_any_of_list(parser: &Parser) -> bool {
    let token = |nth: usize| &parser.peek_nth_token_ref(nth).token;
    let is = |nth: usize, keyword: Keyword| matches!(token(nth), Token::Word(word) if word.keyword == keyword);
    *token(0) == Token::Eq
        && (is(1, Keyword::ANY) || is(1, Keyword::SOME))
        && *token(2) == Token::LParen
        && (*token(3) == Token::LBracket || is(3, Keyword::ARRAY))
}

/// Parses `x = ANY ([a, b])` as `x IN (a, b)`. DataFusion's `ANY` gives false rather than null if the list contains a
/// null but not the value.
fn any_of_list(parser: &mut Parser, left: &Expr) -> Result<Expr, ParserError> {
    (0..3).for_each(|_| parser.advance_token());
    let left = Box::new(left.clone());
    let right = parser.parse_expr()?;
    parser.expect_token(&Token::RParen)?;
    Ok(match right {
        Expr::Array(list) if !list.elem.is_empty() => Expr::InList { expr: left, list: list.elem, negated: false },
        other => Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right: Box::new(other), is_some: false },
    })
}

/// True for `a ->> 'b' || c`, which is ambiguous. This parser would append `c` to the key, whereas PostgreSQL appends
/// it to the value.
fn has_concatenated_key(expr: &Expr) -> bool {
    let Expr::BinaryOp { op: BinaryOperator::Arrow | BinaryOperator::LongArrow, left, right } = expr else {
        return false;
    };
    matches!(**right, Expr::BinaryOp { op: BinaryOperator::StringConcat, .. }) || has_concatenated_key(left)
}
