//! Remembers the host names that a data directory's listener has had, in `hostnames.json`.
//!
//! A statsd gauge belongs to a host name. The listener announces its former names, so that queries end their gauges.
use super::newest_head;
use metlog_runtime::atomic_file;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

const FILE: &str = "hostnames.json";
/// How many names are kept. They must fit into the listener's announcement.
const NAMES_MAX: usize = 32;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Hostnames {
    /// When each name was given up, in µs since 1970 UTC.
    former: BTreeMap<String, i64>,
}

/// Returns the former host names of a data directory, each with the time at which it was given up, in µs since 1970 UTC.
pub fn former_hostnames(data: &Path) -> BTreeMap<String, i64> {
    let read = std::fs::read(data.join(FILE)).ok().and_then(|bytes| serde_json::from_slice::<Hostnames>(&bytes).ok());
    read.unwrap_or_default().former
}

/// Notes the host name under which a locked data directory was last used, if a listener now starts there with another.
/// A failure is only logged, since a start on a full disk must go on.
pub fn note_hostname(data: &Path, hostname: &str) {
    let Some(last) = newest_head(data).map(|head| head.begin.context.hostname).filter(|it| **it != *hostname) else {
        return;
    };

    let mut former = former_hostnames(data);
    former.insert(last.to_string(), crate::clock::wall());
    let mut latest = Vec::from_iter(former);
    latest.sort_by_key(|(_, at)| Reverse(*at));
    let hostnames = Hostnames { former: latest.into_iter().take(NAMES_MAX).collect() };

    let bytes = serde_json::to_vec(&hostnames).map_err(std::io::Error::other);
    if let Err(error) = bytes.and_then(|bytes| atomic_file::replace(&data.join(FILE), &bytes)) {
        tracing::warn!("{FILE} cannot be written, so the gauges of the former host name {last:?} still count: {error}");
    }
}
