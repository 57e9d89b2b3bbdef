//! Writes the program's own logs to stderr, as text or JSON. By default, only warnings and errors are logged.
//!
//! A command's messages to the user are not logs, and are always printed. In text mode, each message is a plain line,
//! and failures start with `error:`. In JSON mode, the messages are JSON too, so that a program can parse all of
//! stderr.
use crate::arguments::{LogFormat, LogOptions};
use crate::output::terminal::escape_lines;
use metlog_runtime::outage::END_TARGET;
use metlog_store::secret::{redact, register_option};
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// The environment variable for finer log control than `-v`: `metlog_listener=debug,warn`.
pub(crate) const VARIABLE: &str = "METLOG_LOG";

/// The log target of messages to the user in JSON mode. It is always printed, regardless of the filter.
const SAID: &str = "metlog::said";

/// True if stderr is JSON lines.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Writes to stderr with credentials redacted, because libraries may log anything. The subscriber writes each line in
/// one call, so a secret is never split between two writes.
struct RedactedStderr;

impl Write for RedactedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(redact(&String::from_utf8_lossy(line)).as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// The value of [`VARIABLE`] cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("{}: `{directives}` is not a valid log filter: {cause}", VARIABLE)]
pub struct InvalidFilter {
    directives: String,
    cause: ParseError,
}

/// Starts logging for this process, and registers the credentials in `METLOG_TOKEN` and in the proxy variables, so that
/// no log line shows them.
///
/// # Errors
/// If the filter cannot be parsed. Messages to the user still work then, so the error can be reported.
pub fn start(options: &LogOptions) -> Result<(), InvalidFilter> {
    let is_credential = |name: &str| name == "METLOG_TOKEN" || name.to_ascii_lowercase().ends_with("_proxy");
    for (name, value) in std::env::vars_os() {
        if let Some((name, value)) = name.to_str().filter(|name| is_credential(name)).zip(value.to_str()) {
            register_option(name, value);
        }
    }
    let typed = std::env::var(VARIABLE).unwrap_or_default();
    let directives =
        if typed.is_empty() { format!("{},{END_TARGET}=info", default_directives(options.verbose)) } else { typed };
    let (filter, started) = match EnvFilter::try_new(format!("{},{SAID}=info", with_listener_crates(&directives))) {
        Ok(filter) => (filter, Ok(())),
        Err(cause) => {
            let refused = InvalidFilter { directives, cause };
            (EnvFilter::new(format!("{SAID}=info")), Err(refused))
        }
    };
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| RedactedStderr);
    match options.log_format {
        LogFormat::Text => builder.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    IS_JSON.store(options.log_format == LogFormat::Json, Ordering::Relaxed);
    started
}

/// True if stderr is JSON lines.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Prints an informational message for the user.
pub fn say(text: &str) {
    match is_json() {
        true => tracing::info!(target: SAID, "{text}"),
        false => eprintln!("{}", escape_lines(text)),
    }
}

/// Prints a failure for the user.
pub fn say_failure(text: &str) {
    match is_json() {
        true => tracing::error!(target: SAID, "{text}"),
        false => eprintln!("error: {}", escape_lines(&redact(text))),
    }
}

/// Repeats each directive for `metlog_listener` for the crates that do a part of the listener's work. The directives as
/// typed come last, so that one which names such a crate wins.
fn with_listener_crates(directives: &str) -> String {
    let mut all = Vec::new();
    for rest in directives.split(',').filter_map(|directive| directive.strip_prefix("metlog_listener")) {
        all.extend(["metlog_rules", "metlog_net"].map(|name| format!("{name}{rest}")));
    }
    all.push(directives.to_owned());
    all.join(",")
}

/// Returns the log filter for a number of `-v` flags. Libraries log only warnings until the third `-v`.
fn default_directives(verbose: u8) -> &'static str {
    match verbose {
        0 => "warn",
        1 => "warn,metlog=info",
        2 => "warn,metlog=debug",
        _ => "debug",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listeners_target_covers_rules_and_connections() {
        let expanded = with_listener_crates("warn,metlog_listener=debug");
        assert_eq!(expanded, "metlog_rules=debug,metlog_net=debug,warn,metlog_listener=debug");
        assert_eq!(with_listener_crates("metlog_sink=debug"), "metlog_sink=debug");
    }
}
