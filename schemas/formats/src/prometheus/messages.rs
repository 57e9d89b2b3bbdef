//! The protobuf messages of remote write: both versions are read, and 1.0 is written.
//!
//! In version 1.0, a series contains the texts of its labels. In version 2.0, the request has a table of *symbols*,
//! and a series has *references* to the table, for names and values in turn:
//!
//! ```text
//! symbols   "", "__name__", "up", "job", "web"
//! labels    1, 2, 3, 4                           means up{job="web"}
//! ```
//!
//! A series can be read in two depths. `Series` parses and checks the labels. `Outline` leaves the labels as bytes,
//! which is enough to recognise a series that an earlier request has already had.
//!
//! *Exemplars* (references to traces) and *native histograms* (a whole histogram in one sample) are only counted.
use crate::otlp::proto::{Cursor, Malformed, put_bytes, put_fixed64, put_message, put_number};
use metlog_model::time::{TIMESTAMP_END, TIMESTAMP_MIN};
use std::convert::Infallible;

/// The fields of a `TimeSeries`. Exemplars and histograms have swapped their numbers in version 2.0.
mod series_field {
    pub(super) const LABELS: u32 = 1;
    pub(super) const SAMPLES: u32 = 2;
    pub(super) const V1_EXEMPLARS: u32 = 3;
    pub(crate) const V1_HISTOGRAMS: u32 = 4;
    pub(super) const V2_HISTOGRAMS: u32 = 3;
    pub(super) const V2_EXEMPLARS: u32 = 4;
    pub(super) const V2_METADATA: u32 = 5;
}

/// The fields of a `Label`.
mod label_field {
    pub(super) const NAME: u32 = 1;
    pub(super) const VALUE: u32 = 2;
}

/// The fields of a `Sample`.
mod sample_field {
    pub(super) const VALUE: u32 = 1;
    pub(super) const TIMESTAMP: u32 = 2;
}

/// The fields of a `MetricMetadata` of version 1.0.
mod metadata_field {
    pub(super) const TYPE: u32 = 1;
    pub(super) const NAME: u32 = 2;
    pub(super) const HELP: u32 = 4;
    pub(super) const UNIT: u32 = 5;
}

/// The fields of a `Metadata` of version 2.0, whose texts are references to symbols.
mod metadata_v2_field {
    pub(super) const TYPE: u32 = 1;
    pub(super) const HELP: u32 = 3;
    pub(super) const UNIT: u32 = 4;
}

/// The label with the metric's name.
pub(crate) const NAME: &str = "__name__";
/// The field numbers of a `WriteRequest`.
pub(crate) const SERIES: u32 = 1;
pub(crate) const METADATA: u32 = 3;
/// The bits of a *staleness marker*: the special NaN with which Prometheus marks the end of a series.
const STALE: u64 = 0x7ff0_0000_0000_0002;
/// The names of the metric types, by their numbers in both versions.
pub(crate) const TYPES: [&str; 8] =
    ["unknown", "counter", "gauge", "histogram", "gaugehistogram", "summary", "info", "stateset"];
/// The bytes that a label takes in JSON besides its name and value: four quotes, a colon and a comma.
const LABEL_BYTES: usize = 6;
/// Labels beyond this size are measured but not kept, so that memory stays bounded.
const KEPT_LABEL_BYTES_MAX: usize = 1 << 20;

/// A parsed `TimeSeries`. One instance is reused for all series of a request.
#[derive(Debug, Default)]
pub(crate) struct Series<'a> {
    /// Each label's name and value. Labels with an empty value are left out.
    pub labels: Vec<(&'a str, &'a str)>,
    /// The size of the labels as JSON, without escapes.
    pub label_bytes: usize,
    /// False if a label is not UTF-8, or refers to no symbol.
    pub is_readable: bool,
    /// True if the message can be journaled verbatim: it is of version 1.0, has exactly the labels in `labels`, in that
    /// order, and has nothing else but samples.
    pub is_plain: bool,
    /// The numbers of samples, native histograms and exemplars.
    pub samples: u64,
    pub histograms: u64,
    pub exemplars: u64,
    /// The series' metadata, without a name. Only version 2.0 sends metadata within a series.
    pub metadata: Option<Metadata<'a>>,
    /// The encoded series, from which the samples are read when they are needed.
    message: &'a [u8],
}

/// The part of a label that the next reference of version 2.0 stands for.
#[derive(Clone, Copy)]
enum LabelPart<'a> {
    Name,
    /// The value that belongs to `name`, which is `None` if it cannot be read.
    Value {
        name: Option<&'a str>,
    },
}

