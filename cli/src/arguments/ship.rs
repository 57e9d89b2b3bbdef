//! The options of the commands that send: `send` and `replay`.
use super::ServerOptions;
use super::error::InvalidValue;
use super::lines::{FORMATS, TemplateOptions};
use super::severity;
use clap::{ArgGroup, Args};
use metlog_model::wire::Severity;
use std::path::PathBuf;

pub(super) const SEND_HELP: &str = "Examples:
  metlog send --logger accounts --type login --token browserid --field user=25 \"signed in\"
  uptime | metlog send --type uptime -

Messages are signed if METLOG_KEY_ID and METLOG_KEY are set. UDP does not confirm delivery, so the command checks with
the server (on this host, or given by --server or --config) if it is reachable.";

pub(super) const REPLAY_HELP: &str = "Examples:
  metlog replay metrics_hdfs.log
  metlog replay --format auto '/var/log/app/*.log'
  metlog replay --type sshd --logger web1 --rate 1000 auth.log
  metlog replay old.log.gz older.log.zst          (recognised by their first bytes)
  zcat old.log.gz | metlog replay -
  metlog replay --type access --line-regex '^(?<client>\\S+) \\S+ \\S+ \\[(?<time>[^]]+)\\] \"(?<payload>[^\"]*)\"' access.log
  metlog replay --line-regex '^(?<time>\\S+ \\S+) (?<severity>\\w+) (?<payload>.*)' --time-format '%Y-%m-%d %H:%M:%S,%3f' app.log
  metlog replay --dry-run --line-regex '^(?<time>\\S+) (?<payload>.*)' app.log
  metlog replay --follow --state /var/lib/metlog/app.state /var/log/app.log

Lines are kept unchanged; invalid UTF-8 becomes U+FFFD, which is counted. At the end, if the server on this host, or the one
given by --server or --config, responds, the number of messages sent is compared with the number it received.

With --state, lines are re-sent until the server has them, and the state file records how far the files were read: after any
interruption the same command resumes where it stopped, without skipping or repeating a line.

Messages are signed if METLOG_KEY_ID and METLOG_KEY are set.";

/// The options of `metlog send`.
#[derive(Debug, Args)]
pub(crate) struct SendOptions {
    /// host:port, [::1]:port or unix:/path. Defaults to `listener.metlog` of --config, or else to 127.0.0.1:5565.
    #[arg(long = "to", value_name = "ADDR")]
    pub given_to: Option<String>,
    /// That address or its default, which is filled in before the command runs.
    #[arg(skip)]
    pub to: String,
    #[command(flatten)]
    pub server: ServerOptions,
    /// Name of the sending program.
    #[arg(long, default_value = "")]
    pub logger: String,
    /// The type of the message [default: metlog].
    #[arg(long = "type", value_name = "TYPE")]
    pub r#type: Option<String>,
    /// Severity: emergency, alert, critical, error, warning, notice, info, debug, or 0 to 7.
    #[arg(long, default_value = "info", value_parser = severity::parse)]
    pub severity: Severity,
    /// A string that classifies it; may be repeated.
    #[arg(long = "token", value_name = "TOKEN")]
    pub tokens: Vec<String>,
    /// A named value, KEY=VALUE; may be repeated.
    #[arg(long = "field", value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub fields: Vec<(String, String)>,
    /// The text of the message; `-` reads it from stdin.
    pub payload: Option<String>,
}

fn key_and_value(text: &str) -> Result<(String, String), InvalidValue> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(InvalidValue::NotKeyAndValue),
    }
}

/// The options of `metlog replay`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("parsing").args(["input_format", "line_regex"]).multiple(true),
    mut_arg("input_format", |format| format.help(format!("{FORMATS} [default: lines]"))),
    mut_arg("time_format", |format| format.requires("parsing")),
    mut_arg("time_key", |key| key.requires("input_format")),
    mut_arg("severity_scale", |scale| scale.requires("input_format")),
    mut_arg("severity_key", |key| key.requires("input_format")),
    mut_arg("message_key", |key| key.requires("input_format")),
    mut_arg("type_key", |key| key.requires("input_format")),
)]
pub(crate) struct ReplayOptions {
    /// host:port, [::1]:port or unix:/path. Defaults to `listener.metlog` of --config, or else to 127.0.0.1:5565.
    #[arg(long = "to", value_name = "ADDR")]
    pub given_to: Option<String>,
    /// That address or its default, which is filled in before the command runs.
    #[arg(skip)]
    pub to: String,
    #[command(flatten)]
    pub server: ServerOptions,
    /// Messages per second; 0 sends as fast as possible, and UDP may lose some of them.
    #[arg(long, value_name = "N", default_value_t = 50_000)]
    pub rate: u64,
    /// Type of the messages made from plain lines.
    #[arg(long = "type", value_name = "TYPE", default_value = "line")]
    pub r#type: String,
    /// Logger of the messages made from plain lines; by default the log's name.
    #[arg(long)]
    pub logger: Option<String>,
    /// The service that these messages belong to, as their field `service.name`.
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    #[command(flatten)]
    pub template: TemplateOptions,
    /// Print the messages as lines of JSON instead of sending them; needs no server.
    #[arg(long, conflicts_with_all = ["state", "follow"])]
    pub dry_run: bool,
    /// Keep sending lines appended to the files, across rotations. Requires --state.
    #[arg(long, requires = "state")]
    pub follow: bool,
    /// Keep positions in this file, and re-send what the server has not received.
    #[arg(long, value_name = "FILE")]
    pub state: Option<PathBuf>,
    /// Files, or quoted patterns such as '*.log'; `-` is stdin. Files compressed with gzip or zstd are supported.
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
}
