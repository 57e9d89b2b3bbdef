//! The options of the commands that read log files without configuration: `open`, `query --from-files` and `import`.
use super::{ServerOptions, TemplateOptions};
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;

pub(super) const OPEN_HELP: &str = "Examples:
  metlog open /var/log/nginx/access.log*
  metlog open --follow /var/log/app
  metlog open --data ~/.cache/app-logs 'app*.log'     (a second run reads only what is new)
  docker compose logs | metlog open -

Without --data, the rows are kept in a directory in TMPDIR, which is removed at the end.";

pub(super) const IMPORT_HELP: &str = "Examples:
  metlog import /var/log/nginx/access.log*
  metlog import --state app.state --time-zone Europe/Berlin /var/log/app

Lines are sent until the server has confirmed them. They are signed if METLOG_KEY_ID and METLOG_KEY are set.";

/// The options of `metlog open`.
#[derive(Debug, Args)]
pub(crate) struct OpenOptions {
    /// Keep reading what is appended to the files, across rotations.
    #[arg(long)]
    pub follow: bool,
    /// Keep the rows in this directory, so that a later run reads only what is new.
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Address of the web UI; the port 0 stands for any free one.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
    pub http: SocketAddr,
    /// A configuration file whose privacy rules, and whose settings for these files, are applied to the lines.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub template: TemplateOptions,
    /// Files, directories, or patterns such as '*.log'; `-` is stdin. Files compressed with gzip or zstd are supported.
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
}

/// The log file options of `metlog query`. The input's format is `--input-format`, since `--format` sets the output's.
#[derive(Debug, Args)]
#[command(
    next_help_heading = "Log files",
    mut_arg("input_format", |format| format.long("input-format")),
    mut_group("TemplateOptions", |group| group.requires("from_files")),
)]
pub(crate) struct FromFilesOptions {
    /// Query these files, directories or patterns as the table `messages`, without a server; `-` is stdin.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["server", "warehouse", "partial"])]
    pub from_files: Vec<PathBuf>,
    /// Keep their rows in this directory, so that a later run reads only what is new.
    #[arg(long, value_name = "DIR", requires = "from_files")]
    pub data: Option<PathBuf>,
    #[command(flatten)]
    pub template: TemplateOptions,
}

/// The options of `metlog import`.
#[derive(Debug, Args)]
pub(crate) struct ImportOptions {
    /// Where the server takes Metlog messages: host:port, [::1]:port or unix:/path. Defaults to `listener.metlog` of
    /// --config, or else to 127.0.0.1:5565.
    #[arg(long = "to", value_name = "ADDR")]
    pub given_to: Option<String>,
    /// That address or its default, which is filled in before the command runs.
    #[arg(skip)]
    pub to: String,
    #[command(flatten)]
    pub server: ServerOptions,
    /// Logger of the messages; by default the one that a line names, or the log's name.
    #[arg(long)]
    pub logger: Option<String>,
    /// The service that these messages belong to, as their field `service.name`.
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    #[command(flatten)]
    pub template: TemplateOptions,
    /// Keep positions in this file, so that a later run sends only what is new, also after an interruption.
    #[arg(long, value_name = "FILE")]
    pub state: Option<PathBuf>,
    /// Files, directories, or patterns such as '*.log'; `-` is stdin. Files compressed with gzip or zstd are supported.
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
}
