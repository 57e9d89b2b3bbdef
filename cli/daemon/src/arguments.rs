//! The options that both `metlog` and `metlog-agent` take. The doc comments of the options are the help text.
use clap::{Args, ValueEnum};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The options for the program's own log output.
#[derive(Debug, Args)]
pub struct LogOptions {
    /// Log more on stderr; -vv and -vvv log even more. The variable METLOG_LOG sets an exact filter:
    /// `METLOG_LOG=metlog_listener=debug`.
    #[arg(short, long, global = true, help_heading = "Logs", hide_short_help = true, action = clap::ArgAction::Count)]
    pub verbose: u8,
    /// Log format. With json, everything on stderr is JSON except errors in the command line itself.
    #[arg(long, global = true, help_heading = "Logs", hide_short_help = true, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

/// Log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Lines of plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The configuration to use.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct ConfigOptions {
    /// Configuration file; if omitted, the defaults apply.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory for the journal and the warehouse; overrides the file's `data`.
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
}

/// Addresses to listen on. These flags take precedence over the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct AddressOptions {
    /// UDP address for Metlog messages, instead of `listener.metlog`; may be repeated.
    #[arg(long, value_name = "ADDR")]
    pub metlog: Vec<SocketAddr>,
    /// UDP address for statsd lines, instead of `listener.statsd`; may be repeated.
    #[arg(long, value_name = "ADDR")]
    pub statsd: Vec<SocketAddr>,
    /// HTTP address, instead of `query.listen`.
    #[arg(long, value_name = "ADDR")]
    pub http: Option<SocketAddr>,
    /// Add this to every default port (5565, 8125, 5580, 4318 …), so that several servers can run on one host.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=50_000))]
    pub listen_offset: u16,
}

impl AddressOptions {
    /// Returns the addresses given on the command line for the socket with this key in `[listener]`. Returns `None` if
    /// the socket has no flag, or the flag was not given.
    pub fn of(&self, key: &str) -> Option<&[SocketAddr]> {
        let flag = match key {
            "metlog" => &self.metlog,
            "statsd" => &self.statsd,
            _ => return None,
        };
        Some(flag.as_slice()).filter(|flag| !flag.is_empty())
    }
}

/// The options of `metlog listen`.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct ListenOptions {
    /// The file and the data directory.
    #[command(flatten)]
    pub config: ConfigOptions,
    /// Where to listen.
    #[command(flatten)]
    pub addresses: AddressOptions,
}

/// The server to use.
#[derive(Debug, Clone, Default, Args)]
pub struct ServerOptions {
    /// Configuration file of the server; its address is `[query] listen`.
    #[arg(long, value_name = "FILE", conflicts_with = "server")]
    pub config: Option<PathBuf>,
    /// Address of the server, such as 127.0.0.1:5580, or https://metlog.example.org:5580 if it serves TLS.
    #[arg(long, value_name = "ADDR")]
    pub server: Option<String>,
    /// API token, if the server requires one. Defaults to METLOG_TOKEN, which is safer: other users on this host can see
    /// command lines.
    #[arg(long, value_name = "TOKEN", hide_short_help = true)]
    pub access_token: Option<String>,
    /// PEM file with the CA certificate for verifying the server; defaults to METLOG_CA_FILE, then to
    /// the system's trust store.
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub ca_file: Option<PathBuf>,
}

/// The options of `metlog status`.
#[derive(Debug, Args)]
pub struct StatusOptions {
    /// The server to ask.
    #[command(flatten)]
    pub server: ServerOptions,
    /// Write one JSON object instead of text.
    #[arg(long)]
    pub json: bool,
    /// Show every listener of the warehouse, the sum of their ledgers, and the servers that share queries.
    #[arg(long)]
    pub fleet: bool,
    /// Do not exit with 1 for losses in the ledger from before the server's last start.
    #[arg(long, conflicts_with = "fleet")]
    pub since_start: bool,
}

/// The options of `metlog check`.
#[derive(Debug, Args)]
pub struct CheckOptions {
    /// The configuration file.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Also check that each sink can be reached and accepts data, and that no other listener writes the same paths to
    /// carbon. Exits with 1 otherwise.
    #[arg(long)]
    pub online: bool,
    /// Show what the rules make of the log lines in this file, or of standard input for `-`.
    #[arg(long, value_name = "FILE", conflicts_with = "online")]
    pub lines: Option<PathBuf>,
    /// The logger of those lines, instead of the one that they or the log's name give.
    #[arg(long, value_name = "NAME", requires = "lines")]
    pub logger: Option<String>,
}

/// The options of `metlog health`.
#[derive(Debug, Args)]
pub struct HealthOptions {
    /// The server to ask.
    #[command(flatten)]
    pub server: ServerOptions,
    /// Succeed whenever the server responds, even while it drops messages. Use this for liveness probes.
    #[arg(long)]
    pub live: bool,
    /// Succeed only if `metlog serve` or `metlog up` can read its warehouse.
    #[arg(long, conflicts_with = "live")]
    pub ready: bool,
}

/// The options of `metlog man`.
#[derive(Debug, Args)]
pub struct ManOptions {
    /// Directory for the pages; it is created if necessary.
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
}

/// The last paragraph of every help text.
pub const EXIT_CODES: &str = "Exit codes: 0 success; 1 failure, or a problem was found; 2 invalid command line or \
     configuration.";

/// Appends the exit codes to the help of the program and of each subcommand.
pub fn with_exit_codes(program: clap::Command) -> clap::Command {
    let with_codes = |command: clap::Command| {
        let help = match command.get_after_help() {
            Some(help) => format!("{help}\n\n{EXIT_CODES}"),
            None => EXIT_CODES.to_owned(),
        };
        command.after_help(help)
    };
    with_codes(program.mut_subcommands(with_codes))
}
