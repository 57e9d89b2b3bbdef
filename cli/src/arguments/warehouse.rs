//! Options of the commands that change the warehouse.
use super::{ConfigOptions, warehouse};
use clap::Args;
use metlog_model::table::Table;

pub(super) const COMPACT_HELP: &str = "Examples:
  metlog compact --warehouse s3://logs/metlog
  metlog compact --config metlog.toml --dry-run

It is safe while listeners and queries run, and can be interrupted. It deletes the originals that it has merged, unless
the warehouse is set to keep them. Only a configuration file can make it delete rows.";

pub(super) const DELETE_HELP: &str = "Examples:
  metlog delete --config metlog.toml --table messages --where \"fields['user'] = 'u-17'\"
  metlog delete --warehouse s3://logs/metlog --table spans --where \"service = 'test'\" --yes

If it is interrupted, run the same command again.";

/// The warehouse to change.
#[derive(Debug, Args)]
pub struct WarehouseOptions {
    #[command(flatten)]
    pub config: ConfigOptions,
    /// The warehouse, instead of a configured one: a directory, s3://bucket/prefix, gs:// or az://.
    #[arg(long, value_name = "URL", conflicts_with_all = ["config", "data"], value_parser = warehouse)]
    pub warehouse: Option<String>,
}

/// `metlog compact`.
#[derive(Debug, Args)]
pub struct CompactOptions {
    #[command(flatten)]
    pub target: WarehouseOptions,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// `metlog delete`.
#[derive(Debug, Args)]
pub struct DeleteOptions {
    #[command(flatten)]
    pub target: WarehouseOptions,
    /// The table to erase rows from.
    #[arg(long, value_parser = table)]
    pub table: Table,
    /// The rows to erase, as an SQL condition.
    #[arg(long = "where", value_name = "SQL", allow_hyphen_values = true)]
    pub condition: String,
    /// Erase without asking.
    #[arg(short, long)]
    pub yes: bool,
    /// Only count the rows, and show a few.
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
}

fn table(name: &str) -> Result<Table, String> {
    Table::from_name(name).ok_or_else(|| format!("expected one of {}", Table::ALL.map(Table::name).join(", ")))
}
