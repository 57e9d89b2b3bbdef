//! Removes the *envelope* that a container runtime puts around each line, and reads the path of a Kubernetes log.
//!
//! ```text
//! Docker   {"log":"ready\n","stream":"stdout","time":"2025-03-04T05:06:07.1Z"}
//! CRI      2025-03-04T05:06:07.1Z stdout F ready
//! ```
use super::json;
use super::options::Format;
use crate::lines::Line;
use crate::record::Fields;
use chrono::DateTime;
use regex::Regex;
use std::path::Path;
use std::sync::LazyLock;

/// The names of a container's output streams.
pub(crate) const STREAMS: [&str; 2] = ["stdout", "stderr"];
/// The start of each line in Docker's `json-file` logs.
pub(crate) const DOCKER_START: &str = r#"{"log":""#;
/// Docker splits longer lines into parts of this size.
const DOCKER_PART_BYTES: usize = 16 << 10;
/// The longest delay between a full-sized part and the next part of its line. Docker gives all parts the same time, but
/// before version 18.06 each part had the time at which it was written.
const AFTER_FULL_PART_MICROSECONDS: u64 = 1_000_000;
/// The longest delay between a shorter part and the next part of its line. No container restarts this quickly.
const AFTER_SHORT_PART_MICROSECONDS: u64 = 10_000;

/// The metadata that a container runtime adds to a line.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Envelope {
    /// µs since 1970 UTC.
    pub time: i64,
    /// An index into [`STREAMS`].
    pub stream: usize,
    /// Whether the line continues in the next line of the same stream.
    pub is_partial: bool,
    /// The largest difference between `time` and the time of the next part, in µs. The limit is needed because all runs
    /// of a Docker container share a file, and a run may end in the middle of a line.
    pub gap_max: Option<u64>,
    /// Docker's labels and tags.
    pub attributes: Fields,
}

impl Envelope {
    /// Whether `next`, the following line of the same stream, continues this partial line.
    pub(crate) fn goes_on_in(&self, next: &Envelope) -> bool {
        self.gap_max.is_none_or(|gap| self.time.abs_diff(next.time) <= gap)
    }
}

/// Removes and returns the line's envelope, if it has one that `format` allows. `path` and `fields` are scratch space.
pub(super) fn unwrap(line: &mut Line, format: Format, path: &mut String, fields: &mut Fields) -> Option<Envelope> {
    match line.text.as_bytes().first()? {
        b'{' if format == Format::Docker || (format == Format::Auto && line.text.starts_with(DOCKER_START)) => {
            json::flatten(&line.text, path, fields)?;
            docker(line, fields)
        }
        // A line of CRI begins with a year and a hyphen.
        b'1'..=b'9' if format.allows(Format::Cri) && line.text.as_bytes().get(4) == Some(&b'-') => cri(line),
        _ => None,
    }
}

/// Unwraps a line of Docker, whose JSON has been flattened into `fields`.
fn docker(line: &mut Line, fields: &Fields) -> Option<Envelope> {
    let mut envelope = envelope(fields.get("time")?, fields.get("stream")?)?;
    let log = fields.get("log")?;
    for (key, value) in fields.iter().filter(|(key, _)| !matches!(*key, "log" | "stream" | "time")) {
        // Any other key shows that a log forwarder wrote the line, not Docker.
        if !key.starts_with("attrs") {
            return None;
        }
        envelope.attributes.push(key, value);
    }
    let whole = log.strip_suffix('\n').map(|text| text.strip_suffix('\r').unwrap_or(text));
    envelope.is_partial = whole.is_none();
    let is_full = log.len() >= DOCKER_PART_BYTES;
    envelope.gap_max = Some(if is_full { AFTER_FULL_PART_MICROSECONDS } else { AFTER_SHORT_PART_MICROSECONDS });
    whole.unwrap_or(log).clone_into(&mut line.text);
    // The line stays marked as invalid, but its raw bytes no longer correspond to the decoded text.
    if line.invalid.is_some() {
        line.invalid = Some(Vec::new());
    }
    Some(envelope)
}

/// Unwraps a line such as `2025-03-04T05:06:07.123456789Z stdout F text`. A partial line has `P` in place of `F`.
fn cri(line: &mut Line) -> Option<Envelope> {
    let mut words = line.text.splitn(4, ' ');
    let time = words.next()?;
    let stream = words.next()?;
    let tags = words.next()?;
    let is_partial = match tags.split(':').next()? {
        "P" => true,
        "F" => false,
        _ => return None,
    };
    let envelope = envelope(time, stream)?;
    let start = line.text.len() - words.next().map_or(0, str::len);
    line.text.drain(..start);
    if let Some(bytes) = &mut line.invalid {
        bytes.drain(..start.min(bytes.len()));
    }
    Some(Envelope { is_partial, ..envelope })
}

fn envelope(time: &str, stream: &str) -> Option<Envelope> {
    let stream = STREAMS.iter().position(|known| *known == stream)?;
    let time = super::time::storable(DateTime::parse_from_rfc3339(time).ok()?.timestamp_micros())?;
    Some(Envelope { time, stream, ..Envelope::default() })
}

/// The fields `namespace`, `pod` and `container`, if the kubelet named this log.
pub(crate) fn kubernetes_fields(path: &Path) -> Fields {
    static LAYOUTS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
        let layouts = [
            // /var/log/pods/NAMESPACE_POD_UID/CONTAINER/0.log
            r"(^|/)pods/(?<namespace>[^_/]+)_(?<pod>[^_/]+)_[^_/]+/(?<container>[^/]+)/[0-9]+\.log[^/]*$",
            // /var/log/containers/POD_NAMESPACE_CONTAINER-ID.log
            r"(^|/)(?<pod>[^_/]+)_(?<namespace>[^_/]+)_(?<container>[^_/]+)-[0-9a-f]{64}\.log$",
        ];
        layouts.into_iter().map(|layout| Regex::new(layout).expect("a constant pattern is valid")).collect()
    });
    let mut fields = Fields::default();
    let path = path.to_string_lossy();
    if let Some(groups) = LAYOUTS.iter().find_map(|layout| layout.captures(&path)) {
        for key in ["namespace", "pod", "container"] {
            fields.push(key, &groups[key]);
        }
    }
    fields
}
