//! The listener's validated configuration: nothing required is optional here, and nothing is left to parse.
pub mod scale;
mod scrape;
pub(crate) mod submit;

pub use scrape::ScrapeJob;

use crate::sampling::SamplingConfig;
use axum::http::HeaderValue;
use metlog_formats::Socket;
use metlog_formats::statsd::GaugeDeltas;
use metlog_model::wire::v1::SigningKey;
use metlog_net::TlsConfig;
use metlog_rules::privacy::Rule;
use metlog_runtime::budget::Budget;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use submit::SubmitConfig;

/// The whole configuration of a listener.
#[derive(Debug, Clone)]
pub struct Config {
    /// The listener's name in object paths (`metlog_model::object_path::is_listener_name`). Listeners that share a
    /// warehouse must have different names.
    pub name: String,
    /// The host name in `metrics` rows.
    pub hostname: String,
    /// The data folder, which holds `journal`, `set_aside` and the receipts. Only one process may use it at a time.
    pub data: PathBuf,
    /// Where each socket in the format registry listens.
    pub sockets: Vec<Listen>,
    /// TCP addresses for Metlog JSON over HTTP.
    pub http: Vec<SocketAddr>,
    /// TLS for all the listener's TCP addresses, including `http`, except those marked as plain.
    pub tls: Option<TlsConfig>,
    /// Who may post to which logger at the `http` addresses.
    pub submit: SubmitConfig,
    /// Where each server in the server registry listens (`intake/server`); omitted servers are disabled.
    pub servers: Vec<Serve>,
    /// The sampling strategies that are served to tracing clients.
    pub sampling: SamplingConfig,
    /// Receiving threads for each UDP address, with `SO_REUSEPORT`. At least 1.
    pub workers: usize,
    /// Receive buffer size requested from the kernel for each socket, in bytes.
    pub receive_buffer: usize,
    /// If non-empty, the Metlog addresses accept only wire v1 datagrams signed with one of these keys.
    pub keys: Vec<SigningKey>,
    /// A signed datagram that is older than this is rejected as a replay.
    pub replay_window: Duration,
    /// The journal's budget, and when segments are synced and sealed.
    pub journal: JournalConfig,
    /// How statsd values are aggregated.
    pub statsd_windows: WindowConfig,
    /// Fields of Metlog JSON counters and timers that become tags of their series; `hostname` is the message's host.
    pub json_tags: Vec<String>,
    /// How to interpret a signed gauge value.
    pub gauge_deltas: GaugeDeltas,
    /// Rules that keep sensitive data off the disk, applied in order.
    pub privacy: Vec<Rule>,
    /// Bytes of decoded rows kept in memory for segments that are sealed but not yet stored everywhere, including the
    /// segment that the store is writing. Beyond this, the oldest segments are read back from the journal on demand.
    pub memory_bytes: usize,
    /// The shared memory budget.
    pub budget: Budget,
}

impl Config {
    /// The UDP or TCP addresses of the socket with this key; empty if it is not configured.
    pub fn addresses(&self, key: &str) -> &[SocketAddr] {
        match self.sockets.iter().find(|listen| listen.socket.key == key).map(|listen| &listen.at) {
            Some(At::Addresses(addresses)) => addresses,
            _ => &[],
        }
    }
}

/// Optional settings: see [`Listener::start`](crate::Listener::start).
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The log files to follow.
    pub files: Vec<metlog_logs::files::Input>,
    /// For each entry of `files`, the name of its service, if it has one.
    pub file_services: Vec<Option<String>>,
    /// For each entry of `files`, its constant fields.
    pub file_fields: Vec<metlog_rules::Fields>,
    /// For each entry of `files`, the keys that are configured for parsing its lines.
    pub file_keys: Vec<metlog_logs::parse::Keys>,
    /// For each entry of `files`, where reading starts.
    pub file_starts: Vec<metlog_logs::files::Start>,
    /// The number of leading entries of `files` that are not followed. Such an entry only supplies settings for the
    /// files of other entries that its pattern also matches.
    pub files_for_settings: usize,
    /// True if the files are read to their ends once, and not followed: see
    /// [`FilesStatus::finished`](crate::FilesStatus).
    pub reads_files_once: bool,
    /// True if the data directory is thrown away afterwards, so the journal need not be synced.
    pub is_temporary: bool,
    /// The rules, and the constant fields other than `file_fields`.
    pub rules: metlog_rules::Settings,
    /// Origins of web pages that may send to the OTLP and Zipkin addresses, such as `https://www.example.org`; `*` for
    /// any.
    pub cors_origins: Vec<String>,
    /// Who may send to the Unix sockets.
    pub unix: UnixPermissions,
    /// The zone of syslog times that name none, such as `Europe/Berlin` or `+02:00`. The default is UTC.
    pub syslog_time_zone: Option<String>,
    /// Maximum number of active series of remote write; samples of further ones are rejected. The default is a million.
    pub remote_write_series_max: Option<usize>,
    /// The exporters to scrape. Their series count towards `remote_write_series_max`.
    pub scrape: Vec<ScrapeJob>,
    /// Set to follow systemd's journal.
    pub journald: Option<JournaldConfig>,
    /// Set to describe the containers in `files` with what the Kubernetes API knows about their pods.
    pub kubernetes: Option<KubernetesConfig>,
    /// True if segments are also sealed early to limit the memory of their rows, unless input is too fast for that.
    /// Sealing early makes more objects.
    pub saves_memory: bool,
    /// True if rows are counted and shown to live subscribers, but not kept in memory. Only for a listener whose one
    /// sink forwards the journal, and whose [hot rows](crate::Listener::hot) no query reads.
    pub drops_rows: bool,
    /// True if idle statsd gauges keep being sent and stored, as in Etsy's statsd.
    pub repeats_gauges: bool,
    /// The tokens of forwarding hosts. With any token, the listener is a gateway at its `http` addresses. A token's
    /// `loggers` are the names of the hosts that may use the token.
    pub gateway_tokens: Vec<submit::SubmitToken>,
    /// True if requests over the network are acknowledged only once the store has their rows.
    pub acknowledges_stored: bool,
    /// How long the program waits for [`Listener::deliver_received`](crate::Listener::deliver_received).
    pub stop_timeout: Option<Duration>,
}

