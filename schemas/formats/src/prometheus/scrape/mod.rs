//! Converts a scrape to a remote write request. A *page* is the text that an exporter serves. The request holds the
//! page's samples, staleness markers for the series that have disappeared since the previous page, and the scraper's
//! own series, such as `up`.
//!
//! Only the request is journaled, so a replay never scrapes, and needs nothing of the previous page.
//!
//! Here a series is identified by `labels`, the protobuf encoding of its sorted labels. The `Receiver` decides which
//! series to accept, and limits their number. `Prepared` holds the request and the counts of rejected samples.
mod page;
#[cfg(test)]
mod tests;
mod text;

pub use page::Page;

use super::messages::{METADATA, Metadata, NAME, Sample, Series, put_series};
use super::{OUT_OF_RANGE, Prepared, ROW_BYTES_MAX, Receiver, TOO_MANY_SERIES, check_labels};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;

/// The rejection reason for a second sample of a series at one time.
pub const REPEATED_SERIES: &str = "repeated_series";

/// The format of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// Prometheus's text format.
    Text,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

/// The labels that a scrape target adds to the samples of its page.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    /// The target's labels: `job`, `instance` and any others except `__name__`.
    pub labels: BTreeMap<String, String>,
    /// True if a page's label takes precedence over the target's label of the same name, as with Prometheus's
    /// `honor_labels`.
    pub honors_labels: bool,
}

/// Why a page is refused as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Error {
    /// A line is invalid.
    Line {
        /// The line number, starting at 1.
        number: usize,
        /// What the parser expected to find.
        expected: &'static str,
    },
    /// An OpenMetrics page does not end with `# EOF`.
    Truncated,
    /// The page's samples would exceed [`ROW_BYTES_MAX`].
    TooLarge,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Line { number, expected } => write!(f, "line {number} of the page is invalid: expected {expected}"),
            Error::Truncated => f.write_str("the page does not end with `# EOF`"),
            Error::TooLarge => write!(f, "its samples and their labels exceed {} MiB", ROW_BYTES_MAX >> 20),
        }
    }
}

impl std::error::Error for Error {}

/// How a scrape went.
#[derive(Debug, Clone, Copy)]
pub struct Report {
    /// True if the page was read.
    pub is_up: bool,
    /// The duration of the scrape.
    pub seconds: f64,
}

/// Builds the request for a scrape at `time`, in ms. Also returns the accepted samples, which the caller passes as
/// `previous` for the target's next scrape.
pub fn prepare(
    target: &Target,
    mut page: Page,
    report: Report,
    time: i64,
    previous: &Page,
    receiver: &mut impl Receiver,
) -> (Prepared, Page) {
    // The previous page's series, each with its sample's own timestamp.
    let before: HashMap<&[u8], Option<i64>> =
        previous.samples().map(|(labels, sample)| (labels, sample.time)).collect();
    // The samples after the first `exposed` are the scraper's own.
    let exposed = page.samples().len();
    push_reports(&mut page, target, report, &before);

    // Staleness markers come first, because ending series makes room for new ones under the series limit.
    let mut prepared = mark_ended(previous, &page.samples().map(|(labels, _)| labels).collect(), time, receiver);
    prepared.samples.reserve(page.bytes());
    // Each sample is now added to the request, or rejected. `kept` becomes the next scrape's `previous`, and `seen`
    // detects a second sample of one series at one time.
    let mut kept = Page::default();
    let mut seen = HashSet::with_capacity(page.samples().len());
    for (at, (labels, sample)) in page.samples().enumerate() {
        let stored = Sample::new(sample.time.unwrap_or(time), Some(sample.value));
        let is_report = at >= exposed;
        let is_repeated = !seen.insert((labels, stored.milliseconds));
        let is_kept = if is_repeated {
            // A page's own `up` takes the place of the scraper's, which does not count as a rejection.
            if !is_report {
                prepared.reject(REPEATED_SERIES, 1, series_of(labels).label(NAME));
            }
            false
        } else if sample.time.is_some() && before.get(labels) == Some(&sample.time) {
            // The previous scrape already stored this sample, with the same timestamp.
            true
        } else {
            // The series limit applies to the page's samples, but not to the scraper's own.
            add_sample(&mut prepared, labels, stored, !is_report, receiver)
        };
        if is_kept {
            kept.push(labels, sample);
        }
    }
    add_metadata(&mut prepared, &page, receiver);
    kept.shrink_to_fit();
    (prepared, kept)
}

