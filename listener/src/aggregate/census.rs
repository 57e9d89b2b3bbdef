//! Counts the live statsd series and estimates their memory. The counts are grouped by the window in which each series
//! last had a value, so that all series which expire together are subtracted at once.
//!
//! The limits on series apply to these estimates, and not to the memory actually held, so that a replay of the journal
//! refuses exactly the same series.
use super::identity::Identity;
use metlog_formats::statsd::MetricKind;
use std::collections::BTreeMap;

/// The limit on the text of all names and tags together, which keeps the saved state small whatever names are sent.
pub(crate) const TEXT_BYTES_MAX: usize = 64 << 20;

// The next three constants decide which series a replay accepts, so they are part of the journal's format.
/// Estimated memory of a series, without its text.
const SERIES_BYTES: usize = 320;
/// Estimated memory of a tag, without its text.
const TAG_BYTES: usize = 64;
/// How many copies of a series' text are held: in its identity, in the cache of raw names, in a window's row, and in
/// the state that is being saved.
const TEXT_COPIES: usize = 4;

/// The size of a set of series, or a limit on it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    pub series: usize,
    pub text_bytes: usize,
    pub memory_bytes: usize,
    /// How many of the series are gauges. This count is never limited.
    gauges: usize,
}

impl Load {
    /// The size of one series.
    pub(crate) fn from_identity(identity: &Identity) -> Load {
        let text_bytes = identity.text_bytes();
        let memory_bytes = SERIES_BYTES + identity.tags.len() * TAG_BYTES + text_bytes * TEXT_COPIES;
        Load { series: 1, text_bytes, memory_bytes, gauges: usize::from(identity.kind == MetricKind::Gauge) }
    }

    /// The limit for at most `series` series, in at most `memory_bytes` of memory.
    pub(super) fn limit(series: usize, memory_bytes: Option<usize>) -> Load {
        Load { series, text_bytes: TEXT_BYTES_MAX, memory_bytes: memory_bytes.unwrap_or(usize::MAX), gauges: 0 }
    }

    /// Each amount, divided by `divisor`.
    pub(super) fn fraction(self, divisor: usize) -> Load {
        let Load { series, text_bytes, memory_bytes, gauges } = self;
        Load {
            series: series / divisor,
            text_bytes: text_bytes / divisor,
            memory_bytes: memory_bytes / divisor,
            gauges: gauges / divisor,
        }
    }

    pub(super) fn plus(self, other: Load) -> Load {
        self.combine(other, usize::saturating_add)
    }

    fn combine(self, other: Load, operation: fn(usize, usize) -> usize) -> Load {
        Load {
            series: operation(self.series, other.series),
            text_bytes: operation(self.text_bytes, other.text_bytes),
            memory_bytes: operation(self.memory_bytes, other.memory_bytes),
            gauges: operation(self.gauges, other.gauges),
        }
    }
}

/// The total size of the live series. A window is identified by its end, in µs since 1970 UTC.
#[derive(Debug, Default)]
pub(crate) struct Census {
    by_window: BTreeMap<i64, Load>,
    total: Load,
}

impl Census {
    pub(super) fn total(&self) -> Load {
        self.total
    }

    /// True if `added` can be added without exceeding `limit`.
    pub(crate) fn has_room(&self, added: Load, limit: Load) -> bool {
        let total = self.total.plus(added);
        total.series <= limit.series && total.text_bytes <= limit.text_bytes && total.memory_bytes <= limit.memory_bytes
    }

    /// True if any gauge had its last value in a window that ended at or before `until`.
    pub(crate) fn has_gauges_until(&self, until: i64) -> bool {
        self.by_window.range(..=until).any(|(_, load)| load.gauges > 0)
    }

    pub(super) fn add(&mut self, window: i64, load: Load) {
        self.change(window, load, usize::saturating_add);
    }

    pub(super) fn remove(&mut self, window: i64, load: Load) {
        self.change(window, load, usize::saturating_sub);
    }

    /// Removes all series whose last window is `until` or earlier.
    pub(super) fn expire(&mut self, until: i64) {
        while let Some((&window, &load)) = self.by_window.first_key_value() {
            if window > until {
                break;
            }
            self.remove(window, load);
        }
    }

    fn change(&mut self, window: i64, load: Load, operation: fn(usize, usize) -> usize) {
        self.total = self.total.combine(load, operation);
        let window_load = self.by_window.entry(window).or_default();
        *window_load = window_load.combine(load, operation);
        if window_load.series == 0 {
            self.by_window.remove(&window);
        }
    }
}
