//! Options of the commands that check or change the warehouse.
use super::error::InvalidValue;
use super::{ConfigOptions, warehouse};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use metlog_model::table::Table;

pub(super) const COMPACT_HELP: &str = "Examples:
  metlog compact --warehouse s3://logs/metlog
  metlog compact --config metlog.toml --dry-run

It is safe while listeners and queries run, and can be interrupted. It deletes the originals that it has merged, unless
the warehouse is set to keep them. Only a configuration file, or the `keep` of a schedule, can make it delete rows.";

pub(super) const DELETE_HELP: &str = "Examples:
  metlog delete --config metlog.toml --table messages --where \"fields['user'] = 'u-17'\"
  metlog delete --warehouse s3://logs/metlog --table spans --where \"service = 'test'\" --yes
  metlog delete --config metlog.toml --table kept.revenue --containing ann@example.org

If it is interrupted, run the same command again.";

pub(super) const VERIFY_HELP: &str = "Examples:
  metlog verify --config metlog.toml
  metlog verify --warehouse s3://logs/metlog --table spans --from -7d --repair

It is safe while listeners, queries and compactors run. Without --repair or --accept-loss, it writes nothing.";

/// The value of `--table`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TableName {
    Stored(Table),
    /// A kept table, by its name without the schema.
    Kept(String),
}

/// The warehouse to change.
#[derive(Debug, Args)]
pub(crate) struct WarehouseOptions {
    #[command(flatten)]
    pub config: ConfigOptions,
    /// The warehouse, instead of a configured one: a directory, s3://bucket/prefix, gs:// or az://.
    #[arg(long, value_name = "URL", conflicts_with_all = ["config", "data"], value_parser = warehouse)]
    pub warehouse: Option<String>,
}

/// The options of `metlog compact`.
#[derive(Debug, Args)]
pub(crate) struct CompactOptions {
    #[command(flatten)]
    pub target: WarehouseOptions,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Take this machine's clock to be right, so that retention catches up after the machine was off or the clock was set.
    #[arg(long)]
    pub trust_clock: bool,
}

/// The options of `metlog delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteOptions {
    #[command(flatten)]
    pub target: WarehouseOptions,
    /// The table to erase rows from, such as messages or kept.revenue.
    #[arg(long, value_parser = table)]
    pub table: TableName,
    /// The rows to erase, as an SQL condition.
    #[arg(long = "where", value_name = "SQL", allow_hyphen_values = true, required_unless_present = "containing")]
    pub condition: Option<String>,
    /// Only the rows that have this whole word or ID anywhere, such as in a field or in a span's event. Case
    /// matters, except in an email address.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub containing: Option<String>,
    /// Let --containing also match inside a longer word or ID, as `u-17` does in `u-170`.
    #[arg(long, requires = "containing")]
    pub substring: bool,
    /// Erase without asking.
    #[arg(short, long)]
    pub yes: bool,
    /// Only count the rows, and show a few. Listeners still store theirs first.
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
}

/// The options of `metlog verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyOptions {
    #[command(flatten)]
    pub target: WarehouseOptions,
    /// Read only this table; can be repeated.
    #[arg(long, value_parser = table)]
    pub table: Vec<TableName>,
    /// Skip the hours before this time, such as -7d, 2026-01-02 or 2026-01-02T03:00:00Z.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    pub from: Option<i64>,
    /// Skip the hours from this time on.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    pub to: Option<i64>,
    /// Rebuild manifests, indexes, rollups and the Iceberg export, and put back the objects whose rows have a copy.
    #[arg(long)]
    pub repair: bool,
    /// Give up the rows of missing and damaged objects, so that they are no longer reported. Damaged ones move to `damaged/`.
    #[arg(long)]
    pub accept_loss: bool,
}

pub(super) fn time(text: &str) -> Result<i64, String> {
    metlog_reports::range::moment(text, chrono::Utc::now().timestamp_micros())
}

fn table(name: &str) -> Result<TableName, InvalidValue> {
    if let Some((metlog_kept::SCHEMA, name)) = name.split_once('.') {
        return Ok(TableName::Kept(metlog_kept::table_name(name)));
    }
    let names = || [&Table::ALL.map(Table::name)[..], &["kept.NAME"]].concat();
    Table::from_name(name).map(TableName::Stored).ok_or_else(|| InvalidValue::UnknownName { names: names() })
}
