//! The `format` parameter of `POST /api/messages`: parses a body of log lines with the same parsers as log files.
use super::{Journaled, journal};
use crate::intake::body::{Body, ITEMS_MAX};
use crate::intake::failure::Failure;
use crate::intake::peer::peer_of;
use crate::intake::response::{LISTED_MAX, report};
use crate::intake::split::{self, Unsplit};
use crate::intake::submit::Submit;
use crate::pipeline::Trust;
use crate::undated::Protocol;
use axum::extract::Request;
use axum::response::Response;
use metlog_formats::{Redactor, metlog_json};
use metlog_logs::lines::Encoding;
use metlog_logs::parse::{Format, Keys, Options, Parsed, Parser, Remark};
use metlog_logs::stream::Stream;
use metlog_rules::privacy::Rules;
use metlog_shippers::{Batch, Error};
use serde::de::IgnoredAny;
use std::fmt::Display;
use std::io::Cursor;
use std::path::Path;

/// The magic bytes of gzip and zstd. Such bodies are refused, since the parsers would decompress them without a limit.
const COMPRESSED: [&[u8]; 2] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd"];

/// The parameters of this route that change how lines are read.
const PARAMETERS: [&str; 7] =
    ["format", "time_zone", "time_key", "severity_key", "severity_scale", "message_key", "type_key"];

/// Reads the parser's settings from a URL's query; `None` if the query has no `format`.
pub(crate) fn options(query: &str) -> Result<Option<(Options, Keys)>, Failure> {
    fn invalid<E: Display>(name: &'static str) -> impl Fn(E) -> Failure {
        move |error| Failure::Invalid(format!("the parameter `{name}` is invalid: {error}"))
    }
    let get = |name: &str| {
        form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    };
    let Some(format) = get("format") else { return Ok(None) };
    // An unescaped `+` arrives as a space.
    let zone = get("time_zone").map(|zone| zone.replace(' ', "+").parse()).transpose();
    let options = Options {
        format: format.parse().map_err(invalid("format"))?,
        zone: zone.map_err(invalid("time_zone"))?.unwrap_or_default(),
        r#type: get("type").unwrap_or_else(|| "line".to_owned()),
        logger: get("logger"),
        ..Options::default()
    };
    let scale = get("severity_scale").map(|name| name.parse()).transpose().map_err(invalid("severity_scale"))?;
    let mut keys = Keys::from_settings(get);
    keys.severity_scale = scale;
    Ok(Some((options, keys)))
}

/// Journals the lines of an authorised request, and responds once the lines are on disk. `options` has the format of
/// the lines, and the `Keys` under which they have their time, level and text.
pub(crate) async fn respond(submit: &Submit, request: Request, options: (Options, Keys)) -> Result<Response, Failure> {
    let source = peer_of(&request);
    let ingest = submit.ingest.clone();
    let decode = move |body: Vec<u8>, batch: &mut Batch<'_>| read(body, options, &ingest.privacy_rules(), batch);
    // Lines are rejected at two stages: `rejected` has those that `read` refused, and `counts` those that the pipeline
    // refused afterwards. `counts.facts` is the number of accepted messages.
    let Journaled { response: ParsedBody { parser, mut errors }, rejected, counts } =
        journal(submit, request, Trust::Signature, Body::into_text, decode).await?;
    // Report this sender in the status if some of its lines had no readable time.
    submit.ingest.undated.add(Protocol::Http, source, parser.undated());
    if parser.counts.truncated > 0 {
        tracing::warn!("/api/messages: {} lines were cut to the longest that a row holds", parser.counts.truncated);
    }
    let rejected_by_decoder: u64 = rejected.iter().map(|rejection| rejection.count).sum();
    let rejected = rejected_by_decoder + counts.rejected();
    // A listener that requires signatures rejects every line, since lines of text cannot be signed.
    if counts.rejected.contains_key("unsigned") {
        errors = (0..LISTED_MAX.min(rejected as usize)).map(|index| (index, "unsigned")).collect();
    }
    Ok(report(counts.facts, rejected, &errors, &warnings(&parser)))
}

