//! `metlog check --lines`: runs sample log lines through the configured parser and rules, and prints the outcome.
use super::print;
use crate::config::Config;
use crate::failure::Failure;
use metlog_logs::files::{Input, Naming};
use metlog_logs::parse::{self, Format, Parsed, Parser};
use metlog_logs::stream::Stream;
use metlog_read::escape;
use metlog_rules::{Rules, Trial};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

/// Reads a file, or `-` for standard input, as `[[listener.files]]` would, and prints what becomes of each message.
///
/// # Errors
/// If the file cannot be read.
pub(super) fn run(config: &Config, path: &Path, logger: Option<&str>) -> Result<(), Failure> {
    let unreadable = |error: io::Error| Failure::failed(format!("--lines: {}: {error}", path.display()));
    let intake = &config.intake;
    let identity = Naming::from_inputs(&intake.files).identify(path);
    let at = identity.input;
    let unnamed = parse::Options { format: Format::Auto, r#type: "line".to_owned(), ..parse::Options::default() };
    let mut input = at.map_or(Input { parse: unnamed, ..Input::default() }, |at| intake.files[at].clone());
    input.parse.logger = logger.map(str::to_owned).or(input.parse.logger);
    let mut parser = Parser::new(input.parse);
    parser.set_service(at.and_then(|at| intake.file_services.get(at)?.clone()));
    parser.set_keys(at.and_then(|at| intake.file_keys.get(at).cloned()).unwrap_or_default());
    let fields = at.and_then(|at| intake.file_fields.get(at)).map_or(&[][..], Vec::as_slice);
    let is_stdin = path == Path::new("-");
    let source: Box<dyn Read + Send> =
        if is_stdin { Box::new(io::stdin()) } else { Box::new(std::fs::File::open(path).map_err(unreadable)?) };
    let mut stream = Stream::open(source, path, input.encoding).map_err(unreadable)?;
    if !is_stdin {
        stream.add_path(path);
        stream.set_identity(&identity);
    }
    let rules = Rules::new(&config.listener.privacy, &intake.rules);
    let mut has_more = true;
    while has_more {
        let now = chrono::Utc::now().timestamp_micros();
        let mut text = String::new();
        let mut show = |parsed: Parsed<'_>| match parsed {
            Parsed::Text(record) | Parsed::Json(record, _) => {
                let mut message = record.to_message();
                message.hostname = record.hostname.clone().unwrap_or_else(|| config.listener.hostname.clone());
                let first_line = escape(record.payload.lines().next().unwrap_or_default());
                text += &format!("{first_line}\n  {}\n", describe(&rules.try_on(message, fields, now), &record.r#type));
            }
            Parsed::Statistic(line) => {
                text += &format!("{}\n  a counter or timer: rules for messages do not apply\n", escape(line))
            }
        };
        has_more = stream.step(&mut parser, now, &mut show).map_err(unreadable)?;
        print(&text)?;
    }
    Ok(())
}

/// Says what becomes of a message. Its type is shown only if it is no longer `former_type`.
fn describe(trial: &Trial, former_type: &str) -> String {
    let names = Vec::from_iter(trial.selected_by.iter().map(|name| format!("`{name}`")));
    let Some(message) = &trial.stored else {
        return match trial.rejection {
            Some(reason) => format!("rejected as {reason}"),
            None => format!("filtered by {}", names.last().map_or("", String::as_str)),
        };
    };
    let fields = BTreeMap::from_iter(message.fields.iter().cloned());
    let rules = if names.is_empty() { "no rule".to_owned() } else { names.join(", ") };
    let [logger, payload, fields] = [json!(message.logger), json!(message.payload), json!(fields)];
    let r#type =
        if message.r#type == former_type { String::new() } else { format!("type {}, ", json!(message.r#type)) };
    let row =
        format!("{type}logger {logger}, severity {}, payload {payload}, fields {fields}", message.severity.name());
    format!("stored, selected by {rules}: {}", escape(&row))
}
