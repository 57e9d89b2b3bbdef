//! `metlog tail`: messages as they arrive, in human-readable form or as JSON lines.
mod words;

use crate::arguments::TailOptions;
use crate::client::{ApiClient, root_cause, runtime};
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, verb};
use metlog_engine::output::escape;
use metlog_http::tail::{COUNTS, GAP, MISSED, MISSED_MESSAGES};
use metlog_model::table::Table;
use metlog_read::filter::{Filter, typed};
use metlog_runtime::backoff::Backoff;
use reqwest::Response;
use serde_json::Value;
use std::borrow::Cow;
use std::io::{BufWriter, Write, stdout};
use std::time::Duration;
use words::Words;

/// The delay before reconnecting to a stopped server, which grows from the first value to the second.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// How the server begins the line of a message. Only other lines can be reports about the stream.
const MESSAGE_START: &[u8] = br#"{"timestamp":"#;
/// How much output is collected for one write.
const OUTPUT_BYTES: usize = 64 << 10;

/// Prints messages until stdout is closed. If the server stops, reconnects once it is back. With `--show-sql`, only
/// prints the filter as SQL.
///
/// # Errors
/// If the filter is invalid, the first request gets no response, or the server refuses a request.
pub(crate) fn run(options: &TailOptions) -> Result<(), Failure> {
    let written = typed::write_out(Table::Messages, &options.filter);
    let filter = Filter::parse(Table::Messages, &written).map_err(|error| Failure::usage(error.to_string()))?;
    if options.show_sql {
        let sql = format!("select * from messages where {} order by timestamp", filter.to_sql());
        return super::print(&format!("{sql}\n"));
    }
    if written != options.filter {
        logs::say(&format!("(filter: {})", escape(&written)));
    }
    runtime()?.block_on(follow(options, &written))
}

async fn follow(options: &TailOptions, filter: &str) -> Result<(), Failure> {
    let server = ApiClient::new(&options.server)?;
    let mut response = connect(&server, filter).await?;
    loop {
        let ended = show(response, options).await?;
        let address = server.address();
        logs::say(&format!("{address}: {ended}; reconnecting (messages that arrive in the meantime are not shown)"));
        let mut backoff = BACKOFF;
        response = loop {
            tokio::time::sleep(backoff.next_wait()).await;
            match connect(&server, filter).await {
                Ok(response) => break response,
                // The server is up but refuses the request, so report that.
                Err(Refused::ByServer(failure)) => return Err(failure),
                Err(Refused::NobodyThere(_)) => (),
            }
        };
        logs::say(&format!("{address}: reconnected"));
    }
}

/// Why no stream was opened. After a lost connection, only `NobodyThere` is worth another attempt.
enum Refused {
    NobodyThere(Failure),
    ByServer(Failure),
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Failure {
        let (Refused::NobodyThere(failure) | Refused::ByServer(failure)) = refused;
        failure
    }
}

async fn connect(server: &ApiClient, filter: &str) -> Result<Response, Refused> {
    let response = server.get("/api/tail", &[("filter", filter)]).await.map_err(Refused::NobodyThere)?;
    // A server that is starting or stopping may respond with a 5xx status, which counts as not being there.
    match response.status() {
        status if status.is_success() => Ok(response),
        status if status.is_server_error() => Err(Refused::NobodyThere(server.error(response).await)),
        _ => Err(Refused::ByServer(server.error(response).await)),
    }
}

/// Prints the stream and returns the reason it ended.
async fn show(mut response: Response, options: &TailOptions) -> Result<String, Failure> {
    let mut pending = Vec::new();
    let mut words = (!options.json).then(|| Words::new(options.all_fields, console::colors_enabled()));
    loop {
        match response.chunk().await {
            Ok(None) => return Ok("the server has stopped".to_owned()),
            Err(error) => return Ok(format!("connection lost: {}", root_cause(&error))),
            Ok(Some(chunk)) => pending.extend_from_slice(&chunk),
        }
        let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        print(&pending[..whole], words.as_mut()).map_err(|error| Failure::output(&error))?;
        pending.drain(..whole);
    }
}

/// Prints whole lines of the stream: in `words`, or else as JSON.
fn print(lines: &[u8], mut words: Option<&mut Words>) -> std::io::Result<()> {
    let mut out = BufWriter::with_capacity(OUTPUT_BYTES, stdout().lock());
    let text = std::str::from_utf8(lines).map_err(std::io::Error::other)?;
    for line in text.split('\n').filter(|line| !line.is_empty()).map(str::trim_ascii_start) {
        if !line.as_bytes().starts_with(MESSAGE_START) {
            let report: Value = serde_json::from_str(line)?;
            if let Some(notice) = notice(&report) {
                out.flush()?;
                logs::say(&notice);
                continue;
            }
            // Lines with statistics are meant for clients that limit the messages per second with the parameter `rate`,
            // which this command does not.
            if report[COUNTS].is_object() {
                continue;
            }
        }
        match &mut words {
            Some(words) => out.write_all(words.format(line)?.as_bytes())?,
            None => out.write_all(harmless_json(line).as_bytes())?,
        }
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// What to tell the user, if a line reports messages that are not shown.
fn notice(report: &Value) -> Option<String> {
    if let Some(gap) = report[GAP].as_str() {
        return Some(format!("({})", escape(gap)));
    }
    // The server skips messages if this client is too slow. A user who may see only some loggers gets just the number
    // of missed batches, because the number of messages would reveal the traffic of other loggers.
    let batches = report[MISSED].as_u64()?;
    let (count, noun) = report[MISSED_MESSAGES].as_u64().map_or((batches, "batch"), |messages| (messages, "message"));
    Some(format!("(cannot keep up: {} {} not shown)", counted(count, noun), verb(count, "is", "are")))
}

/// Escapes the control and bidirectional characters that JSON allows in a string, but that could steer a terminal.
fn harmless_json(json: &str) -> Cow<'_, str> {
    if json.is_ascii() && !json.contains('\u{7f}') {
        return Cow::Borrowed(json);
    }
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'..='\u{9f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            _ => escaped.push(c),
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_does_not_steer_the_terminal() {
        assert_eq!(harmless_json("\"é\u{202e}\u{9b}\""), "\"é\\u202e\\u009b\"");
        assert_eq!(harmless_json("\"a\u{7f}\""), "\"a\\u007f\"");
    }
}
