//! The options of `metlog resend`.
use super::error::InvalidValue;
use super::warehouse::time;
use super::{ConfigOptions, warehouse};
use clap::Args;

pub(super) const RESEND_HELP: &str = "Examples:
  metlog resend --config metlog.toml --from -1h
  metlog resend --config metlog.toml --listener web-1 --from 2026-01-02T03:00:00Z --to 2026-01-02T03:10:00Z
  metlog resend --config metlog.toml --from -6h --address new-graphite:2003

Paths follow the file's [sink.graphite]. Carbon replaces the points that it has, so the command can be repeated. Keep
the range within carbon's finest retention: a coarser step would get only its last window.";

/// The options of `metlog resend`.
#[derive(Debug, Args)]
pub struct ResendOptions {
    #[command(flatten)]
    pub config: ConfigOptions,
    /// The first window, by its time in Graphite, such as -1h or 2026-01-02T03:00:00Z.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    pub from: i64,
    /// The last window.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time, default_value = "now")]
    pub to: i64,
    /// Send only this listener's metrics, by its host name or its name; may be repeated.
    #[arg(long = "listener", value_name = "NAME", allow_hyphen_values = true)]
    pub listeners: Vec<String>,
    /// Send the metrics of all listeners even if the prefix has no {hostname}. Series with one path are combined.
    #[arg(long, conflicts_with = "listeners")]
    pub all_listeners: bool,
    /// Send to this carbon, instead of `sink.graphite.address`.
    #[arg(long, value_name = "ADDR", value_parser = host_and_port)]
    pub address: Option<String>,
    /// Send even to the configured aggregator, which counts the points that it already has twice.
    #[arg(long)]
    pub force: bool,
    /// Warehouse to read, instead of `[sink.parquet] url`: a directory, s3://bucket/prefix, gs:// or az://.
    #[arg(long, value_name = "URL", value_parser = warehouse)]
    pub warehouse: Option<String>,
}

fn host_and_port(text: &str) -> Result<String, InvalidValue> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err(InvalidValue::NotHostAndPort),
    }
}
