//! A recorder for the `metrics` crate, which sends that crate's counters, gauges and histograms as statsd values (cargo
//! feature `metrics`).
mod series;
mod table;

use crate::client::Client;
use crate::trace::ClientRef;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
use series::{Count, LabelledLevel, Level, Line, Scale, Times};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use table::Table;

/// How many series a [`Recorder`] caches, separately for counters, gauges and histograms.
///
/// Further series are still sent, but each macro call then allocates. Calls that need the series' previous value are
/// dropped and counted: `absolute` on a counter, and `increment` and `decrement` on a gauge with labels.
pub const RECORDER_SERIES_MAX: usize = 8_192;

/// A recorder for the `metrics` crate. Each use of `counter!`, `gauge!` or `histogram!` is queued at once as a statsd
/// value, just as by [`count`](crate::count), [`gauge`](crate::gauge) and [`timing`](crate::timing). Labels become
/// DogStatsD tags. With `statsd = false` nothing is sent.
///
/// | call | statsd |
/// |---|---|
/// | `counter!("a").increment(2)` | `a:2\|c` |
/// | `counter!("a").absolute(7)` | `a:5\|c`: what it has grown by |
/// | `gauge!("g").set(-1.5)` | `g:0\|g` and `g:-1.5\|g`, in one datagram: a sign alone would make it a change |
/// | `gauge!("g").increment(2)`, `.decrement(2)` | `g:+2\|g`, `g:-2\|g` |
/// | `gauge!("g", "k" => "v").increment(2)` | `g:7\|g\|#k:v`: its value in this process, as DogStatsD expects |
/// | `histogram!("t", "kind" => "x").record(0.25)` | `t:250\|ms\|#kind:x`: **seconds** become milliseconds |
///
/// # Units of histograms
/// statsd timers are in milliseconds, but `metrics` records a `Duration` as seconds. So if no unit was declared with
/// `describe_histogram!`, a histogram's values are multiplied by 1,000; [`Recorder::undescribed`] changes that. A
/// histogram described with a time unit is converted from that unit. With any other unit
/// (`describe_histogram!("size", Unit::Bytes, "…")`) it is sent unchanged as `|h`. The description may come before or
/// after the first use.
///
/// # Cost
/// After a series' first use, neither the macros nor their handles allocate, and only the queue's mutex is locked.
/// Aggregation is left to the listener.
///
/// ```
/// let (destination, captured) = metlog::Destination::capture();
/// let guard = metlog::init(metlog::Config::default().statsd_destination(destination).destinations::<&str>([]))?;
/// // For the process: `metrics::set_global_recorder(metlog::Recorder::new())?`
/// metrics::with_local_recorder(&metlog::Recorder::new(), || {
///     metrics::counter!("logins", "region" => "eu").increment(1);
///     metrics::histogram!("login.time").record(std::time::Duration::from_millis(12));
/// });
/// drop(guard);
/// assert_eq!(captured.statsd_lines(), ["logins:1|c|#region:eu", "login.time:12|ms"]);
/// # Ok::<(), metlog::ConfigError>(())
/// ```
#[derive(Debug)]
pub struct Recorder {
    client: Option<Client>,
    undescribed: Scale,
    counters: Table<Series<Counter>>,
    gauges: Table<Series<Gauge>>,
    histograms: Table<Series<Histogram>>,
    /// The unit of each histogram, by name. All series with that name share the entry, so a unit that is described
    /// later applies to existing series too.
    scales: Table<Described>,
}

/// A cached handle, and the name and labels that it was made for.
#[derive(Debug)]
struct Series<H> {
    key: Key,
    handle: H,
}

#[derive(Debug)]
struct Described {
    name: String,
    scale: Arc<AtomicU8>,
}

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder::from_client(None)
    }
}

impl Recorder {
    /// Sends through the process-wide client, once [`init`](crate::init) has been called.
    pub fn new() -> Recorder {
        Recorder::default()
    }

    /// Sends through this client. Handles do nothing once the client and its clones are dropped.
    pub fn with_client(client: Client) -> Recorder {
        Recorder::from_client(Some(client))
    }

    fn from_client(client: Option<Client>) -> Recorder {
        Recorder {
            client,
            undescribed: Scale::SECONDS,
            counters: Table::new(RECORDER_SERIES_MAX),
            gauges: Table::new(RECORDER_SERIES_MAX),
            histograms: Table::new(RECORDER_SERIES_MAX),
            scales: Table::new(RECORDER_SERIES_MAX),
        }
    }

    /// Sets the unit of histograms that were not given one with `describe_histogram!`. Default: [`Unit::Seconds`].
    pub fn undescribed(mut self, unit: Unit) -> Recorder {
        self.undescribed = Scale::from_unit(unit);
        self
    }

    fn line(&self, key: &Key) -> Line {
        Line::new(self.client.as_ref().map_or(ClientRef::Global, Client::downgrade), key)
    }

    /// A histogram's shared scale, which a later description changes.
    fn scale(&self, name: &str) -> Arc<AtomicU8> {
        let make = || Described { name: name.to_owned(), scale: Arc::new(AtomicU8::new(self.undescribed.code())) };
        let found = self.scales.get_or_insert(table::hash(name), |described| described.name == name, make);
        found.map_or_else(|uncached| uncached.scale, |described| described.scale.clone())
    }
}

/// Returns the cached handle for a key, or creates a handle with `make`. The argument of `make` is true if the new
/// handle will be cached, and false if the cache is full.
fn handle<H: Clone>(cache: &Table<Series<H>>, key: &Key, make: impl Fn(bool) -> H) -> H {
    let make_cached = || {
        let is_cached = true;
        Series { key: key.to_retained(), handle: make(is_cached) }
    };
    match cache.get_or_insert(key.get_hash(), |series| series.key == *key, make_cached) {
        Ok(series) => series.handle.clone(),
        Err(_) => {
            let is_cached = false;
            make(is_cached)
        }
    }
}

impl metrics::Recorder for Recorder {
    /// A counter's description is ignored: only the units of histograms matter.
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    /// A gauge's description is ignored: only the units of histograms matter.
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        if let Some(unit) = unit {
            self.scale(name.as_str()).store(Scale::from_unit(unit).code(), Ordering::Relaxed);
        }
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        handle(&self.counters, key, |is_cached| Counter::from_arc(Arc::new(Count::new(self.line(key), is_cached))))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        handle(&self.gauges, key, |is_cached| match key.labels().next() {
            None => Gauge::from_arc(Arc::new(Level::new(self.line(key)))),
            Some(_) => Gauge::from_arc(Arc::new(LabelledLevel::new(self.line(key), is_cached))),
        })
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let times = || Times::new(self.line(key), key.name(), self.scale(key.name()));
        handle(&self.histograms, key, |_| Histogram::from_arc(Arc::new(times())))
    }
}

#[cfg(test)]
mod tests;
