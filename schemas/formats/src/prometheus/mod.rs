//! Validates requests of Prometheus's remote write 1.0 and 2.0, before they are journaled.
//!
//! The valid series of a request are rewritten as a request of version 1.0, and the rest are counted by rejection
//! reason. So the journal has only one format, and a replay does not need to know the limits.
//!
//! A series is a set of labels with samples. The caller's `Receiver` decides which series to accept, for example under
//! a limit on their number.
//!
//! A sender repeats the same series in every request, so there are two paths:
//!
//! - A new series is parsed and checked, and offered to `Receiver::admit_as_of`. If the series can be journaled
//!   unchanged, `Receiver::remember` is then given the encoded bytes of its labels.
//! - When a request of version 1.0 has the same bytes again, `Receiver::admit_again` recognises the bytes, and the
//!   series is copied without parsing its labels.
pub(super) mod messages;
pub mod scrape;
#[cfg(test)]
mod tests;

use super::Counts;
use super::otlp::each;
use super::otlp::proto::{Malformed, put_bytes};
use messages::{METADATA, Metadata, NAME, Outline, SERIES, Sample, Series, put_label, put_series};
use std::collections::{BTreeMap, HashSet};

/// The journal record code of the format `remote_write`.
pub const CODE: u8 = 50;
/// Maximum size of a series' labels.
pub const LABEL_BYTES_MAX: usize = 16 << 10;
/// Maximum size of a request's rows, in which each sample has a copy of its labels.
pub const ROW_BYTES_MAX: usize = 64 << 20;
/// The bytes that a row takes besides its labels.
const ROW_BYTES: usize = 32;
/// The field numbers of a request of version 2.0.
const V2_SYMBOLS: u32 = 4;
const V2_SERIES: u32 = 5;

/// The rejection reason for samples of series beyond the limit.
pub const TOO_MANY_SERIES: &str = "too_many_series";
/// The rejection reason for exemplars.
pub const EXEMPLAR: &str = "exemplar";
/// The rejection reason for native histograms.
pub const NATIVE_HISTOGRAM: &str = "native_histogram";
pub(super) const OUT_OF_RANGE: &str = "timestamp_out_of_range";

/// The protobuf message of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// `prometheus.WriteRequest`
    First,
    /// `io.prometheus.write.v2.Request`
    Second,
}

/// Why a request is refused as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invalid {
    /// The request is not the protobuf message that its sender declared.
    Malformed,
    /// The request's rows would exceed [`ROW_BYTES_MAX`].
    TooLarge,
}

impl From<Malformed> for Invalid {
    fn from(_: Malformed) -> Invalid {
        Invalid::Malformed
    }
}

/// What a receiver remembers from one request to the next.
pub trait Receiver {
    /// Decides whether to accept the series with these sorted labels. `ends` is true if the series' last sample is a
    /// staleness marker.
    ///
    /// # Errors
    /// The rejection reason.
    fn admit(&mut self, labels: &[(&str, &str)], ends: bool) -> Result<(), &'static str>;

    /// Decides whether to accept a series whose samples have their own times, as in remote write. `labels` are sorted,
    /// `ends` is true if the last sample is a staleness marker, and `newest` is the time of the newest sample, in µs.
    ///
    /// # Errors
    /// The rejection reason.
    fn admit_as_of(&mut self, labels: &[(&str, &str)], ends: bool, newest: i64) -> Result<(), &'static str> {
        let _ = newest;
        self.admit(labels, ends)
    }

    /// Reports the bytes that encode these valid labels, and the size that the labels count for. A receiver may
    /// remember them for [`Receiver::admit_again`].
    fn remember(&mut self, encoded: &[u8], labels: &[(&str, &str)], label_bytes: usize) {
        let _ = (encoded, labels, label_bytes);
    }

    /// Decides whether to accept a series by the `encoded` bytes of its labels. If those bytes were passed to
    /// [`Receiver::remember`] and the series is accepted, returns the `label_bytes` of that call. After `None`, the
    /// series is parsed and offered to [`Receiver::admit_as_of`], with the same `ends` and `newest`.
    fn admit_again(&mut self, encoded: &[u8], ends: bool, newest: i64) -> Option<usize> {
        let _ = (encoded, ends, newest);
        None
    }

    /// False if this name, type, help text and unit were stored recently.
    fn wants_metadata(&mut self, metadata: [&str; 4]) -> bool;
}

