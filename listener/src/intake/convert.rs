//! The `format` parameter of `POST /api/messages`: turns a body of log lines into Metlog JSON, with the parsers of files.
use super::split::{self, Unsplit};
use super::submit::{Room, Unavailable};
use metlog_formats::metlog_json;
use metlog_logs::parse::{Counts, Format, Options, Parser, Remark};
use serde::de::IgnoredAny;
use std::fmt::Display;
use std::ops::ControlFlow;

/// The most Metlog JSON that one body may become. Each message repeats all keys, so short lines grow manyfold.
const CONVERTED_BYTES_MAX: usize = 64 << 20;
/// Copies of a converted message in memory: itself, its journal record and its row.
const COPIES: usize = 3;
/// Memory is reserved in steps of this size.
const STEP_BYTES: usize = 1 << 20;
/// The first bytes of gzip and zstd, which the parsers would decompress without a limit.
const COMPRESSED: [&[u8]; 2] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd"];

/// Why a body was not converted.
#[derive(Debug, thiserror::Error)]
pub enum Unconverted {
    #[error("the parameter `{0}` is invalid: {1}")]
    Parameter(&'static str, String),
    #[error("the body is compressed: name its encoding in Content-Encoding")]
    Compressed,
    #[error("the body cannot be read: {0}")]
    Unreadable(#[from] std::io::Error),
    #[error("the body has too many lines: send smaller batches")]
    TooLarge,
    #[error("there is no memory for the request now")]
    Unavailable(Unavailable),
}

/// The parser's settings in a URL's query; `None` if it has no `format`.
///
/// # Errors
/// [`Unconverted::Parameter`].
pub fn options(query: &str) -> Result<Option<Options>, Unconverted> {
    fn invalid<E: Display>(name: &'static str) -> impl Fn(E) -> Unconverted {
        move |error| Unconverted::Parameter(name, error.to_string())
    }
    let get = |name: &str| {
        form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    };
    let Some(format) = get("format") else { return Ok(None) };
    // An unescaped `+` arrives as a space.
    let zone = get("time_zone").map(|zone| zone.replace(' ', "+").parse()).transpose();
    Ok(Some(Options {
        format: format.parse().map_err(invalid("format"))?,
        zone: zone.map_err(invalid("time_zone"))?.unwrap_or_default(),
        r#type: get("type").unwrap_or_else(|| "line".to_owned()),
        logger: get("logger"),
        ..Options::default()
    }))
}

/// The messages of a body, each as Metlog JSON, and the parser that has counted its lines. Their memory is added to
/// the reservation in `room`.
///
/// # Errors
/// [`Unconverted`].
pub fn messages(
    mut body: Vec<u8>,
    options: Options,
    items_max: usize,
    room: &mut Room,
) -> Result<(Vec<Vec<u8>>, Parser), Unconverted> {
    if COMPRESSED.iter().any(|start| body.starts_with(start)) {
        return Err(Unconverted::Compressed);
    }
    if matches!(options.format, Format::Auto | Format::Json) {
        body = as_lines(&body, items_max)?.unwrap_or(body);
    }
    let held = body.len();
    let mut items = Vec::new();
    let mut bytes = 0;
    let mut outcome = Ok(());
    let mut add = |item: Vec<u8>| {
        bytes += item.len();
        items.push(item);
        if bytes > CONVERTED_BYTES_MAX || items.len() > items_max {
            return Err(Unconverted::TooLarge);
        }
        room.reach(held + (COPIES * bytes).next_multiple_of(STEP_BYTES)).map_err(Unconverted::Unavailable)
    };
    let mut parser = Parser::new(options);
    metlog_logs::stream::to_metlog_json(body, &mut parser, crate::clock::wall(), |item| {
        outcome = add(item);
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if parser.counts.truncated > 0 {
        tracing::warn!("/api/messages: {} lines were cut to the longest that a row holds", parser.counts.truncated);
    }
    outcome.map(|()| (items, parser))
}

/// What the sender should know about lines that were stored, without the options that only `metlog replay` has.
pub fn warnings(counts: &Counts) -> Vec<String> {
    let reword = |remark: &Remark| remark.to_string().replace(": see --encoding", "").replace("--", "");
    counts.remarks().iter().map(reword).collect()
}

/// One object per line, for the other layouts that log shippers send: an array, and objects without newlines between
/// them. `None` for any other body.
fn as_lines(body: &[u8], items_max: usize) -> Result<Option<Vec<u8>>, Unconverted> {
    let text = split::without_mark(body).trim_ascii();
    let items = match text.first() {
        Some(b'[') => match split::messages(text, items_max) {
            Err(Unsplit::TooMany(_)) => return Err(Unconverted::TooLarge),
            items => items.ok().filter(|items| items.iter().all(|item| metlog_json::is_json(item))),
        },
        Some(b'{') => concatenated(text, items_max),
        _ => None,
    };
    // In valid JSON, a newline can only be white space.
    let in_one_line =
        |item: &&[u8]| item.iter().copied().filter(|byte| *byte != b'\n').chain([b'\n']).collect::<Vec<_>>();
    Ok(items.map(|items| items.iter().flat_map(in_one_line).collect()))
}

/// The values of a stream of JSON, unless its first line is one value already. It stops after `items_max` and one more.
fn concatenated(text: &[u8], items_max: usize) -> Option<Vec<&[u8]>> {
    let first_line = text.split(|byte| *byte == b'\n').next()?.trim_ascii_end();
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    let mut items = Vec::new();
    let mut start = 0;
    while let Some(value) = values.next().filter(|_| items.len() <= items_max) {
        let end = values.byte_offset();
        if value.is_err() || end == first_line.len() && start == 0 {
            return None;
        }
        items.push(text[start..end].trim_ascii_start());
        start = end;
    }
    Some(items)
}
