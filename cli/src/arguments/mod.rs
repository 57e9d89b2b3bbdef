//! Defines the command line of `metlog`. The doc comments of the commands and options are the help text.
mod deploy;
mod error;
mod keep;
mod lines;
mod open;
mod promql;
mod report;
mod resend;
mod severity;
mod ship;
#[cfg(test)]
mod tests;
mod warehouse;

pub(crate) use deploy::NodeLabelOptions;
pub(crate) use keep::KeepOptions;
pub(crate) use lines::TemplateOptions;
pub(crate) use metlog_daemon::arguments::*;
pub(crate) use open::{FromFilesOptions, ImportOptions, OpenOptions};
pub(crate) use promql::PromqlOptions;
pub(crate) use report::ReportOptions;
pub(crate) use resend::ResendOptions;
pub(crate) use ship::{ReplayOptions, SendOptions};
pub(crate) use warehouse::{CompactOptions, DeleteOptions, TableName, VerifyOptions, WarehouseOptions};

use clap::builder::TypedValueParser;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use error::InvalidValue;
use metlog_engine::output::Format;
use metlog_model::ddl::Engine;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Collects logs, metrics and traces into files that SQL can query, and shows them in a web UI. Nothing accepted is
/// lost, and every message is accounted for.
#[derive(Debug, Parser)]
#[command(
    name = "metlog",
    version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("METLOG_COMMIT"), ")"),
    after_help = "Look at a log with `metlog open FILE`. Or start with `metlog up --demo`, then \
                  `metlog query \"select type, count(*) from messages group by type\"`."
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub logs: LogOptions,
    #[command(subcommand)]
    pub command: Command,
}

