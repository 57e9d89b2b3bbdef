//! `metlog tail`: messages as they arrive, in human-readable form or as JSON lines.
use crate::arguments::TailOptions;
use crate::client::{ApiClient, root_cause, runtime};
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::{counted, verb};
use console::Style;
use metlog_engine::output::escape;
use metlog_http::tail::{COUNTS, GAP, MISSED, MISSED_MESSAGES};
use metlog_model::table::Table;
use metlog_model::wire::Severity;
use metlog_read::filter::{Filter, typed};
use metlog_read::{exception, service};
use metlog_reports::telling;
use metlog_runtime::backoff::Backoff;
use reqwest::Response;
use serde_json::Value;
use std::io::{Write, stdout};
use std::time::Duration;

/// The delay before reconnecting to a stopped server, which grows from the first value to the second.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The most characters of a payload or an exception that are shown without `--all-fields`.
const TEXT_CHARACTERS_MAX: usize = 200;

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
    loop {
        match response.chunk().await {
            Ok(None) => return Ok("the server has stopped".to_owned()),
            Err(error) => return Ok(format!("connection lost: {}", root_cause(&error))),
            Ok(Some(chunk)) => pending.extend_from_slice(&chunk),
        }
        let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = pending.drain(..whole).collect();
        print(&lines, options).map_err(|error| Failure::output(&error))?;
    }
}

fn print(lines: &[u8], options: &TailOptions) -> std::io::Result<()> {
    let mut out = stdout().lock();
    for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let message: Value = serde_json::from_slice(line)?;
        if let Some(gap) = message[GAP].as_str() {
            logs::say(&format!("({})", escape(gap)));
        } else if let Some(missed) = message[MISSED].as_u64() {
            // The server skips messages if this client is too slow. A user who may see only some loggers gets just the
            // number of missed batches, because the number of messages would reveal the traffic of other loggers.
            let (count, noun) = match message[MISSED_MESSAGES].as_u64() {
                Some(messages) => (messages, "message"),
                None => (missed, "batch"),
            };
            let what = counted(count, noun);
            let are = verb(count, "is", "are");
            logs::say(&format!("(cannot keep up: {what} {are} not shown)"));
        } else if message[COUNTS].is_object() {
            // Ignore lines with statistics. They are meant for clients that limit the messages per second with the
            // parameter `rate`, which this command does not.
        } else if options.json {
            writeln!(out, "{}", harmless_json(&String::from_utf8_lossy(line.trim_ascii_start())))?;
        } else {
            writeln!(out, "{}", in_words(&message, options.all_fields, console::colors_enabled()))?;
        }
    }
    out.flush()
}

/// Escapes the control and bidirectional characters that JSON allows in a string, but that could steer a terminal.
fn harmless_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'..='\u{9f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Returns the first line of a text, cut to `TEXT_CHARACTERS_MAX`, with an ellipsis if anything is left out.
fn shortened(text: &str) -> String {
    let text = text.trim();
    let start: String = text.lines().next().unwrap_or_default().chars().take(TEXT_CHARACTERS_MAX).collect();
    if start.len() < text.len() { format!("{start} …") } else { start }
}

/// Formats a message as one line, such as `03:04:05.678 info    accounts login signed in user=25`. With `has_all`, the
/// line also has the date, the host, the logger, the tokens and the whole payload.
fn in_words(message: &Value, has_all: bool, has_colour: bool) -> String {
    let text = |key: &str| message[key].as_str().unwrap_or_default();
    let fields = message["fields"].as_object().into_iter().flatten();
    let fields = fields.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()));
    let plain = Style::new().force_styling(has_colour);
    let red = plain.clone().red();
    let mut parts = Vec::new();
    let mut add = |style: &Style, text: &str| {
        if !text.is_empty() {
            parts.push(style.apply_to(escape(text)).to_string());
        }
    };
    let time = text("timestamp");
    let time_of_day = time.split_once('T').map_or(time, |(_, rest)| rest.trim_end_matches('Z'));
    add(&plain.clone().dim(), if has_all { time } else { time_of_day.get(..12).unwrap_or(time_of_day) });
    let severity = Severity::find(&message["severity"].to_string()).unwrap_or_default();
    let colour = match severity.number() {
        0..=3 => red.clone().bold(),
        4 => plain.clone().yellow(),
        5 | 6 => plain.clone().green(),
        _ => plain.clone().dim(),
    };
    add(&colour, &format!("{:7}", severity.name()));
    let shown: Vec<(&str, &str)> = if has_all {
        let tokens: Vec<&str> = message["tokens"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        add(&plain, text("hostname"));
        add(&plain.clone().cyan(), text("logger"));
        add(&plain, text("type"));
        add(&plain, &if tokens.is_empty() { String::new() } else { format!("[{}]", tokens.join(", ")) });
        add(&plain, text("payload"));
        fields.collect()
    } else {
        add(
            &plain.clone().cyan(),
            service::rules().of_message(text("logger"), message["fields"][service::FIELD].as_str()),
        );
        add(&plain, telling::kind(text("type")).unwrap_or_default());
        let start = shortened(text("payload"));
        add(&plain, &start);
        let thrown = exception::read(text("payload"), fields.clone(), |thrown| match start.contains(thrown.message) {
            true => thrown.name(),
            false => format!("{}: {}", thrown.name(), thrown.message),
        });
        add(&red, &shortened(&thrown.unwrap_or_default()));
        telling::fields(text("payload"), fields)
    };
    for (key, value) in shown {
        let is_failure = telling::is_status(key, value) && value.starts_with('5');
        add(&if is_failure { red.clone() } else { plain.clone().dim() }, &format!("{key}={value}"));
    }
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_does_not_steer_the_terminal() {
        assert_eq!(harmless_json("\"é\u{202e}\u{9b}\""), "\"é\\u202e\\u009b\"");
    }

    #[test]
    fn a_message_is_one_harmless_line() {
        let message = json!({"timestamp": "2026-01-02T03:04:05.678901Z", "type": "login", "logger": "accounts",
            "severity": 6, "hostname": "", "tokens": ["a", "b"], "payload": "signed\n\u{1b}[2Jin é", "fields": {"user": "25"}});
        assert_eq!(
            in_words(&message, true, false),
            "2026-01-02T03:04:05.678901Z info    accounts login [a, b] signed\\n\\u{1b}[2Jin é user=25"
        );
        assert_eq!(in_words(&message, false, false), "03:04:05.678 info    accounts login signed … user=25");
    }

    #[test]
    fn a_short_line_has_the_exception_and_no_resource() {
        let fields =
            json!({"resource.os.type": "linux", "res.statusCode": "500", "stack": "Error: no\n  at f (/a.js:1:2)"});
        let message = json!({"timestamp": "2026-01-02T03:04:05.678901Z", "type": "log", "logger": "shop",
            "severity": 3, "payload": "failed", "fields": fields});
        assert_eq!(
            in_words(&message, false, false),
            "03:04:05.678 error   shop failed Error at a.js:1: no res.statusCode=500"
        );
        assert!(in_words(&message, false, true).contains("\u{1b}[31mres.statusCode=500\u{1b}[0m"));
    }
}
