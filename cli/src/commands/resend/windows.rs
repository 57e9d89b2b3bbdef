//! Rebuilds statsd windows from the rows of the table `metrics`, so that they can be sent again to carbon.
//!
//! A window has the values of one host. The module does no I/O and reads no clock.
//!
//! The table has a row only for a window in which a series received a value, but carbon also got points for the
//! [`idle`] windows. This module restores those.
//!
//! Only the *live* series, which had a value within `idle_after`, are kept in memory, however long the range is.
use super::rows::WindowRow;
use metlog_model::sent::idle;
use metlog_model::window::{Metric, MetricData, Window};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A series' name, kind and tags. A window's rows are sorted by these three, in this order.
type Series = (Arc<str>, &'static str, Arc<[(String, String)]>);

/// The open window of each host: the one to which rows are still being added.
pub(super) struct Windows {
    hosts: BTreeMap<Arc<str>, Host>,
    /// The earliest end of an open window.
    next_end: Option<i64>,
    /// Windows that end before this time are not returned.
    start: i64,
    idle_after_micros: i64,
    is_combined: bool,
}

/// One host's open window, and its live series.
#[derive(Default)]
struct Host {
    /// The time up to which the table has all of this host's windows. A later window without rows is skipped: its rows
    /// may just not be stored yet, and zeros would overwrite real counts in carbon.
    complete_until: i64,
    /// The end of the open window; `None` while the host has no live series.
    end: Option<i64>,
    length: i64,
    /// The series that have a row in the open window.
    fresh: Vec<Metric>,
    /// For each series, the end of the last window with a value, and the data to report while the series is idle.
    live: BTreeMap<Series, (i64, MetricData)>,
}

impl Windows {
    /// Creates empty windows for the hosts in `complete_until`; rows of other hosts are ignored. Times are in µs. If
    /// `is_combined`, the hosts have the same paths in carbon, and so their windows are merged.
    pub(super) fn new(
        start: i64,
        idle_after_micros: i64,
        complete_until: BTreeMap<String, i64>,
        is_combined: bool,
    ) -> Windows {
        let mut hosts = BTreeMap::new();
        for (hostname, complete_until) in complete_until {
            hosts.insert(hostname.into(), Host { complete_until, ..Host::default() });
        }
        Windows { hosts, next_end: None, start, idle_after_micros, is_combined }
    }

    /// Adds a row. All windows that end before the row's window must have been closed.
    pub(super) fn add(&mut self, row: WindowRow) {
        let WindowRow { end, length, hostname, name, kind, tags, data } = row;
        let Some(host) = self.hosts.get_mut(hostname.as_str()) else { return };
        host.end = Some(end);
        host.length = length;
        self.next_end = Some(end);
        let series = (Arc::clone(&name), kind, Arc::clone(&tags));
        let Some(data) = data else {
            host.live.remove(&series);
            return;
        };
        host.live.insert(series, (end, idle::data_after(&data)));
        host.fresh.push(Metric { name, tags, fresh: true, data });
    }

    /// Closes and returns the windows with the earliest end. Returns `None` if no open window ends before `time`.
    pub(super) fn close_next_before(&mut self, time: i64) -> Option<Vec<Window>> {
        let end = self.next_end.filter(|end| *end < time)?;
        let mut windows: Vec<Window> = Vec::new();
        for (hostname, host) in self.hosts.iter_mut().filter(|(_, host)| host.end == Some(end)) {
            let rows = host.close(end, self.idle_after_micros);
            if end < self.start || rows.is_empty() {
                continue;
            }
            let length = host.length;
            match windows.iter_mut().filter(|_| self.is_combined).find(|window| window.length == length) {
                Some(window) => window.rows.extend(rows),
                None => {
                    let hostname = Arc::clone(hostname);
                    windows.push(Window { end, length, hostname, values: 0, bad_lines: 0, packets: 0, lines: 0, rows });
                }
            }
        }
        for window in &mut windows {
            window.rows.sort_by(|a, b| (&a.name, a.data.kind(), &a.tags).cmp(&(&b.name, b.data.kind(), &b.tags)));
        }
        self.next_end = self.hosts.values().filter_map(|host| host.end).min();
        Some(windows)
    }
}

impl Host {
    /// Closes the open window and returns its rows, idle series included. Opens the next window if any series is live.
    fn close(&mut self, end: i64, idle_after_micros: i64) -> Vec<Metric> {
        let mut rows = std::mem::take(&mut self.fresh);
        self.live.retain(|_, (last_value, _)| end < idle::end(*last_value, idle_after_micros));
        if !rows.is_empty() || end <= self.complete_until {
            for ((name, _, tags), (_, data)) in self.live.iter().filter(|(_, (last_value, _))| *last_value < end) {
                rows.push(Metric { name: Arc::clone(name), tags: Arc::clone(tags), fresh: false, data: data.clone() });
            }
        }
        self.end = (!self.live.is_empty()).then_some(end + self.length);
        rows
    }
}