/// The command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Read log files, and serve the web UI on them. Needs no configuration, and leaves nothing behind.
    #[command(after_help = open::OPEN_HELP)]
    Open(OpenOptions),
    /// Run everything in one process: receive messages, store them, serve SQL.
    #[command(
        after_help = "Examples:\n  metlog up --demo\n  metlog up --config metlog.toml\n  metlog up --data /var/lib/metlog\n\nOn Ctrl-C or SIGTERM it stores what it has received and exits; a second signal leaves the rest in the journal."
    )]
    Up(UpOptions),
    /// Receive and store messages, without SQL. Status endpoints are still served: /api/ledger, /metrics, /health.
    #[command(after_help = "Example:\n  metlog listen --config metlog.toml")]
    Listen(ListenOptions),
    /// Run a prober of the mesh: probe the network to other nodes, and send the results to a listener.
    #[command(
        after_help = "Examples:\n  metlog mesh --config metlog.toml\n  metlog mesh --name web-1 --peer 10.0.0.7:5571 --to 10.0.0.1:5565\n\nPeer discovery is configured in [mesh]. See docs/reference/mesh.md."
    )]
    Mesh(MeshOptions),
    /// Serve the web UI and SQL over a warehouse written by other processes, without receiving messages.
    #[command(
        after_help = "Examples:\n  metlog serve --config metlog.toml\n  metlog serve --warehouse s3://logs/metlog --http 127.0.0.1:8080"
    )]
    Serve(ServeOptions),
    /// Run SQL, PromQL or a report on the running server, or directly on a warehouse or log files.
    #[command(after_help = QUERY_HELP)]
    Query(Box<QueryOptions>),
    /// Send one message. Exits with 1 if it was not sent, or nothing is listening.
    #[command(after_help = ship::SEND_HELP)]
    Send(SendOptions),
    /// Send log files to the running server, with their formats recognised and every line confirmed.
    #[command(after_help = open::IMPORT_HELP)]
    Import(ImportOptions),
    /// Send the lines of files: Metlog JSON unchanged, any other line as the payload of a message.
    #[command(after_help = ship::REPLAY_HELP)]
    Replay(ReplayOptions),
    /// Run finished periods of a scheduled report now: fill in or correct its kept table, or send a result.
    #[command(after_help = keep::KEEP_HELP)]
    Keep(KeepOptions),
    /// Show messages as they arrive.
    #[command(after_help = tail_help())]
    Tail(TailOptions),
    /// Watch a server in the terminal: rates, ledger, sinks, senders, largest names.
    #[command(after_help = TOP_HELP)]
    Top(TopOptions),
    /// Say what is wrong with the services, since when, and why.
    #[command(after_help = "Examples:\n  metlog incidents\n  metlog incidents --from -6h --json")]
    Incidents(IncidentsOptions),
    /// Show where every message is: stored, held, rejected, dropped, lost. Exits with 1 if something is wrong, or was
    /// lost within a day.
    #[command(after_help = "Examples:\n  metlog status\n  metlog status --json | jq .ledger.held")]
    Status(StatusOptions),
    /// Exit with 0 if the server is accepting messages now. For container health checks; needs no token.
    #[command(after_help = "Examples:\n  metlog health\n  metlog health --live --server 127.0.0.1:5580")]
    Health(HealthOptions),
    /// Check a configuration file. Exits with 2 if it has errors.
    #[command(
        after_help = "Examples:\n  metlog check --config metlog.toml\n  metlog check --online --config metlog.toml"
    )]
    Check(CheckOptions),
    /// Make a running server read its configuration file again. Exits with 2 if it has errors; nothing changes then.
    #[command(
        after_help = "Examples:\n  metlog reload --config /etc/metlog/metlog.toml\n  METLOG_TOKEN=… metlog reload --server logs.example.org:5580\n\nWith --config, root and the server's own user need no token. SIGHUP does the same, and reports to the log."
    )]
    Reload(ServerOptions),
    /// Show a datagram or a journal segment as JSON lines.
    #[command(
        after_help = "Examples:\n  metlog decode data/journal/segment-179527626525.mlj\n  socat -u UDP-RECV:5565 - | metlog decode -"
    )]
    Decode(DecodeOptions),
    /// Offer everything that was set aside to the store and the other sinks again; metlog must be stopped. Exits with 1
    /// if some of it is still set aside.
    #[command(after_help = "Example:\n  metlog recover --config metlog.toml")]
    Recover(ConfigOptions),
    /// Send a time range of metrics to carbon again, to repair Graphite or to fill a new one.
    #[command(after_help = resend::RESEND_HELP)]
    Resend(ResendOptions),
    /// Merge the warehouse's small objects now, and apply the configured retention.
    #[command(after_help = warehouse::COMPACT_HELP)]
    Compact(CompactOptions),
    /// Erase the rows that match a condition. Shows their number and asks first.
    #[command(after_help = warehouse::DELETE_HELP)]
    Delete(DeleteOptions),
    /// Read the warehouse, and name each damaged, missing or doubled object. Exits with 1 if there is one.
    #[command(after_help = warehouse::VERIFY_HELP)]
    Verify(VerifyOptions),
    /// Print the statements that define the tables in another engine.
    #[command(
        after_help = "Examples:\n  metlog ddl --dialect duckdb --warehouse file:///var/lib/metlog/warehouse | duckdb\n  metlog ddl --dialect hive --config metlog.toml > metlog.hql\n  metlog ddl --dialect trino --iceberg --warehouse s3://logs/metlog"
    )]
    Ddl(DdlOptions),
    /// Hash a password read from the terminal or stdin, and print its configuration line.
    #[command(after_help = "Example:\n  metlog password >> metlog.toml")]
    Password,
    /// Generate an API token, and print it with its configuration lines.
    #[command(
        after_help = "Examples:\n  metlog token grafana\n  metlog token --loggers sync,push --expires 2027-12-31 dashboard"
    )]
    Token(TokenOptions),
    /// Run queries for the server that starts this.
    #[command(hide = true)]
    QueryWorker,
    /// Merge for the server that starts this.
    #[command(hide = true)]
    CompactWorker,
    /// Print a shell completion script for commands and options.
    #[command(
        after_help = "Examples:\n  source <(metlog completions bash)\n  metlog completions zsh > ~/.zfunc/_metlog\n  metlog completions fish > ~/.config/fish/completions/metlog.fish"
    )]
    Completions(CompletionsOptions),
    /// Write manual pages for all commands into a directory.
    #[command(after_help = "Example:\n  metlog man ~/.local/share/man/man1")]
    Man(ManOptions),
}

const QUERY_HELP: &str = "Examples:
  metlog query \"select type, count(*) as n from messages group by type order by n desc\"
  metlog query \"select * from messages where fields['user'] = '25' order by timestamp desc limit 10\"
  metlog query --format csv \"select timestamp, name, count from metrics\" > metrics.csv
  metlog query --warehouse s3://logs/metlog \"select count(*) from messages where dt = '2026-01-02'\"
  metlog query --from-files 'app*.log' \"select severity, count(*) from messages group by severity\"
  metlog query -f report.sql
  metlog query --report revenue --from \"last month\" --to \"this month\" --zone Europe/Berlin --set currency=USD
  metlog query --promql --from -1h 'sum by (job) (rate(http_requests_total[5m]))'
  metlog query                    (a prompt, with history and completion)

Tables: messages, metrics, samples, sample_metadata, spans, trace_summaries, pings, probes, senders, listeners.";