/// The parts of a request to journal, and the counts of the rejected parts.
#[derive(Debug, Default)]
pub struct Prepared {
    /// A request of the format [`CODE`] with the samples; empty if there are none.
    pub samples: Vec<u8>,
    /// A second request with the metadata. The metadata is separate so that a retry's `samples` equal the first
    /// attempt's.
    pub metadata: Vec<u8>,
    /// The approximate size of the rows of both requests.
    pub row_bytes: usize,
    /// The rejected samples, histograms and exemplars.
    pub counts: Counts,
    /// For each reason, the name of the first metric that it applies to.
    pub examples: Vec<(&'static str, String)>,
}

impl Prepared {
    /// Counts rejected samples, histograms or exemplars of the metric `name`, which becomes the reason's example if
    /// there is none yet.
    fn reject(&mut self, reason: &'static str, count: u64, name: &str) {
        if count > 0 && self.examples.iter().all(|(known, _)| *known != reason) {
            self.examples.push((reason, name.chars().take(super::REJECT_BYTES_MAX).collect()));
        }
        self.counts.reject(reason, count);
    }
}

/// Validates an uncompressed request, and rewrites the parts to keep.
///
/// # Errors
/// [`Invalid`], if the request is malformed or too large.
pub fn prepare(version: Version, request: &[u8], receiver: &mut impl Receiver) -> Result<Prepared, Invalid> {
    prepare_within(version, request, receiver, ROW_BYTES_MAX)
}

/// Like [`prepare`], but gives up as soon as the rows exceed `bytes_max`, if that is less than [`ROW_BYTES_MAX`].
pub fn prepare_within(
    version: Version,
    request: &[u8],
    receiver: &mut impl Receiver,
    bytes_max: usize,
) -> Result<Prepared, Invalid> {
    let bytes_max = bytes_max.min(ROW_BYTES_MAX);
    let prepared = Prepared { samples: Vec::with_capacity(request.len()), ..Prepared::default() };
    let mut reader = Reader { prepared, bytes_max, seen: HashSet::new(), receiver };
    let (series_field, symbols) = match version {
        Version::First => (SERIES, None),
        Version::Second => (V2_SERIES, Some(symbols(request, bytes_max)?)),
    };
    let mut series = Series::default();
    let mut fields = super::otlp::proto::Cursor::new(request);
    while let Some((number, value)) = fields.next()? {
        match (number, version) {
            _ if number == series_field => {
                let message = value.bytes()?;
                // The outline is a cheap reading without the labels, which suffices for a series that is already known.
                let outline = if version == Version::First { Outline::read(message) } else { None };
                let is_added = match outline {
                    Some(outline) => reader.add_known(outline, message),
                    None => false,
                };
                if !is_added {
                    series.read(message, symbols.as_deref())?;
                    reader.add_series(&mut series, outline)?;
                }
            }
            (METADATA, Version::First) => reader.add_metadata(Metadata::read(value.bytes()?)?)?,
            // These fields belong to the other version. Such a request would otherwise be accepted as empty.
            (SERIES, Version::Second) | (V2_SYMBOLS | V2_SERIES, Version::First) => return Err(Invalid::Malformed),
            _ => (),
        }
    }
    Ok(reader.prepared)
}

/// A sample that this process has made: valid labels, a time in ms, and a value or `None` for a staleness marker.
pub type OwnSample = (BTreeMap<String, String>, i64, Option<f64>);

/// Writes samples as a request of the format [`CODE`].
pub fn encode(samples: &[OwnSample]) -> Vec<u8> {
    let mut request = Vec::new();
    for (labels, milliseconds, value) in samples {
        let mut encoded = Vec::new();
        for (name, text) in labels {
            put_label(name, text, &mut encoded);
        }
        put_series(&encoded, Sample::new(*milliseconds, *value), &mut request);
    }
    request
}

/// Reads the symbol table of a version 2.0 request. A symbol that is not UTF-8 becomes `None`.
fn symbols(request: &[u8], bytes_max: usize) -> Result<Vec<Option<&str>>, Invalid> {
    let mut symbols = Vec::new();
    let mut is_complete = true;
    each(request, V2_SYMBOLS, |symbol| {
        // The table may have as many symbols as a request may have rows.
        is_complete = symbols.len() < bytes_max / ROW_BYTES;
        if is_complete {
            symbols.push(std::str::from_utf8(symbol).ok());
        }
        Ok(())
    })?;
    if is_complete { Ok(symbols) } else { Err(Invalid::TooLarge) }
}

/// Collects the parts of one request that are kept.
struct Reader<'a, 'r, R> {
    prepared: Prepared,
    /// The limit on the size of the rows.
    bytes_max: usize,
    /// The request's metadata so far, so that each is written once.
    seen: HashSet<Metadata<'a>>,
    receiver: &'r mut R,
}

impl<'a, R: Receiver> Reader<'a, '_, R> {
    /// The fast path: copies a series unparsed and returns true, if the receiver remembers the labels and accepts the
    /// series. Otherwise changes nothing and returns false.
    fn add_known(&mut self, Outline { labels, samples, ends, newest }: Outline<'_>, message: &[u8]) -> bool {
        // The encoded length of the labels stands in for their `label_bytes`, which is no larger. If that estimate
        // exceeds the limit, the caller parses the series to learn the exact size.
        let row_bytes = |label_bytes: usize| (label_bytes + ROW_BYTES).saturating_mul(samples);
        if row_bytes(labels.len()) > self.bytes_max - self.prepared.row_bytes {
            return false;
        }
        let Some(label_bytes) = self.receiver.admit_again(labels, ends, newest) else { return false };
        self.prepared.row_bytes += row_bytes(label_bytes);
        put_bytes(SERIES, message, &mut self.prepared.samples);
        true
    }