/// The result of parsing a body.
struct ParsedBody {
    /// The parser, which holds the counts and warnings about the lines.
    parser: Parser,
    /// The index and reason of the first messages that privacy rules reject.
    errors: Vec<(usize, &'static str)>,
}

/// Parses the lines of a body, and adds their messages to `batch`.
fn read(
    mut body: Vec<u8>,
    (options, keys): (Options, Keys),
    rules: &Rules,
    batch: &mut Batch<'_>,
) -> Result<ParsedBody, Error> {
    if COMPRESSED.iter().any(|start| body.starts_with(start)) {
        return Err(Error::Unreadable("it is compressed: name its encoding in Content-Encoding".to_owned()));
    }
    if matches!(options.format, Format::Auto | Format::Json) {
        body = as_lines(&body, ITEMS_MAX)?.unwrap_or(body);
    }
    let unreadable = |error: std::io::Error| Error::Unreadable(error.to_string());
    // `Stream` is the reader for log files. A body has no file name, so the path is empty.
    let mut stream = Stream::open(Cursor::new(body), Path::new(""), Encoding::Utf8).map_err(unreadable)?;
    let mut parser = Parser::new(options);
    parser.set_keys(keys);
    let now = batch.received_at();
    let mut errors = Vec::new();
    let mut index = 0;
    let mut has_more = true;
    while has_more {
        // The callback cannot return an error, so it keeps the first one here and adds nothing after that.
        let mut added = Ok(());
        let mut add = |parsed: Parsed<'_>| {
            let rejection = rejection(parsed, rules);
            if let Some(reason) = rejection
                && errors.len() < LISTED_MAX
            {
                errors.push((index, reason));
            }
            index += 1;
            if added.is_ok() {
                added = if let Some(reason) = rejection { batch.reject(reason, "") } else { batch.message(parsed) };
            }
        };
        has_more = stream.step(&mut parser, now, &mut add).map_err(unreadable)?;
        added?;
    }
    Ok(ParsedBody { parser, errors })
}

/// The reason why privacy rules will reject a message, if they will. This is checked here because the pipeline applies
/// the rules to whole datagrams, and so cannot report the message's index.
fn rejection(parsed: Parsed<'_>, rules: &Rules) -> Option<&'static str> {
    match parsed {
        Parsed::Text(record) | Parsed::Json(record, _) if !rules.is_empty() && rules.may_change_record(record) => {
            rules.message(&mut record.to_message()).err()
        }
        _ => None,
    }
}

/// The parser's warnings about lines that were stored, worded for the sender of a request.
fn warnings(parser: &Parser) -> Vec<String> {
    parser.warnings().iter().map(reword).collect()
}

/// Rewords a parser's warning for an HTTP client. A warning ends with the options of `metlog replay` that may help;
/// only those that this route has as parameters are kept, so `--time-zone` becomes `time_zone`.
fn reword(remark: &Remark) -> String {
    let text = remark.to_string();
    let (problem, advice) = text.split_once(": see ").unwrap_or((&text, ""));
    let problem = problem.replace("--", "");
    let options = advice.split([' ', ',']).filter_map(|word| word.strip_prefix("--"));
    let mut parameters = Vec::from_iter(options.map(|option| option.replace('-', "_")));
    parameters.retain(|name| PARAMETERS.contains(&name.as_str()));
    match parameters.split_last() {
        None => problem,
        Some((only, [])) => format!("{problem}: see {only}"),
        Some((last, others)) => format!("{problem}: see {} and {last}", others.join(", ")),
    }
}

/// Converts the other JSON layouts that log shippers send to one object per line. Those layouts are an array,
/// `[{"a":1},{"a":2}]`, and objects without newlines between them, `{"a":1}{"a":2}`. Returns `None` for any other body.
fn as_lines(body: &[u8], items_max: usize) -> Result<Option<Vec<u8>>, Error> {
    // Ignore a byte order mark, and white space around the JSON.
    let text = split::without_mark(body).trim_ascii();
    let items = match text.first() {
        Some(b'[') => match split::messages(text, items_max) {
            Err(Unsplit::TooMany(_)) => return Err(Error::TooLarge),
            items => items.ok().filter(|items| items.iter().all(|item| metlog_json::is_json(item))),
        },
        Some(b'{') => concatenated(text, items_max),
        _ => None,
    };
    let Some(items) = items else { return Ok(None) };
    let mut lines = Vec::new();
    for item in items {
        // In valid JSON, a newline can only be white space, so it can be removed.
        lines.extend(item.iter().copied().filter(|byte| *byte != b'\n'));
        lines.push(b'\n');
    }
    Ok(Some(lines))
}

/// Splits a stream of JSON values. Returns `None` if the text is invalid, or its first line is exactly one value and so
/// needs no conversion. Stops after `items_max + 1` values.
fn concatenated(text: &[u8], items_max: usize) -> Option<Vec<&[u8]>> {
    let first_line = text.split(|byte| *byte == b'\n').next()?.trim_ascii_end();
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    let mut items = Vec::new();
    let mut start = 0;
    while let Some(value) = values.next() {
        if items.len() > items_max {
            break;
        }
        let end = values.byte_offset();
        let fills_first_line = start == 0 && end == first_line.len();
        if value.is_err() || fills_first_line {
            return None;
        }
        items.push(text[start..end].trim_ascii_start());
        start = end;
    }
    Some(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_name_only_parameters_that_exist() {
        for (rest, expected) in [
            ("a: see --time-zone", "a: see time_zone"),
            ("a: see --encoding", "a"),
            ("a: see --time-key and --line-regex", "a: see time_key"),
            ("a: see --time-key, --severity-key and --message-key", "a: see time_key, severity_key and message_key"),
            ("the given --format: b", "the given format: b"),
        ] {
            assert_eq!(reword(&Remark { lines: 1, verb: ("has", "have"), rest }), format!("1 line has {expected}"));
        }
    }
}