const TAIL_EXAMPLES: &str = "Examples:
  metlog tail --filter 'type=login severity<=warning fields.user=25'
  metlog tail --filter 'severity<=error or (type=page and not payload~\"^GET /health\")'
  metlog query \"$(metlog tail --filter 'fields.ms>500' --show-sql)\"     (the same messages, from the store)";

const TOP_HELP: &str =
    "Rates cover the last two seconds. Keys: Tab for senders, types and names; s and r to sort; / to filter;
p to pause; ? for help; q to quit. NO_COLOR is respected.

Examples:
  metlog top
  metlog top --server 10.0.0.7:5580
  metlog top --once | mail -s metlog ops@example.com";

fn tail_help() -> String {
    let terms = metlog_read::help::TERMS.map(|(term, meaning)| format!("  {term:33}{meaning}\n")).concat();
    format!("A filter is the same here as in the web UI's search box:\n{terms}\n{TAIL_EXAMPLES}")
}

/// The options of `metlog up`.
#[derive(Debug, Args)]
pub(crate) struct UpOptions {
    #[command(flatten)]
    pub config: ConfigOptions,
    #[command(flatten)]
    pub addresses: AddressOptions,
    /// Run a small demo shop that sends messages, metrics and traces. On an empty data directory it starts with two
    /// days of history, an incident, a dashboard and an alert.
    #[arg(long)]
    pub demo: bool,
}

/// The options of `metlog mesh`.
#[derive(Debug, Args)]
pub(crate) struct MeshOptions {
    /// Configuration file; if omitted, the defaults apply.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of this node, instead of `mesh.name`.
    #[arg(long)]
    pub name: Option<String>,
    /// UDP and TCP address for answering probes, instead of `mesh.listen`.
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<SocketAddr>,
    /// UDP address for gossip, instead of `mesh.gossip`.
    #[arg(long, value_name = "ADDR")]
    pub gossip: Option<SocketAddr>,
    /// A peer, instead of `mesh.peers`; may be repeated.
    #[arg(long = "peer", value_name = "PEER")]
    pub peers: Vec<String>,
    /// Listener to send results to, instead of `mesh.to`.
    #[arg(long, value_name = "ADDR")]
    pub to: Option<String>,
    #[command(flatten)]
    pub node_labels: NodeLabelOptions,
}

/// The options of `metlog serve`.
#[derive(Debug, Args)]
pub(crate) struct ServeOptions {
    #[command(flatten)]
    pub config: ConfigOptions,
    #[command(flatten)]
    pub addresses: AddressOptions,
    /// Warehouse to read, instead of `[sink.parquet] url`: a directory, s3://bucket/prefix, gs:// or az://.
    #[arg(long, value_name = "URL", value_parser = warehouse)]
    pub warehouse: Option<String>,
}

/// The options of `metlog query`.
#[derive(Debug, Args)]
pub(crate) struct QueryOptions {
    #[command(flatten)]
    pub server: ServerOptions,
    /// Read this warehouse directly: a directory, s3://bucket/prefix, gs:// or az://. Only stored rows are visible.
    #[arg(long, value_name = "URL", conflicts_with = "server", value_parser = warehouse)]
    pub warehouse: Option<String>,
    /// Output format: table, json, csv, spreadsheet (CSV with formulas escaped), ndjson or parquet.
    #[arg(long, value_parser = printable_format, default_value = "table")]
    pub format: Format,
    /// Print the rows at hand if others cannot be read, instead of failing. The prompt does so by default.
    #[arg(long)]
    pub partial: bool,
    /// Fail on a partial result at the prompt too.
    #[arg(long, conflicts_with = "partial")]
    pub strict: bool,
    /// Table width in columns; defaults to the terminal's. Output to a file or pipe is not truncated.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(20..).map(usize::from))]
    pub width: Option<usize>,
    /// Run the queries in this file; each ends with a semicolon.
    #[arg(short, long, value_name = "FILE", conflicts_with = "sql")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub promql: PromqlOptions,
    #[command(flatten)]
    pub report: ReportOptions,
    /// The query; `-` reads queries from stdin. Without a query, a prompt opens if stdin is a terminal.
    pub sql: Option<String>,
    #[command(flatten)]
    pub files: FromFilesOptions,
}

fn printable_format(name: &str) -> Result<Format, InvalidValue> {
    let printable = |format: &Format| *format != Format::Arrow;
    let names = || Format::ALL.into_iter().filter(printable).map(Format::name).collect();
    let found = Format::ALL.into_iter().filter(printable).find(|format| format.name() == name);
    found.ok_or_else(|| InvalidValue::UnknownName { names: names() })
}