/// The settings for following systemd's journal.
#[derive(Debug, Clone, Default)]
pub struct JournaldConfig {
    /// The directory of the journal files; `None` for this host's own journal.
    pub directory: Option<PathBuf>,
    /// The entries to store.
    pub selection: metlog_logs::journald::Selection,
    /// Where reading starts the first time.
    pub start: metlog_logs::files::Start,
}

/// How to reach the Kubernetes API.
#[derive(Debug, Clone, Default)]
pub struct KubernetesConfig {
    /// The node whose pods are watched.
    pub node: String,
    /// The API server's URL. The default is the cluster of the listener's own pod, with the token and CA file of the
    /// pod's service account.
    pub url: Option<String>,
    /// A file with a bearer token, which is read again for each request.
    pub token_file: Option<PathBuf>,
    /// A PEM file with the certificate authorities to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
}

/// The permissions of Unix socket files. Sending needs write permission.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnixPermissions {
    /// Permission bits. The default is 0660 if there is a group, and otherwise what the umask leaves.
    pub mode: Option<u32>,
    /// A group's name or number. The default is the process's group.
    pub group: Option<String>,
}

/// True if a configured list of origins includes this one.
pub(crate) fn is_listed_origin(listed: &[String], origin: &HeaderValue) -> bool {
    listed.iter().any(|listed| listed == "*" || listed.as_bytes() == origin.as_bytes())
}

/// A socket and where it listens.
#[derive(Debug, Clone)]
pub struct Listen {
    /// The socket's entry in the format registry.
    pub socket: Socket,
    /// The addresses or the path to listen on.
    pub at: At,
    /// True for an optional default that was not configured explicitly. An address in use by another program is then
    /// skipped.
    pub is_default: bool,
}

/// A server and where it listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Serve {
    /// The server's key in the server registry.
    pub key: &'static str,
    /// The TCP addresses to listen on.
    pub addresses: Vec<SocketAddr>,
    /// True if the addresses were not configured explicitly. An address in use by another program is then skipped.
    pub is_default: bool,
}

/// Addresses of a socket.
#[derive(Debug, Clone)]
pub enum At {
    /// UDP or TCP.
    Addresses(Vec<SocketAddr>),
    /// A Unix socket, datagram or stream depending on its transport.
    Path(PathBuf),
}

/// Journal settings.
#[derive(Debug, Clone)]
pub struct JournalConfig {
    /// Maximum time between a write and its sync.
    pub sync_interval: Duration,
    /// Bytes on disk above which new messages are dropped and counted.
    pub budget_bytes: u64,
    /// The age at which a segment is sealed, and so stored.
    pub roll_after: Duration,
    /// The size at which a segment is sealed, whatever its age.
    pub roll_bytes: u64,
}

/// How statsd values are aggregated. Written with each segment as JSON: a new field must default to the previous
/// behaviour.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WindowConfig {
    /// The length of a window; at least 100 ms. Windows begin at multiples of this length since 1970 UTC.
    pub flush_interval: Duration,
    /// Timer percentiles: 90, 99.9; negative ones count from the top.
    pub percentiles: Vec<f64>,
    /// A series that gets no value for this long expires.
    pub idle_after: Duration,
    /// Maximum number of live series; values for further ones are rejected and counted by name.
    pub series_max: usize,
    /// Maximum tags per series.
    pub tags_max: usize,
    /// Memory for series and the open window, in bytes. The limit is fixed, and does not depend on what the budget has
    /// left, so that a replay accepts exactly the same values. `None` in segments of versions that had no such limit.
    #[serde(default)]
    pub memory_bytes: Option<usize>,
}
