//! `metlog resend`: sends a time range of the table `metrics` to carbon again.
//!
//! A listener sends metrics to carbon in windows. It also stores them as rows. Here, `hosts` decides whose rows are
//! sent, `rows` reads those rows in time order, and `windows` rebuilds the windows. The listener's own Graphite code
//! then turns these into the same points as it sent originally.
//!
//! In carbon-cache, a new point replaces the old one for its time. An aggregator adds up the points of several hosts,
//! and passes the sums on to a carbon-cache. It would count resent points twice, so a resend normally goes straight to
//! the cache behind it, with sums that this command computes.
mod hosts;
mod rows;
mod windows;

use super::print;
use crate::arguments::{AddressOptions, ResendOptions};
use crate::config::{self, Config};
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::counted;
use crate::startup::{fleet, sinks};
use chrono::{DateTime, SecondsFormat};
use hosts::{Hosts, Listeners};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use metlog_daemon::startup::path_tags;
use metlog_model::time::{HOUR, SECOND};
use metlog_sink::graphite::{Resend, Resent};
use metlog_store::Store;
use rows::{MetricsTable, Row};
use std::time::Duration;
use tokio::runtime::Runtime;
use windows::Windows;

/// An aggregator can still write a window's sum this many flush intervals after the window.
const AGGREGATOR_INTERVALS: i64 = 7;
/// How far around the range to look for counters that were sent both with and without a timestamp (`|T` in statsd).
///
/// For such a counter, the listener added each timestamped count to the window in which it arrived. A resend puts the
/// count at its own time instead. If only one of those two times is in the range, the count ends up missing or doubled,
/// so the command warns.
const TIMESTAMP_SKEW_MAX: i64 = 24 * HOUR;

/// Sends the range, and prints what was sent.
///
/// # Errors
/// If the result in carbon would be wrong, the rows cannot be read, carbon does not take the points, or a listener has
/// yet to store part of the range.
pub(crate) fn run(options: &ResendOptions) -> Result<(), Failure> {
    let file = options.config.config.as_deref();
    let mut config = config::load(file, options.config.data.as_deref(), &AddressOptions::default())?;
    if options.from > options.to {
        return Err(Failure::usage("--from is later than --to"));
    }
    path_tags::set(&config, path_tags::Role::Reader);
    let graphite = &mut config.sinks.graphite;
    let address =
        options.address.as_ref().or(graphite.cache_address.as_ref()).unwrap_or(&graphite.config.address).clone();
    if address.is_empty() {
        return Err(Failure::usage("no carbon to send to: pass --address, or a --config with sink.graphite.address"));
    }
    let is_to_aggregator = graphite.is_aggregator() && address == graphite.config.address;
    if is_to_aggregator && !options.force {
        return Err(Failure::usage(format!(
            "{address} adds up its points (sink.graphite.running_totals = false), so it would count those that it has \
             twice. Pass --address with the carbon-cache behind it, or set sink.graphite.cache_address"
        )));
    }
    graphite.config.address = address;
    graphite.finest_retention = options.finest_retention.unwrap_or(graphite.finest_retention);
    let warehouse = open_warehouse(options, &config)?;
    Runtime::new().map_err(Failure::failed)?.block_on(resend(options, &config, warehouse, is_to_aggregator))
}

/// Fails if a range that begins at `start`, in µs, would replace totals that carbon has rolled up. For example, if
/// carbon keeps only one point per minute for that time, the last window of 10 s would replace the whole minute's
/// total.
fn require_finest_retention(resend: &Resend, start: i64) -> Result<(), Failure> {
    let earliest = resend.earliest_time();
    if start >= earliest {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "--from is beyond carbon's finest retention, or too near its end, so the total of each coarser step would be \
         replaced by its last window. Begin after {}, or pass --finest-retention if carbon keeps windows for longer",
        time_text(earliest)
    )))
}

/// Waits until the aggregator can write no more sums for the windows up to `last`. A sum that it wrote after the resend
/// would replace the restored total. Times are in µs.
async fn wait_for_aggregator(last: i64, interval: i64) {
    let now = chrono::Utc::now().timestamp_micros();
    let Ok(wait) = u64::try_from(last.min(now) + AGGREGATOR_INTERVALS * interval - now) else { return };
    let wait = Duration::from_micros(wait);
    logs::say(&format!("waiting {wait:.0?}, until the aggregator has written its last sums of the range"));
    tokio::time::sleep(wait).await;
}

fn open_warehouse(options: &ResendOptions, config: &Config) -> Result<Store, Failure> {
    let parquet = &config.sinks.parquet;
    let Some(url) = options.warehouse.as_ref().or(parquet.url.as_ref()) else {
        return Err(Failure::usage("a host with [sink.forward] has no warehouse: name its gateways' with --warehouse"));
    };
    if let Some(folder) = config::local_directory(url)
        && !folder.is_dir()
    {
        return Err(Failure::failed(format!("there is no warehouse in {}", folder.display())));
    }
    // Use the configured store options only if the URL has the same scheme, since S3's options do not fit Azure.
    let is_same_kind = parquet.url.as_ref().is_some_and(|own| own.split(':').next() == url.split(':').next());
    sinks::open_url(url, if is_same_kind { &parquet.options } else { &[] })
}

