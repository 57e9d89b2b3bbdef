//! Hive's `split`, `locate`, `substr` and `parse_url`.
use super::arguments::{integers, texts};
use crate::functions::regex::compile;
use arrow::array::{Array, ArrayRef, AsArray, Int32Array, Int64Array, ListBuilder, StringArray, StringBuilder};
use datafusion::common::exec_err;
use datafusion::error::Result;
use regex::Regex;
use std::sync::Arc;

pub(super) fn split(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    // Keep the last compiled pattern, because the pattern is nearly always the same for every row.
    let mut compiled: Option<Regex> = None;
    for (text, pattern) in arguments[0].as_string::<i32>().iter().zip(arguments[1].as_string::<i32>()) {
        let Some((text, pattern)) = text.zip(pattern) else {
            lists.append_null();
            continue;
        };
        let regex = match compiled.take() {
            Some(regex) if regex.as_str() == pattern => regex,
            _ => compile("split", pattern)?,
        };
        // Hive uses Java's `split`, in which an empty match at the very start produces no empty first item.
        let skipped = usize::from(regex.find(text).is_some_and(|first| first.end() == 0));
        lists.append_value(regex.split(text).skip(skipped).map(Some));
        compiled = Some(regex);
    }
    Ok(Arc::new(lists.finish()))
}

/// `locate(part, text[, start])` counts characters from 1, and gives 0 if the part is not found.
pub(super) fn locate(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let parts = texts(&arguments[0])?;
    let wholes = texts(&arguments[1])?;
    let starts = arguments.get(2).map_or_else(|| Ok(Int64Array::from_value(1, parts.len())), integers)?;
    let rows = parts.iter().zip(&wholes).zip(&starts);
    let positions = rows.map(|((part, text), start)| Some(position(part?, text?, start.unwrap_or(0)).unwrap_or(0)));
    Ok(Arc::new(positions.collect::<Int32Array>()))
}

fn position(part: &str, text: &str, start: i64) -> Option<i32> {
    let skipped = usize::try_from(start.checked_sub(1)?).ok()?;
    let from = text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(skipped)?;
    let found = from + text[from..].find(part)?;
    i32::try_from(text[..found].chars().count() + 1).ok()
}

/// `substr(text, start[, length])` counts characters from 1, or from the end if the start is negative.
pub(super) fn substring(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let wholes = texts(&arguments[0])?;
    let starts = integers(&arguments[1])?;
    let lengths = arguments.get(2).map_or_else(|| Ok(Int64Array::from_value(i64::MAX, wholes.len())), integers)?;
    let rows = wholes.iter().zip(&starts).zip(&lengths);
    Ok(Arc::new(rows.map(|((text, start), length)| Some(part(text?, start?, length?))).collect::<StringArray>()))
}

fn part(text: &str, start: i64, length: i64) -> &str {
    let offset = |text: &str, characters: i64| {
        text.char_indices().nth(usize::try_from(characters).unwrap_or(0)).map_or(text.len(), |(at, _)| at)
    };
    // A start before the text uses up some of the length, as in Spark.
    let skipped = if start < 0 { text.chars().count() as i64 + start } else { (start - 1).max(0) };
    let rest = &text[offset(text, skipped)..];
    &rest[..offset(rest, length.saturating_add(skipped.min(0)))]
}

pub(super) fn parse_url(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let text = |at: usize, row: usize| arguments[at].is_valid(row).then(|| arguments[at].as_string::<i32>().value(row));
    let parts = (0..arguments[0].len()).map(|row| {
        let Some((url, part)) = text(0, row).zip(text(1, row)) else { return Ok(None) };
        let found = url_part(url, part)?;
        if arguments.len() == 2 {
            return Ok(found);
        }
        let query = found.filter(|_| part == "QUERY");
        Ok(query.zip(text(2, row)).and_then(|(query, key)| parameter(query, key)))
    });
    Ok(Arc::new(parts.collect::<Result<StringArray>>()?))
}

fn parameter<'u>(query: &'u str, key: &str) -> Option<&'u str> {
    query.split('&').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
}

/// Returns a part of a URL exactly as written. The crate `url` is not used, because it would change case and escapes,
/// and drop a default port.
fn url_part<'u>(url: &'u str, part: &str) -> Result<Option<&'u str>> {
    let is_scheme =
        |name: &str| !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it));
    let Some((scheme, rest)) = url.trim().split_once("://").filter(|(scheme, _)| is_scheme(scheme)) else {
        return Ok(None);
    };
    let (rest, fragment) = cut(rest, '#');
    let (authority, file) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (path, query) = cut(file, '?');
    let (user, address) = authority.rsplit_once('@').map_or((None, authority), |(user, address)| (Some(user), address));
    Ok(match part {
        "PROTOCOL" => Some(scheme),
        "AUTHORITY" => Some(authority),
        "USERINFO" => user,
        "HOST" if address.starts_with('[') => address.split_inclusive(']').next(),
        "HOST" => Some(cut(address, ':').0),
        "FILE" => Some(file),
        "PATH" => Some(path),
        "QUERY" => query,
        "REF" => fragment,
        _ => {
            return exec_err!(
                "parse_url: '{part}' is not HOST, PATH, QUERY, REF, PROTOCOL, FILE, AUTHORITY or USERINFO"
            );
        }
    })
}

fn cut(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(before, after)| (before, Some(after)))
}