/// Appends the scraper's own samples, such as `up`, to a page. The keys of `before` are the previous page's series.
fn push_reports(page: &mut Page, target: &Target, report: Report, before: &HashMap<&[u8], Option<i64>>) {
    let added: HashSet<&[u8]> =
        page.samples().map(|(labels, _)| labels).filter(|labels| !before.contains_key(labels)).collect();
    let reported = [
        ("up", f64::from(u8::from(report.is_up))),
        ("scrape_duration_seconds", report.seconds),
        ("scrape_samples_scraped", page.scraped as f64),
        ("scrape_samples_post_metric_relabeling", page.samples().len() as f64),
        ("scrape_series_added", added.len() as f64),
    ];
    drop(added);
    for (name, value) in reported {
        page.push_report(name, target, value);
    }
}

/// Adds the page's metadata to the request, except for the entries that the receiver has stored recently.
fn add_metadata(prepared: &mut Prepared, page: &Page, receiver: &mut impl Receiver) {
    // `Page` encoded the metadata itself, so reading cannot fail.
    let _ = crate::otlp::each(&page.metadata, METADATA, |message| {
        let Some(metadata) = Metadata::read(message)? else { return Ok(()) };
        if receiver.wants_metadata([metadata.name, metadata.kind(), metadata.help, metadata.unit]) {
            metadata.write(&mut prepared.metadata);
        }
        Ok(())
    });
}

/// The request that ends all series of a target that is no longer scraped.
pub fn prepare_end(time: i64, previous: &Page, receiver: &mut impl Receiver) -> Prepared {
    mark_ended(previous, &HashSet::new(), time, receiver)
}

/// Builds a request with a staleness marker for each series of `previous` that is not `present`. As in Prometheus, a
/// series whose samples have their own timestamps gets no marker.
fn mark_ended(previous: &Page, present: &HashSet<&[u8]>, time: i64, receiver: &mut impl Receiver) -> Prepared {
    let mut prepared = Prepared::default();
    for (labels, sample) in previous.samples() {
        if sample.time.is_none() && !present.contains(labels) {
            let marker = Sample::new(time, None);
            let is_limited = false;
            add_sample(&mut prepared, labels, marker, is_limited, receiver);
        }
    }
    prepared
}

/// Parses the encoded labels of a sample as a series.
fn series_of(labels: &[u8]) -> Series<'_> {
    let mut series = Series::default();
    // `None` stands for no symbol table: the labels are encoded as in remote write 1.0.
    let is_valid = series.read(labels, None).is_ok();
    series.is_readable &= is_valid;
    series
}

/// Adds a sample to the request, and returns false if the sample is rejected.
///
/// The series limit applies only if `is_limited` is true. Staleness markers and `up` are exempt, because they are
/// needed most when the limit is reached.
fn add_sample(
    prepared: &mut Prepared,
    labels: &[u8],
    sample: Sample,
    is_limited: bool,
    receiver: &mut impl Receiver,
) -> bool {
    let mut series = series_of(labels);
    let admitted = match check_labels(&mut series) {
        Err(reason) => Err(reason),
        Ok(()) if sample.time().is_none() => Err(OUT_OF_RANGE),
        Ok(()) => receiver.admit(&series.labels, sample.value().is_none()),
    };
    if let Err(reason) = admitted
        && (is_limited || reason != TOO_MANY_SERIES)
    {
        prepared.reject(reason, 1, series.label(NAME));
        return false;
    }
    put_series(labels, sample, &mut prepared.samples);
    true
}
