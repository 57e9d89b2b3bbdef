//! Implements `SIMILAR TO` as in PostgreSQL, by translating the pattern into a regular expression. DataFusion would use
//! the pattern as a regular expression unchanged.
//!
//! For example, the pattern `%(b|d)_` becomes `^(?s:.*(?:b|d).)$`.
use crate::error::{Error, ErrorKind};
use crate::functions::simple;
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, Like, Operator, binary_expr, lit};
use std::iter::Peekable;
use std::str::Chars;
use std::sync::Arc;

/// Rewrites `text SIMILAR TO pattern` as `text ~ regex`.
pub(super) fn to_regex_match(like: Like, schema: &DFSchema) -> Result<Expr> {
    let as_text = |expr: Expr| match expr.get_type(schema)? {
        kind if kind.is_string() || kind.is_null() => expr.cast_to(&DataType::Utf8, schema),
        _ => Err(Error::new(ErrorKind::Sql, "SIMILAR TO compares text: use CAST(x AS VARCHAR)").into()),
    };
    let escape = like.escape_char.unwrap_or('\\');
    let pattern = as_text(*like.pattern)?;
    let regex = match pattern.as_literal().and_then(|literal| literal.try_as_str().flatten()) {
        Some(pattern) => lit(translate(pattern, escape)?),
        None => simple::function("similar_to_regex", vec![DataType::Utf8; 2], DataType::Utf8, translate_each)
            .call(vec![pattern, lit(escape.to_string())]),
    };
    let operator = if like.negated { Operator::RegexNotMatch } else { Operator::RegexMatch };
    Ok(binary_expr(as_text(*like.expr)?, operator, regex))
}

fn translate_each(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let rows = arguments[0].as_string::<i32>().iter().zip(arguments[1].as_string::<i32>());
    let regexes = rows.map(|(pattern, escape)| {
        pattern
            .zip(escape.and_then(|it| it.chars().next()))
            .map(|(pattern, escape)| translate(pattern, escape))
            .transpose()
    });
    Ok(Arc::new(regexes.collect::<Result<StringArray, Error>>()?))
}

fn translate(pattern: &str, escape: char) -> Result<String, Error> {
    let translation = Translation { rest: pattern.chars().peekable(), escape, regex: String::new() };
    translation.whole().map_err(|why| {
        let pattern = crate::error::message::shortened(pattern);
        Error::new(ErrorKind::Sql, format!("'{pattern}' is not a pattern for SIMILAR TO: {why}"))
    })
}

struct Translation<'p> {
    rest: Peekable<Chars<'p>>,
    escape: char,
    regex: String,
}

/// What is wrong with a pattern.
type Why = &'static str;

impl Translation<'_> {
    fn whole(mut self) -> Result<String, Why> {
        let mut depth = 0usize;
        let mut can_repeat = false;
        while let Some(letter) = self.rest.next() {
            let is_bound = letter == '{' && self.rest.peek().is_some_and(char::is_ascii_digit);
            match letter {
                _ if letter == self.escape => self.escaped()?,
                _ if !can_repeat && (is_bound || "*+?".contains(letter)) => return Err("there is nothing to repeat"),
                _ if is_bound => self.bound()?,
                '%' => self.regex.push_str(".*"),
                '_' => self.regex.push('.'),
                '[' => self.class()?,
                '(' => {
                    depth += 1;
                    self.regex.push_str("(?:");
                }
                ')' => {
                    depth = depth.checked_sub(1).ok_or("a parenthesis was never opened")?;
                    self.regex.push(')');
                }
                '|' | '*' | '+' | '?' => self.regex.push(letter),
                _ => self.literal(letter),
            }
            can_repeat = letter == self.escape || !matches!(letter, '(' | '|');
        }
        if depth > 0 { Err("a parenthesis is not closed") } else { Ok(format!("^(?s:{})$", self.regex)) }
    }

    fn literal(&mut self, letter: char) {
        self.regex.push_str(&regex::escape(letter.encode_utf8(&mut [0; 4])));
    }

    /// Translates the character after the escape character.
    fn escaped(&mut self) -> Result<(), Why> {
        match self.rest.next().ok_or("it ends with the escape character")? {
            'd' => self.regex.push_str("[0-9]"),
            'D' => self.regex.push_str("[^0-9]"),
            letter @ ('s' | 'S' | 'w' | 'W' | 'f' | 'n' | 'r' | 't' | 'v') => self.regex.extend(['\\', letter]),
            // In PostgreSQL these are back references, constraints, character codes and the markers of `substring`.
            letter if letter.is_ascii_alphanumeric() || letter == '"' => {
                return Err(
                    "of letters, digits and double quotes, only d, D, s, S, w, W, f, n, r, t and v can be escaped",
                );
            }
            letter => self.literal(letter),
        }
        Ok(())
    }

    /// Translates the rest of `{m}`, `{m,}` or `{m,n}`.
    fn bound(&mut self) -> Result<(), Why> {
        self.regex.push('{');
        while let Some(letter) = self.rest.next_if(|letter| letter.is_ascii_digit() || *letter == ',') {
            self.regex.push(letter);
        }
        self.regex.push(self.rest.next_if_eq(&'}').ok_or("a brace is not closed")?);
        Ok(())
    }

    /// Translates the rest of `[…]`, in which `%` and `_` stand for themselves.
    fn class(&mut self) -> Result<(), Why> {
        self.regex.push('[');
        self.regex.extend(self.rest.next_if_eq(&'^'));
        let mut is_first = true;
        let mut can_start_range = false;
        loop {
            let letter = self.rest.next().ok_or("a bracket is not closed")?;
            let is_range = letter == '-' && can_start_range && self.rest.peek() != Some(&']');
            match letter {
                _ if letter == self.escape => self.escaped()?,
                ']' if !is_first => break,
                '[' if matches!(self.rest.peek(), Some(':' | '.' | '=')) => self.named_class()?,
                _ if is_range => self.regex.push('-'),
                _ => self.literal(letter),
            }
            is_first = false;
            can_start_range = !is_range;
        }
        self.regex.push(']');
        Ok(())
    }

    /// Translates the rest of a class such as `[:alpha:]`. Letters include all of Unicode's, as in a UTF-8 locale.
    fn named_class(&mut self) -> Result<(), Why> {
        let name: String = self.rest.by_ref().take_while(|letter| *letter != ']').collect();
        self.regex.push_str(match name.as_str() {
            ":alpha:" => r"\p{Alphabetic}",
            ":alnum:" => r"\p{Alphabetic}0-9",
            ":lower:" => r"\p{Lowercase}",
            ":upper:" => r"\p{Uppercase}",
            ":digit:" => "0-9",
            ":xdigit:" => "0-9A-Fa-f",
            ":space:" => r"\s",
            ":blank:" => r" \t",
            ":punct:" => r"\p{Punctuation}\p{Symbol}",
            _ => return Err("the named classes are alnum, alpha, blank, digit, lower, punct, space, upper and xdigit"),
        });
        Ok(())
    }
}