/// A `TimeSeries` of version 1.0 whose labels are not parsed. It has only labels and samples, all with valid times.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Outline<'a> {
    /// The series' bytes up to the end of its last label. Equal bytes mean equal labels.
    pub labels: &'a [u8],
    /// The number of samples, which is at least 1.
    pub samples: usize,
    /// True if the last sample is a staleness marker.
    pub ends: bool,
    /// The time of the newest sample, in µs.
    pub newest: i64,
}

/// A `Sample`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sample {
    /// The sample's time, in ms since 1970 UTC.
    pub milliseconds: i64,
    /// The bits of the value, which distinguish a staleness marker from other NaNs.
    bits: u64,
}

/// A `MetricMetadata`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Metadata<'a> {
    pub name: &'a str,
    /// The metric's type, as an index in [`TYPES`].
    kind: u64,
    pub help: &'a str,
    pub unit: &'a str,
}

impl<'a> Series<'a> {
    /// Parses a `TimeSeries` of version 1.0, or of version 2.0 if the request's `symbols` are given.
    pub(crate) fn read(&mut self, message: &'a [u8], symbols: Option<&[Option<&'a str>]>) -> Result<(), Malformed> {
        // Reset all fields, but keep the memory of `labels`.
        self.labels.clear();
        *self = Series { labels: std::mem::take(&mut self.labels), is_readable: true, message, ..Series::default() };
        self.is_plain = symbols.is_none();
        let mut fields = Cursor::new(message);
        let mut expected = LabelPart::Name;
        while let Some((number, value)) = fields.next()? {
            self.is_plain &= matches!(number, series_field::LABELS | series_field::SAMPLES);
            match (number, symbols) {
                (series_field::LABELS, None) => self.read_label(value.bytes()?)?,
                (series_field::LABELS, Some(symbols)) => {
                    value.each_varint(|reference| {
                        expected = self.add_label_part(expected, symbol(symbols, reference))
                    })?;
                }
                (series_field::SAMPLES, _) => self.samples += 1,
                (series_field::V1_EXEMPLARS, None) | (series_field::V2_EXEMPLARS, Some(_)) => self.exemplars += 1,
                (series_field::V1_HISTOGRAMS, None) | (series_field::V2_HISTOGRAMS, Some(_)) => self.histograms += 1,
                (series_field::V2_METADATA, Some(symbols)) => {
                    self.metadata = Metadata::read_v2(value.bytes()?, symbols)?
                }
                _ => (),
            }
        }
        // The references must not end with a name that has no value.
        self.is_readable &= matches!(expected, LabelPart::Name);
        Ok(())
    }

    /// Takes `text` as the `expected` part of a label of version 2.0, and returns the part that comes next.
    #[inline]
    fn add_label_part(&mut self, expected: LabelPart<'a>, text: Option<&'a str>) -> LabelPart<'a> {
        match expected {
            LabelPart::Name => LabelPart::Value { name: text },
            LabelPart::Value { name } => {
                self.add_label(name, text);
                LabelPart::Name
            }
        }
    }

    /// Parses and adds a `Label` of version 1.0.
    #[inline]
    fn read_label(&mut self, label: &'a [u8]) -> Result<(), Malformed> {
        let mut fields = Cursor::new(label);
        let mut name = Some("");
        let mut value = Some("");
        while let Some((number, field)) = fields.next()? {
            match number {
                label_field::NAME => name = metlog_wire::short::utf8(field.bytes()?).ok(),
                label_field::VALUE => value = metlog_wire::short::utf8(field.bytes()?).ok(),
                _ => (),
            }
        }
        self.add_label(name, value);
        Ok(())
    }

    /// Adds a label; `None` stands for text that cannot be read. A label with an empty value is the same as no label.
    #[inline]
    fn add_label(&mut self, name: Option<&'a str>, value: Option<&'a str>) {
        match (name, value) {
            (None, _) | (_, None) => self.is_readable = false,
            (Some(_), Some("")) => self.is_plain = false,
            (Some(name), Some(value)) => {
                self.label_bytes += name.len() + value.len() + LABEL_BYTES;
                if self.label_bytes <= KEPT_LABEL_BYTES_MAX {
                    self.labels.push((name, value));
                }
            }
        }
    }

    /// The value of a label; empty if the series has no such label.
    pub(crate) fn label(&self, name: &str) -> &'a str {
        self.labels.iter().find(|(other, _)| *other == name).map_or("", |(_, value)| *value)
    }

    pub(crate) fn each_sample(&self, visit: impl FnMut(Sample)) -> Result<(), Malformed> {
        each_sample(self.message, visit)
    }

    /// Appends the series' original bytes to a `WriteRequest`. Only valid if `is_plain` is true.
    pub(crate) fn copy(&self, to: &mut Vec<u8>) {
        put_bytes(SERIES, self.message, to);
    }

    /// Appends the series to a `WriteRequest`, with these labels and the samples that have a valid time.
    pub(crate) fn write(&self, labels: &[(&str, &str)], to: &mut Vec<u8>) -> Result<(), Malformed> {
        put_message(SERIES, to, |to| {
            for (name, value) in labels {
                put_label(name, value, to);
            }
            self.each_sample(|sample| {
                if sample.time().is_some() {
                    sample.write(to);
                }
            })
        })
    }
}