async fn resend(
    options: &ResendOptions,
    config: &Config,
    warehouse: Store,
    is_to_aggregator: bool,
) -> Result<(), Failure> {
    let settings = &config.listener.statsd_windows;
    let idle_after_micros = settings.idle_after.as_micros() as i64;
    // Widen the range to whole intervals. Carbon has one total for all timestamped values of an interval. If only some
    // of them were sent, their partial sum would replace that total.
    let interval = (settings.flush_interval.as_micros() as i64).max(SECOND);
    let start_of_interval = |time: i64| time - time.rem_euclid(interval);
    let range = start_of_interval(options.from)..start_of_interval(options.to) + interval;
    // After a series' last value, carbon keeps getting zeros (or a gauge's last value) for `idle_after`. So start
    // reading that much earlier, to know which series still get such points when the range begins.
    let read = range.start - idle_after_micros..range.end;

    let resend = config.sinks.graphite.sink(&config.listener).with_running_totals(!is_to_aggregator).resend();
    require_finest_retention(&resend, range.start)?;
    if config.sinks.graphite.is_aggregator() {
        wait_for_aggregator(range.end - interval, interval).await;
    }

    let fleet = fleet::open(config, &warehouse, None)?;
    let listeners = Listeners::ask(fleet.as_ref(), config).await?;
    let table = MetricsTable::new(config, warehouse, fleet, listeners.unreachable())?;
    let spans = table.spans(&(read.start..read.end + idle_after_micros)).await?;
    let hosts = Hosts::select(options, config, &listeners, spans, &range)?;
    let is_combined = !config.sinks.naming.names_hosts();
    // If the hosts use the same series names, the carbon-cache behind an aggregator has the sums of all hosts, and so a
    // resend must include them all.
    if is_to_aggregator || (is_combined && config.sinks.graphite.is_aggregator()) {
        hosts.require_whole_sums()?;
    }
    // The sums in carbon may include the values of a listener whose rows cannot be read now. The resent sums would lack
    // them.
    if config.sinks.graphite.is_aggregator() && !options.force {
        hosts.require_complete(", or pass --force to send the sums without them")?;
    }
    if is_combined {
        hosts.say_combined(config.sinks.graphite.is_aggregator());
    }

    let mut sending = Sending {
        resend,
        windows: Windows::new(range.start, idle_after_micros, hosts.complete_until.clone(), is_combined),
        start: range.start,
        old_timers: 0,
    };
    let hours = table.hours(&read, &hosts.names()).await?;
    let bar = progress_bar(hours.len());
    for hour in hours {
        let mut rows = table.rows(&hour, &hosts.names()).await?;
        while let Some(batch) = rows.next().await? {
            sending.add(batch).await?;
        }
        bar.inc(1);
    }
    sending.close_before(range.end).await?;
    let Resent { points, is_confirmed } = sending.resend.finish().await.map_err(Failure::failed)?;
    bar.finish_and_clear();

    let address = &config.sinks.graphite.config.address;
    let [from, to] = [range.start, range.end - interval].map(time_text);
    print(&format!("Sent {} from {from} to {to} to carbon at {address}.\n", counted(points, "point")))?;
    if points > 0 && !is_confirmed {
        logs::say("warning: the receiver never closes a connection, so it has not confirmed the points");
    }
    // The points are sent already, so the command does not fail if this query does. It prints the warning to be safe.
    let around = range.start - TIMESTAMP_SKEW_MAX..range.end + TIMESTAMP_SKEW_MAX;
    if table.has_mixed_counter(&around, &hosts.names()).await.unwrap_or(true) {
        logs::say(
            "warning: some counters were sent both with and without `|T`. Those counts are now at their own times, and \
             not in the windows that brought them. Unless the range covers both, some are missing or doubled",
        );
    }
    if sending.old_timers > 0 {
        let timers = counted(sending.old_timers, "row");
        logs::say(&format!("warning: left out {timers} of timers that were stored without all of their statistics"));
    }
    hosts.require_complete("")
}

/// Takes rows in time order, and passes the rebuilt windows and the timestamped values on to the sink.
struct Sending {
    resend: Resend,
    windows: Windows,
    /// The start of the range. Earlier rows are not sent, and only tell which series exist.
    start: i64,
    /// How many timer rows were left out, because an older release stored them without all their statistics.
    old_timers: u64,
}

impl Sending {
    async fn add(&mut self, rows: Vec<Row>) -> Result<(), Failure> {
        for row in rows {
            self.close_before(row.time()).await?;
            let is_in_range = row.time() >= self.start;
            match row {
                Row::OfWindow(row) => self.windows.add(row),
                Row::Timestamped(value) if is_in_range => {
                    self.resend.add_values(&[value]).await.map_err(Failure::failed)?;
                }
                Row::OldTimer { .. } if is_in_range => self.old_timers += 1,
                Row::Timestamped(_) | Row::OldTimer { .. } => (),
            }
        }
        Ok(())
    }

    /// Sends the windows that end before this time.
    async fn close_before(&mut self, time: i64) -> Result<(), Failure> {
        while let Some(windows) = self.windows.close_next_before(time) {
            for window in &windows {
                self.resend.add_window(window).await.map_err(Failure::failed)?;
            }
        }
        Ok(())
    }
}

/// Creates a progress bar that counts hours. The bar is drawn on stderr, if stderr is a terminal.
fn progress_bar(hours: usize) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} hours {elapsed}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(hours as u64).with_style(style).with_finish(ProgressFinish::AndClear)
}

/// Formats a time in microseconds as RFC 3339.
fn time_text(time: i64) -> String {
    DateTime::from_timestamp_micros(time).unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true)
}