/// The options of `metlog tail`.
#[derive(Debug, Args)]
pub(crate) struct TailOptions {
    #[command(flatten)]
    pub server: ServerOptions,
    /// Show only messages that match this filter; see below.
    #[arg(long, value_name = "EXPR", default_value = "", allow_hyphen_values = true)]
    pub filter: String,
    /// Write the filter as SQL for `metlog query`, and exit.
    #[arg(long)]
    pub show_sql: bool,
    /// Write JSON lines instead of text.
    #[arg(long)]
    pub json: bool,
    /// Write the whole message with all its fields, instead of a short line.
    #[arg(long)]
    pub all_fields: bool,
}

/// The options of `metlog incidents`.
#[derive(Debug, Args)]
pub(crate) struct IncidentsOptions {
    #[command(flatten)]
    pub server: ServerOptions,
    /// Also list the incidents that have ended since this time.
    #[arg(long, value_name = "TIME", default_value = "-1h", allow_hyphen_values = true)]
    pub from: String,
    /// The time that is judged, such as -2h or 2026-01-02T03:04:05Z.
    #[arg(long, value_name = "TIME", default_value = "now", allow_hyphen_values = true)]
    pub to: String,
    /// Write one JSON object instead of text.
    #[arg(long)]
    pub json: bool,
}

/// The options of `metlog top`.
#[derive(Debug, Args)]
pub(crate) struct TopOptions {
    #[command(flatten)]
    pub server: ServerOptions,
    /// Print everything once as plain text, and exit.
    #[arg(long)]
    pub once: bool,
}

/// The options of `metlog decode`.
#[derive(Debug, Args)]
pub(crate) struct DecodeOptions {
    /// A datagram as sent on the wire, or a journal segment; `-` is stdin.
    pub file: PathBuf,
}

/// The options of `metlog ddl`.
#[derive(Debug, Args)]
pub(crate) struct DdlOptions {
    /// hive (before version 4), hive4, spark, trino, athena, duckdb or datafusion.
    #[arg(long, value_parser = dialect)]
    pub dialect: Engine,
    /// Declare the Iceberg export, which has merged objects and needs no repair of partitions.
    #[arg(long)]
    pub iceberg: bool,
    /// Location of the tables; defaults to the configured warehouse.
    #[arg(long, value_name = "URL", value_parser = warehouse)]
    pub warehouse: Option<String>,
    /// Configuration file whose `[sink.parquet] url` is used.
    #[arg(long, value_name = "FILE", conflicts_with = "warehouse")]
    pub config: Option<PathBuf>,
}

/// Turns a plain path into a `file:` URL; URLs are validated when the store is opened.
fn warehouse(text: &str) -> Result<String, InvalidValue> {
    if reqwest::Url::parse(text).is_ok() || text.contains("://") {
        return Ok(metlog_store::secret::without_credentials(text));
    }
    let folder = std::fs::canonicalize(text)?;
    reqwest::Url::from_file_path(folder).map(String::from).map_err(|()| InvalidValue::NotDirectoryOrUrl)
}

fn dialect(name: &str) -> Result<Engine, InvalidValue> {
    let names: Vec<&str> = Engine::ALL.iter().map(|engine| engine.name()).collect();
    Engine::from_name(name).ok_or(InvalidValue::UnknownName { names })
}

/// The options of `metlog token`.
#[derive(Debug, Args)]
pub(crate) struct TokenOptions {
    /// Name of the program that will use the token.
    pub name: String,
    /// reader, editor or admin. Editors can save reports and dashboards. Admins can also see server-wide data, such as /api/rejected.
    #[arg(long, value_parser = ["reader", "editor", "admin"], default_value = "reader")]
    pub role: String,
    /// Restrict the token to these comma-separated loggers; by default it can read all.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub loggers: Vec<String>,
    /// Give the token the roles and loggers of these comma-separated groups, in place of its own.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with_all = ["role", "loggers"])]
    pub groups: Vec<String>,
    /// Last day on which it is valid, such as 2027-12-31; by default it does not expire.
    #[arg(long, value_name = "DATE")]
    pub expires: Option<String>,
}

/// The options of `metlog completions`.
#[derive(Debug, Args)]
pub(crate) struct CompletionsOptions {
    /// The shell.
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

/// Returns the definition of the command line, with the exit codes appended to the program's and each command's help.
pub(crate) fn command() -> clap::Command {
    with_exit_codes(Arguments::command())
}

impl Arguments {
    /// Parses this process's arguments. Exits the process if they are invalid or ask for help.
    pub(crate) fn of_this_process() -> Arguments {
        let matches = command().get_matches();
        Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}
