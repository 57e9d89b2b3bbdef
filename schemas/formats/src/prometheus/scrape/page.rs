//! Parses an exporter's page into samples, and adds the target's labels to each sample.
//!
//! ```text
//! # HELP latency Time per request.     metadata of the family `latency`
//! # TYPE latency histogram
//! latency_bucket{le="1"} 3             samples of that family
//! latency_count 5
//! ```
//!
//! A *family* is a group of metrics with common metadata. The *target* is the exporter as it is configured, with labels
//! such as `job` and `instance`. Labels and metadata are kept in the protobuf encoding of remote write, so that a
//! request can copy the bytes.
use super::text::{self, Expected, Label, Line};
use super::{Error, Syntax, Target};
use crate::prometheus::ROW_BYTES_MAX;
use crate::prometheus::messages::{Metadata, NAME, put_label};
use std::borrow::Cow;
use std::ops::Range;

/// A longer line makes the page invalid. The labels of such a line could take ten times the line's size, and could not
/// be stored.
const LINE_BYTES_MAX: usize = 256 << 10;
/// Memory is reserved in steps of this size.
const STEP_BYTES: usize = 32 << 10;

/// A page's samples, in the order of their lines. The default, an empty page, stands for a failed scrape.
#[derive(Debug, Default)]
pub struct Page {
    /// The labels of all samples, as the fields of a `TimeSeries`.
    labels: Vec<u8>,
    samples: Vec<Sample>,
    /// A `WriteRequest` with the metadata of the metrics that were kept.
    pub(super) metadata: Vec<u8>,
    /// The number of samples on the page, before filtering by metric name.
    pub(super) scraped: usize,
}

/// One sample of a page.
#[derive(Debug)]
pub(super) struct Sample {
    /// Where the sample's labels are in the page's `labels`.
    labels: Range<usize>,
    pub value: f64,
    /// The sample's time in ms, if the page states one.
    pub time: Option<i64>,
}

/// The metric family that the page's latest `HELP`, `TYPE` and `UNIT` lines describe.
#[derive(Debug, Default)]
struct Family<'p> {
    name: Cow<'p, str>,
    kind: Option<&'static str>,
    help: Cow<'p, str>,
    unit: &'p str,
    /// True once the family's metadata is in the page's `metadata`.
    is_written: bool,
}

impl<'p> Family<'p> {
    /// Switches to the family with this name, and clears the metadata if that is a new family.
    fn named(&mut self, name: Cow<'p, str>) -> &mut Family<'p> {
        if self.name != name {
            *self = Family { name, ..Family::default() };
        }
        self
    }
}

impl Page {
    /// Parses a page, keeping the samples of the metrics for whose names `keeps` returns true. Whenever [`Page::bytes`]
    /// exceeds the memory reserved so far, `reserve` is called with a new total.
    ///
    /// # Errors
    /// Any error from `reserve`, or an [`Error`] if the page is invalid.
    pub fn read<E: From<Error>>(
        text: &[u8],
        syntax: Syntax,
        target: &Target,
        keeps: impl Fn(&str) -> bool,
        mut reserve: impl FnMut(usize) -> Result<(), E>,
    ) -> Result<Page, E> {
        let mut page = Page::default();
        let mut labels = Vec::new();
        let mut family = Family::default();
        // As in Prometheus, a `TYPE` line applies until the next one, even to metrics with other names.
        let mut kind = None;
        let mut reserved = 0;
        let mut has_ended = false;
        for (line, number) in text.split_inclusive(|byte| *byte == b'\n').zip(1..) {
            let invalid = |Expected(expected)| Error::Line { number, expected };
            if has_ended {
                return Err(invalid(Expected("nothing after `# EOF`")).into());
            }
            match parse_line(line, syntax, &mut labels).map_err(invalid)? {
                Line::Help(name, help) => family.named(name).help = help,
                Line::Unit(name, unit) => family.named(name).unit = unit,
                Line::Type(name, written) => {
                    kind = Some(written);
                    family.named(name).kind = kind;
                }
                Line::End => has_ended = true,
                Line::Comment => (),
                Line::Sample(value, time) => {
                    page.scraped += 1;
                    // The last label is `__name__`.
                    let Some((_, name)) = labels.last() else { continue };
                    if !keeps(name) {
                        continue;
                    }
                    page.write_metadata(&mut family, name);
                    normalise_bounds(&mut labels, kind);
                    add_target(&mut labels, target).map_err(invalid)?;
                    page.push_labels(&labels, value, time);
                }
            }
            if page.bytes() > ROW_BYTES_MAX {
                return Err(Error::TooLarge.into());
            }
            if page.bytes() > reserved {
                reserved = page.bytes() + STEP_BYTES;
                reserve(reserved)?;
            }
        }
        let is_cut = syntax == Syntax::OpenMetrics && !has_ended && !text.is_empty();
        if is_cut { Err(Error::Truncated.into()) } else { Ok(page) }
    }