impl<'a> Outline<'a> {
    /// Reads the outline of a series; `None` if the series is malformed, has no samples, has a sample with an invalid
    /// time, or has fields other than labels and samples.
    #[inline]
    pub(crate) fn read(message: &'a [u8]) -> Option<Outline<'a>> {
        let mut outline = Outline { labels: &[], samples: 0, ends: false, newest: i64::MIN };
        let mut fields = Cursor::new(message);
        while let Some((number, value)) = fields.next().ok()? {
            match number {
                series_field::LABELS => outline.labels = &message[..message.len() - fields.remaining()],
                series_field::SAMPLES => {
                    let sample = value.bytes().and_then(Sample::read).ok()?;
                    outline.samples += 1;
                    outline.ends = sample.value().is_none();
                    outline.newest = outline.newest.max(sample.time()?);
                }
                _ => return None,
            }
        }
        (outline.samples > 0).then_some(outline)
    }
}

impl Sample {
    /// Creates a sample, or a staleness marker if `value` is `None`.
    pub(crate) fn new(milliseconds: i64, value: Option<f64>) -> Sample {
        Sample { milliseconds, bits: value.map_or(STALE, f64::to_bits) }
    }

    #[inline]
    fn read(message: &[u8]) -> Result<Sample, Malformed> {
        let mut fields = Cursor::new(message);
        let mut sample = Sample::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                sample_field::VALUE => sample.bits = value.fixed64()?,
                sample_field::TIMESTAMP => sample.milliseconds = value.varint()?.cast_signed(),
                _ => (),
            }
        }
        Ok(sample)
    }

    /// Appends the sample to a `TimeSeries`.
    fn write(self, to: &mut Vec<u8>) {
        put_infallible(series_field::SAMPLES, to, |to| {
            put_fixed64(sample_field::VALUE, self.bits, to);
            put_number(sample_field::TIMESTAMP, self.milliseconds.cast_unsigned(), to);
        });
    }

    /// The sample's time in µs; `None` if the time is outside the range of partitions.
    pub(crate) fn time(self) -> Option<i64> {
        self.milliseconds.checked_mul(1_000).filter(|time| (TIMESTAMP_MIN..TIMESTAMP_END).contains(time))
    }

    /// The sample's value; `None` for a staleness marker.
    pub(crate) fn value(self) -> Option<f64> {
        (self.bits != STALE).then_some(f64::from_bits(self.bits))
    }
}