    /// The slow path: validates a parsed series, and keeps its valid samples and its metadata if the receiver accepts
    /// the series. `outline`, if given, has the encoded labels for the receiver to remember.
    fn add_series(&mut self, series: &mut Series<'a>, outline: Option<Outline<'_>>) -> Result<(), Invalid> {
        let bytes_per_row = series.label_bytes.min(LABEL_BYTES_MAX) + ROW_BYTES;
        self.spend(bytes_per_row * series.samples.max(1) as usize)?;
        // The number of samples whose times are in range.
        let mut valid = 0;
        let mut ends = false;
        let mut newest = i64::MIN;
        series.each_sample(|sample| {
            ends = sample.value().is_none();
            if let Some(time) = sample.time() {
                valid += 1;
                newest = newest.max(time);
            }
        })?;
        let name = series.label(NAME);
        self.prepared.reject(NATIVE_HISTOGRAM, series.histograms, name);
        self.prepared.reject(EXEMPLAR, series.exemplars, name);
        self.prepared.reject(OUT_OF_RANGE, series.samples - valid, name);
        let admitted = match check_labels(series) {
            Ok(()) if valid > 0 => self.receiver.admit_as_of(&series.labels, ends, newest),
            checked => checked,
        };
        if let Err(reason) = admitted {
            self.prepared.reject(reason, valid, name);
            return Ok(());
        }
        // A *plain* series is of version 1.0, with sorted labels and nothing to leave out, so its bytes are copied. Any
        // other series is encoded anew.
        if valid > 0 && valid == series.samples && series.is_plain {
            series.copy(&mut self.prepared.samples);
            if let Some(outline) = outline {
                self.receiver.remember(outline.labels, &series.labels, series.label_bytes);
            }
        } else if valid > 0 {
            series.write(&series.labels, &mut self.prepared.samples)?;
        }
        self.add_metadata(series.metadata.map(|metadata| metadata.for_series(name)))
    }

    /// Keeps a metric's metadata, unless this request has already had the same, or the receiver has stored it recently.
    fn add_metadata(&mut self, metadata: Option<Metadata<'a>>) -> Result<(), Invalid> {
        let Some(metadata) = metadata else { return Ok(()) };
        let texts = [metadata.name, metadata.kind(), metadata.help, metadata.unit];
        let is_new = self.seen.insert(metadata);
        // The set of the metadata so far may have twice the room that it needs.
        let seen_bytes = if is_new { 2 * size_of::<Metadata<'_>>() } else { 0 };
        self.spend(texts.iter().map(|text| text.len()).sum::<usize>() + ROW_BYTES + seen_bytes)?;
        if is_new && self.receiver.wants_metadata(texts) {
            metadata.write(&mut self.prepared.metadata);
        }
        Ok(())
    }

    /// Adds to the size of the request's rows, and fails once that exceeds the limit.
    fn spend(&mut self, bytes: usize) -> Result<(), Invalid> {
        self.prepared.row_bytes += bytes;
        if self.prepared.row_bytes > self.bytes_max { Err(Invalid::TooLarge) } else { Ok(()) }
    }
}

/// Sorts a series' labels, which not every sender does. Returns the rejection reason if the labels are invalid.
fn check_labels(series: &mut Series<'_>) -> Result<(), &'static str> {
    if series.label_bytes > LABEL_BYTES_MAX {
        return Err("labels_too_long");
    }
    // The order is strict, so labels that are still out of order after sorting have a repeated name.
    let is_ordered = |labels: &[(&str, &str)]| labels.is_sorted_by(|a, b| a.0 < b.0);
    let mut has_repeats = false;
    if !is_ordered(&series.labels) {
        series.labels.sort_unstable();
        series.is_plain = false;
        has_repeats = !is_ordered(&series.labels);
    }
    // An empty name sorts first.
    let has_empty_name = series.labels.first().is_some_and(|(name, _)| name.is_empty());
    if !series.is_readable || has_repeats || has_empty_name {
        return Err("bad_labels");
    }
    if series.label(NAME).is_empty() { Err("no_metric_name") } else { Ok(()) }
}
