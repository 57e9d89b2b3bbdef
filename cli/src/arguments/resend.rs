//! The options of `metlog resend`.
use super::error::InvalidValue;
use super::warehouse::time;
use super::{ConfigOptions, warehouse};
use clap::Args;
use std::time::Duration;

pub(super) const RESEND_HELP: &str = "Examples:
  metlog resend --config metlog.toml --from -1h
  metlog resend --config metlog.toml --listener web-1 --from -30m --to -20m
  metlog resend --config metlog.toml --from -4h --address new-graphite:2003

Paths follow the file's [sink.graphite]. Carbon replaces the points that it has, so the command can be repeated. A
range beyond carbon's finest retention is refused, because each coarser step would be replaced by its last window.";

/// The options of `metlog resend`.
#[derive(Debug, Args)]
pub(crate) struct ResendOptions {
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
    /// Send to this carbon, instead of `sink.graphite.cache_address` or `sink.graphite.address`.
    #[arg(long, value_name = "ADDR", value_parser = host_and_port)]
    pub address: Option<String>,
    /// How long that carbon keeps each window, such as 30d, instead of `sink.graphite.finest_retention`.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub finest_retention: Option<Duration>,
    /// Send even to the configured aggregator, which adds to the sums that it remembers, or although the sums
    /// would lack the rows of an unreachable listener.
    #[arg(long)]
    pub force: bool,
    /// Warehouse to read, instead of `[sink.parquet] url`: a directory, s3://bucket/prefix, gs:// or az://.
    #[arg(long, value_name = "URL", value_parser = warehouse)]
    pub warehouse: Option<String>,
}

fn duration(text: &str) -> Result<Duration, InvalidValue> {
    let millis = metlog_model::duration::millis(text).filter(|millis| *millis > 0).ok_or(InvalidValue::NotDuration)?;
    Ok(Duration::from_millis(millis.unsigned_abs()))
}

fn host_and_port(text: &str) -> Result<String, InvalidValue> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err(InvalidValue::NotHostAndPort),
    }
}
