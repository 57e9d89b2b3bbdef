//! A recorder for the `metrics` crate, which sends that crate's counters, gauges and histograms as statsd values (cargo
//! feature `metrics`).
//!
//! Each use of a macro such as `counter!` asks the recorder for a *handle* to its series, so the recorder caches the
//! handles. Each cache is a `Table` of fixed size. When a table is full, its `get_or_insert` returns the new value as
//! `Err`, without storing it.
mod series;
mod table;

use crate::client::Client;
use crate::trace::ClientRef;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
use series::{Caching, CounterSeries, GaugeSeries, HistogramSeries, HistogramUnit, LabelledGaugeSeries, LineSender};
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
    /// `None` stands for the process-wide client.
    client: Option<Client>,
    /// The unit of a histogram that was not given one with `describe_histogram!`.
    undescribed: HistogramUnit,
    counters: Table<CachedHandle<Counter>>,
    gauges: Table<CachedHandle<Gauge>>,
    histograms: Table<CachedHandle<Histogram>>,
    /// The unit of each histogram, by name. All series with that name share the entry, so a unit that is described
    /// later applies to existing series too.
    units: Table<SharedUnit>,
}

/// A cached handle, and the name and labels that it was made for.
#[derive(Debug)]
struct CachedHandle<H> {
    key: Key,
    handle: H,
}

/// The unit that all histograms with one name share.
#[derive(Debug)]
struct SharedUnit {
    name: String,
    /// A [`HistogramUnit::code`].
    code: Arc<AtomicU8>,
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
            undescribed: HistogramUnit::SECONDS,
            counters: Table::new(RECORDER_SERIES_MAX),
            gauges: Table::new(RECORDER_SERIES_MAX),
            histograms: Table::new(RECORDER_SERIES_MAX),
            units: Table::new(RECORDER_SERIES_MAX),
        }
    }

    /// Sets the unit of histograms that were not given one with `describe_histogram!`. Default: [`Unit::Seconds`].
    pub fn undescribed(mut self, unit: Unit) -> Recorder {
        self.undescribed = HistogramUnit::from_unit(unit);
        self
    }

    /// Prepares the name and tags of a series' statsd lines, for this recorder's client.
    fn sender(&self, key: &Key) -> LineSender {
        LineSender::new(self.client.as_ref().map_or(ClientRef::Global, Client::downgrade), key)
    }

    /// The code of the unit that all histograms with this name share. A later description changes the code.
    fn unit_code(&self, name: &str) -> Arc<AtomicU8> {
        let make = || SharedUnit { name: name.to_owned(), code: Arc::new(AtomicU8::new(self.undescribed.code())) };
        match self.units.get_or_insert(table::hash(name), |unit| unit.name == name, make) {
            Ok(cached) => cached.code.clone(),
            Err(uncached) => uncached.code,
        }
    }

    fn new_counter(&self, key: &Key, caching: Caching) -> Counter {
        Counter::from_arc(Arc::new(CounterSeries::new(self.sender(key), caching)))
    }

    /// Creates a gauge's handle. DogStatsD has no deltas for a gauge with tags, so a gauge with labels keeps its own
    /// value.
    fn new_gauge(&self, key: &Key, caching: Caching) -> Gauge {
        let has_labels = key.labels().next().is_some();
        if has_labels {
            Gauge::from_arc(Arc::new(LabelledGaugeSeries::new(self.sender(key), caching)))
        } else {
            Gauge::from_arc(Arc::new(GaugeSeries::new(self.sender(key))))
        }
    }

    fn new_histogram(&self, key: &Key) -> Histogram {
        let series = HistogramSeries::new(self.sender(key), key.name(), self.unit_code(key.name()));
        Histogram::from_arc(Arc::new(series))
    }
}

/// Returns the cached handle for a key, or creates a handle with `make`, which is told whether the cache has room.
fn find_or_create<H: Clone>(cache: &Table<CachedHandle<H>>, key: &Key, make: impl Fn(Caching) -> H) -> H {
    let make_cached = || CachedHandle { key: key.to_retained(), handle: make(Caching::Cached) };
    match cache.get_or_insert(key.get_hash(), |cached| cached.key == *key, make_cached) {
        Ok(cached) => cached.handle.clone(),
        Err(_) => make(Caching::Uncached),
    }
}

impl metrics::Recorder for Recorder {
    /// A counter's description is ignored: only the units of histograms matter.
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    /// A gauge's description is ignored: only the units of histograms matter.
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        if let Some(unit) = unit {
            self.unit_code(name.as_str()).store(HistogramUnit::from_unit(unit).code(), Ordering::Relaxed);
        }
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        find_or_create(&self.counters, key, |caching| self.new_counter(key, caching))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        find_or_create(&self.gauges, key, |caching| self.new_gauge(key, caching))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        find_or_create(&self.histograms, key, |_| self.new_histogram(key))
    }
}

#[cfg(test)]
mod tests;