impl<'a> Metadata<'a> {
    /// Creates metadata. `kind` is one of [`TYPES`]; anything else counts as `unknown`.
    pub(crate) fn new(name: &'a str, kind: Option<&str>, help: &'a str, unit: &'a str) -> Metadata<'a> {
        let kind = TYPES.iter().position(|known| Some(*known) == kind).unwrap_or_default() as u64;
        Metadata { name, kind, help, unit }
    }

    /// Parses a `MetricMetadata` of version 1.0; `None` if the message has no name, or a text is not UTF-8.
    pub(crate) fn read(message: &'a [u8]) -> Result<Option<Metadata<'a>>, Malformed> {
        let mut fields = Cursor::new(message);
        let mut kind = 0;
        let mut name = Some("");
        let mut help = Some("");
        let mut unit = Some("");
        while let Some((number, value)) = fields.next()? {
            match number {
                metadata_field::TYPE => kind = value.varint()?,
                metadata_field::NAME => name = value.text().ok(),
                metadata_field::HELP => help = value.text().ok(),
                metadata_field::UNIT => unit = value.text().ok(),
                _ => (),
            }
        }
        let (Some(name), Some(help), Some(unit)) = (name, help, unit) else { return Ok(None) };
        Ok((!name.is_empty()).then_some(Metadata { name, kind, help, unit }))
    }

    /// Parses a `Metadata` of version 2.0; `None` if the message is empty, or refers to a missing symbol.
    fn read_v2(message: &[u8], symbols: &[Option<&'a str>]) -> Result<Option<Metadata<'a>>, Malformed> {
        let mut fields = Cursor::new(message);
        let mut kind = 0;
        let mut help = Some("");
        let mut unit = Some("");
        while let Some((number, value)) = fields.next()? {
            match number {
                metadata_v2_field::TYPE => kind = value.varint()?,
                metadata_v2_field::HELP => help = symbol(symbols, value.varint()?),
                metadata_v2_field::UNIT => unit = symbol(symbols, value.varint()?),
                _ => (),
            }
        }
        let (Some(help), Some(unit)) = (help, unit) else { return Ok(None) };
        let metadata = Metadata { name: "", kind, help, unit };
        if metadata == Metadata::default() { Ok(None) } else { Ok(Some(metadata)) }
    }

    /// This metadata under the name of the metric that a series belongs to: `latency` for a histogram's
    /// `latency_bucket`.
    pub(crate) fn for_series(self, name: &'a str) -> Metadata<'a> {
        let suffixes: &[&str] = match self.kind() {
            "histogram" | "summary" => &["_bucket", "_sum", "_count"],
            "gaugehistogram" => &["_bucket", "_gsum", "_gcount"],
            _ => &[],
        };
        Metadata { name: suffixes.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name), ..self }
    }

    /// The name of the metric's type; `unknown` for a number that is not in [`TYPES`].
    pub(crate) fn kind(&self) -> &'static str {
        usize::try_from(self.kind).ok().and_then(|kind| TYPES.get(kind)).unwrap_or(&TYPES[0])
    }

    /// Appends the metadata to a `WriteRequest`.
    pub(crate) fn write(&self, to: &mut Vec<u8>) {
        put_infallible(METADATA, to, |to| {
            put_number(metadata_field::TYPE, self.kind, to);
            for (field, text) in [
                (metadata_field::NAME, self.name),
                (metadata_field::HELP, self.help),
                (metadata_field::UNIT, self.unit),
            ] {
                put_bytes(field, text.as_bytes(), to);
            }
        });
    }
}

/// Visits the samples of a `TimeSeries` of either version.
#[inline]
pub(crate) fn each_sample(series: &[u8], mut visit: impl FnMut(Sample)) -> Result<(), Malformed> {
    crate::otlp::each(series, series_field::SAMPLES, |message| {
        visit(Sample::read(message)?);
        Ok(())
    })
}

/// The bytes of a `TimeSeries` of version 1.0 up to the end of its last label. Equal bytes mean equal labels. Senders
/// write the labels first, so the bytes are the same in each request.
#[inline]
pub(crate) fn encoded_labels(series: &[u8]) -> Result<&[u8], Malformed> {
    let mut fields = Cursor::new(series);
    let mut end = 0;
    while let Some((number, _)) = fields.next()? {
        if number == series_field::LABELS {
            end = series.len() - fields.remaining();
        }
    }
    Ok(&series[..end])
}

/// Appends a label to a `TimeSeries`.
pub(crate) fn put_label(name: &str, value: &str, to: &mut Vec<u8>) {
    put_infallible(series_field::LABELS, to, |to| {
        put_bytes(label_field::NAME, name.as_bytes(), to);
        put_bytes(label_field::VALUE, value.as_bytes(), to);
    });
}

/// Appends a series with one sample to a `WriteRequest`. `labels` is the output of [`put_label`].
pub(crate) fn put_series(labels: &[u8], sample: Sample, to: &mut Vec<u8>) {
    put_infallible(SERIES, to, |to| {
        to.extend_from_slice(labels);
        sample.write(to);
    });
}

/// The symbol that a reference stands for; `None` if there is no such symbol, or the symbol is not UTF-8.
fn symbol<'a>(symbols: &[Option<&'a str>], reference: u64) -> Option<&'a str> {
    let index = usize::try_from(reference).ok()?;
    symbols.get(index).copied().flatten()
}

/// Appends a field with a message that `content` writes, where writing cannot fail.
#[inline]
fn put_infallible(field: u32, to: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    let Ok(()) = put_message::<Infallible>(field, to, |to| {
        content(to);
        Ok(())
    });
}
