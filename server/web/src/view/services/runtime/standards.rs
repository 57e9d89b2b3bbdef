//! The standard metrics of runtimes and hosts, under the names that OpenTelemetry's and Prometheus's libraries use.
use metlog_reports::chart::Keys;
use std::collections::BTreeSet;

/// A standard metric, which is charted with a line for each instance.
pub(super) struct Standard {
    pub(super) title: &'static str,
    pub(super) unit: &'static str,
    /// The statistic that combines the series of one instance (a process or host) into one line.
    statistic: &'static str,
    /// The alternative names of the metric, preferred first. A name can be followed by a space and a search that
    /// selects series, as in `node_cpu_seconds_total tags.mode!=idle`.
    metrics: &'static [&'static str],
    /// True if the metric describes the host rather than the process.
    pub(super) is_of_host: bool,
    /// The multiple of the usual value that is suggested as an alert's threshold. A factor below 1 means that low
    /// values are bad.
    pub(super) trouble: f64,
}

const SUM: &str = "sum";
const RATE: &str = "rate";
const MAX: &str = "max";

const fn standard(
    title: &'static str,
    unit: &'static str,
    statistic: &'static str,
    metrics: &'static [&str],
) -> Standard {
    Standard { title, unit, statistic, metrics, is_of_host: false, trouble: 2.0 }
}

pub(super) static STANDARDS: [Standard; 17] = [
    standard(
        "CPU, in cores",
        "",
        RATE,
        &[
            "process_cpu_seconds_total",
            "process_cpu_time_seconds_total",
            "jvm_cpu_time_seconds_total",
            "process_runtime_cpython_cpu_time_seconds_total",
        ],
    ),
    standard(
        "Resident memory",
        "bytes",
        SUM,
        &[
            "process_resident_memory_bytes",
            "process_memory_usage_bytes",
            "process_runtime_cpython_memory_bytes tags.type=rss",
        ],
    ),
    standard("JVM heap", "bytes", SUM, &["jvm_memory_used_bytes tags.jvm_memory_type!=non_heap tags.area!=nonheap"]),
    standard(
        "JVM time in garbage collection",
        "ratio",
        RATE,
        &["jvm_gc_duration_seconds_sum", "jvm_gc_pause_seconds_sum", "jvm_gc_collection_seconds_sum"],
    ),
    standard("JVM threads", "", SUM, &["jvm_thread_count", "jvm_threads_live_threads", "jvm_threads_current"]),
    standard("Node heap", "bytes", SUM, &["v8js_memory_heap_used_bytes", "nodejs_heap_size_used_bytes"]),
    standard(
        "Node event loop delay, p99",
        "s",
        MAX,
        &["nodejs_eventloop_delay_p99_seconds", "nodejs_eventloop_lag_p99_seconds"],
    ),
    standard("Node event loop utilisation", "ratio", MAX, &["nodejs_eventloop_utilization_ratio"]),
    standard(
        "Python garbage collections",
        "/s",
        RATE,
        &["cpython_gc_collections_total", "python_gc_collections_total"],
    ),
    standard("Threads", "", SUM, &["process_thread_count", "process_runtime_cpython_thread_count"]),
    standard("Goroutines", "", SUM, &["go_goroutine_count", "go_goroutines", "process_runtime_go_goroutines"]),
    standard(
        "Go memory",
        "bytes",
        SUM,
        &["go_memory_used_bytes", "go_memstats_heap_inuse_bytes", "process_runtime_go_mem_heap_inuse_bytes"],
    ),
    standard("Open files", "", SUM, &["process_open_fds", "process_open_file_descriptor_count"]),
    standard(
        "Host CPU, in cores",
        "",
        RATE,
        &[
            "system_cpu_time_seconds_total tags.state!=idle tags.system_cpu_state!=idle tags.cpu_mode!=idle",
            "node_cpu_seconds_total tags.mode!=idle",
        ],
    )
    .of_host(2.0),
    // The alert's factor is 1.25 instead of 2, because twice the usual memory can be more than the host has.
    standard(
        "Host memory in use",
        "bytes",
        SUM,
        &["system_memory_usage_bytes tags.state~^(used)?$ tags.system_memory_state~^(used)?$"],
    )
    .of_host(1.25),
    standard("Host memory available", "bytes", SUM, &["node_memory_MemAvailable_bytes"]).of_host(0.25),
    standard("Host load", "", MAX, &["system_cpu_load_average_1m", "node_load1"]).of_host(2.0),
];

impl Standard {
    const fn of_host(self, trouble: f64) -> Standard {
        Standard { is_of_host: true, trouble, ..self }
    }

    /// Returns each alternative name, with the search for that metric's series.
    pub(super) fn metrics(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.metrics.iter().map(|&metric| metric.split_once(' ').unwrap_or((metric, "")))
    }

    /// Returns the keys that describe a chart of the series that match `search`, grouped by the label `by`. `sent` has
    /// the names of the metrics that were received. Returns `None` if none of this metric's names is among them.
    pub(super) fn describe(&self, sent: &BTreeSet<String>, search: &str, by: &str) -> Option<Keys> {
        let (name, more) = self.metrics().find(|(name, _)| sent.contains(*name))?;
        let kind = if self.statistic == RATE { "counter" } else { "gauge" };
        let keys = Keys::new([("kind", "scraped"), ("type", kind), ("name", name), ("stat", self.statistic)]);
        Some(keys.with("find", format!("{search} {more}").trim_end()).with("by", by))
    }
}