    /// The approximate memory that the page takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.labels.len() + size_of_val(self.samples.as_slice()) + self.metadata.len()
    }

    /// Writes the family's metadata, when the first sample of that family is kept.
    fn write_metadata(&mut self, family: &mut Family<'_>, metric: &str) {
        if !family.is_written && !family.name.is_empty() && metric.starts_with(&*family.name) {
            family.is_written = true;
            Metadata::new(&family.name, family.kind, &family.help, family.unit).write(&mut self.metadata);
        }
    }

    /// Appends one of the scraper's own samples, such as `up`.
    pub(super) fn push_report(&mut self, name: &str, target: &Target, value: f64) {
        let own = target.labels.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into()));
        let mut labels: Vec<Label<'_>> = own.chain([(NAME.into(), name.into())]).collect();
        labels.sort_unstable();
        self.push_labels(&labels, value, None);
    }

    /// Appends a sample with these sorted labels. A label with an empty value is the same as no label, and is left out.
    fn push_labels(&mut self, labels: &[Label<'_>], value: f64, time: Option<i64>) {
        let start = self.labels.len();
        for (name, value) in labels.iter().filter(|(_, value)| !value.is_empty()) {
            put_label(name, value, &mut self.labels);
        }
        self.samples.push(Sample { labels: start..self.labels.len(), value, time });
    }

    /// Appends a sample of another page.
    pub(super) fn push(&mut self, labels: &[u8], sample: &Sample) {
        let start = self.labels.len();
        self.labels.extend_from_slice(labels);
        self.samples.push(Sample { labels: start..self.labels.len(), ..*sample });
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.labels.shrink_to_fit();
        self.samples.shrink_to_fit();
    }

    /// Each sample with its labels.
    pub(super) fn samples(&self) -> impl ExactSizeIterator<Item = (&[u8], &Sample)> {
        self.samples.iter().map(|sample| (&self.labels[sample.labels.clone()], sample))
    }
}

/// Checks a line's encoding and length, and parses the line with [`text::line`].
fn parse_line<'p>(line: &'p [u8], syntax: Syntax, labels: &mut Vec<Label<'p>>) -> Result<Line<'p>, Expected> {
    match std::str::from_utf8(line.strip_suffix(b"\n").unwrap_or(line)) {
        Ok(line) if line.len() > LINE_BYTES_MAX => Err(Expected("a line of at most 256 KiB")),
        Ok(line) => text::line(line, syntax, labels),
        Err(_) if line.starts_with(b"#") && syntax == Syntax::Text => Ok(Line::Comment),
        Err(_) => Err(Expected("UTF-8")),
    }
}

/// Normalises the `le` label of a histogram or the `quantile` label of a summary, so that `1` and `1.0` are one series.
fn normalise_bounds(labels: &mut [Label<'_>], kind: Option<&str>) {
    let bound = match kind {
        Some("histogram") => "le",
        Some("summary") => "quantile",
        _ => return,
    };
    for (_, value) in labels.iter_mut().filter(|(name, _)| name == bound) {
        if let Some(canonical) = text::canonical_bound(value) {
            *value = canonical.into();
        }
    }
}

/// Adds the target's labels to a sample's, and sorts the result. A page's label that conflicts with a target's label
/// gets the prefix `exported_`, unless the target honors the page's labels.
fn add_target<'l>(labels: &mut Vec<Label<'l>>, target: &'l Target) -> Result<(), Expected> {
    labels.sort_unstable();
    if !labels.is_sorted_by(|a, b| a.0 < b.0) {
        return Err(Expected("each label only once"));
    }
    // The page's labels whose names the target's labels have taken.
    let mut displaced = Vec::new();
    for (name, value) in &target.labels {
        match labels.iter_mut().find(|(other, _)| other == name) {
            None => labels.push((name.into(), value.into())),
            Some(_) if target.honors_labels => (),
            Some((_, slot)) => {
                let page_value = std::mem::replace(slot, value.into());
                displaced.push((name.clone(), page_value));
            }
        }
    }
    displaced.retain(|(_, value)| !value.is_empty());
    // As in Prometheus, shorter names are renamed first.
    displaced.sort_by_key(|(name, _)| name.len());
    labels.retain(|(_, value)| !value.is_empty());
    for (mut name, value) in displaced {
        while labels.iter().any(|(other, _)| *other == name) {
            name.insert_str(0, "exported_");
        }
        labels.push((name.into(), value));
    }
    labels.sort_unstable();
    Ok(())
}
