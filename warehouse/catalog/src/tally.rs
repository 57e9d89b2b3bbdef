//! The format of tallies, for the compactor that writes them and the queries that read them.
//!
//! A thousand busy hosts leave millions of objects a month, so a chart cannot open each object. A *tally* is a Parquet
//! object that counts the messages of one finished hour, or of a day's finished hours, in several [`Grouping`]s. A row
//! says, for example, that the logger `shop` had 120 messages of one type and severity in the minute 10:15.
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use metlog_model::table::Table;
use std::sync::{Arc, LazyLock};

/// An hour with at least this many objects is *busy*. A quieter hour needs no tally: its objects are quick to read, and
/// reading also shows whether they are intact.
pub const BUSY_OBJECTS_MIN: u64 = 8;
/// The columns by which every grouping counts messages.
pub const LABELS: [&str; 3] = ["type", "logger", "severity"];
/// The only key in a tally's `fields`. The service and the logger together decide who may see a message.
pub const SERVICE: &str = "service.name";
/// The column with one of the labels in the counted messages' list `tokens`.
pub const TOKEN: &str = "token";
/// The column with the number of a row's [`Grouping`].
pub const GROUPING: &str = "grouping";
/// The column with the number of messages.
pub const ROWS: &str = "rows";

/// What messages are counted by, besides their [`LABELS`] and [`SERVICE`]. The numbers are stored in tallies and
/// manifests, and so must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grouping {
    /// The hour.
    Hours = 0,
    /// The minute.
    Minutes = 1,
    /// The hour and `hostname`.
    Hosts = 2,
    /// The hour and [`TOKEN`]. A message counts once for each of its tokens.
    Tokens = 3,
}

impl Grouping {
    /// All groupings, starting with the one that has the fewest rows.
    pub const ALL: [Grouping; 4] = [Grouping::Hours, Grouping::Minutes, Grouping::Hosts, Grouping::Tokens];
}

/// The columns of a tally. `timestamp` is the start of the hour or minute. A text column that a row's grouping does not
/// use is empty.
pub fn schema() -> SchemaRef {
    static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
        let messages = Table::Messages.schema();
        let shared = ["timestamp"].into_iter().chain(LABELS).chain(["hostname", "fields"]);
        let shared = shared.filter_map(|name| messages.field_with_name(name).ok().cloned());
        let own = [
            Field::new(TOKEN, DataType::Utf8, true),
            Field::new(GROUPING, DataType::Int32, false),
            Field::new(ROWS, DataType::Int64, false),
        ];
        Arc::new(Schema::new(Vec::from_iter(shared.chain(own))))
    });
    Arc::clone(&SCHEMA)
}
