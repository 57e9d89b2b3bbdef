//! The configuration of the Kafka sink: brokers, and which table goes to which topic.
use metlog_model::table::Table;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Candidates for a topic's default key. The first candidate whose columns all exist in the table is used.
const KEYS: [&[&str]; 4] = [&["trace_id"], &["source", "target"], &["logger", "hostname"], &["name"]];
/// Kafka's limit for the name of a topic.
const NAME_BYTES_MAX: usize = 249;

/// A cluster and its topics.
#[derive(Clone)]
pub struct Config {
    /// Bootstrap servers, `host:port`.
    pub brokers: Vec<String>,
    /// The topics to write. Their names must be distinct, because progress is recorded per topic.
    pub topics: Vec<Topic>,
    /// The client ID. `<group>.<listener>` is both the transactional ID and the consumer group that records progress.
    pub group: String,
    /// Whether to use transactions. With them, delivery is exactly once for `read_committed` consumers; without them,
    /// at least once.
    pub transactions: bool,
    /// The time limit for connecting, and for each transaction.
    pub timeout: Duration,
    /// The size limit of a record or record batch, before compression.
    pub record_bytes: usize,
    /// librdkafka properties.
    pub properties: Vec<(String, String)>,
    /// Folder for rows that are too large for a record.
    pub set_aside: PathBuf,
}

/// Omits the values of the properties, which include passwords.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Config { brokers, topics, group, transactions, timeout, record_bytes, properties, set_aside } = self;
        f.debug_struct("Config")
            .field("brokers", brokers)
            .field("topics", topics)
            .field("group", group)
            .field("transactions", transactions)
            .field("timeout", timeout)
            .field("record_bytes", record_bytes)
            .field("properties", &properties.iter().map(|(name, _)| name).collect::<Vec<_>>())
            .field("set_aside", set_aside)
            .finish()
    }
}

impl Config {
    /// Creates a configuration with the default settings, and no brokers or topics.
    pub fn new(set_aside: PathBuf) -> Config {
        Config {
            brokers: Vec::new(),
            topics: Vec::new(),
            group: "metlog".to_owned(),
            transactions: true,
            timeout: Duration::from_secs(30),
            record_bytes: 1_000_000,
            properties: Vec::new(),
            set_aside,
        }
    }
}

/// What the value of a record contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// One row as a JSON object.
    Json,
    /// Many rows as an Arrow IPC stream, keyed by the listener's name.
    Arrow,
    /// One row of `pings` as the `TraceReport` JSON of Distributed-trace.
    TraceReport,
}

impl Format {
    /// The extension of a record's file when it is set aside.
    pub fn extension(self) -> &'static str {
        if self == Format::Arrow { "arrows" } else { "json" }
    }
}

/// A topic, and the table whose rows are sent to it.
#[derive(Debug, Clone)]
pub struct Topic {
    /// The topic's name in Kafka.
    pub name: String,
    /// The table whose rows are sent.
    pub table: Table,
    /// The encoding of the records.
    pub format: Format,
    /// The columns whose values, joined by `/`, form a record's key. If empty, records have no key.
    pub key: Vec<String>,
}

impl Topic {
    /// A topic with the default name and key.
    pub fn new(table: Table, format: Format) -> Topic {
        let name = match format {
            Format::TraceReport => "distributedTrace".to_owned(),
            Format::Json | Format::Arrow => format!("metlog.{}", table.name()),
        };
        let schema = table.schema();
        let key = KEYS.into_iter().find(|key| key.iter().all(|column| schema.index_of(column).is_ok()));
        Topic { name, table, format, key: key.unwrap_or_default().iter().map(ToString::to_string).collect() }
    }
}

/// Returns the name unchanged if Kafka allows it for a topic.
///
/// # Errors
/// A message that states the rule for names.
pub fn check_name(name: String) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.len() <= NAME_BYTES_MAX && name.bytes().all(is_allowed) && !["", ".", ".."].contains(&name.as_str()) {
        Ok(name)
    } else {
        Err(format!("must be 1 to {NAME_BYTES_MAX} letters, digits, `.`, `_` and `-`, not `{name}`"))
    }
}
