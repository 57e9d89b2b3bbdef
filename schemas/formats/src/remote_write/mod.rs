//! Decodes journaled remote write, which is requests of version 1.0 that [`super::prometheus::prepare`] has written.
//! Samples become rows of `samples`, and metadata becomes rows of `sample_metadata`.
//!
//! Each of the record's constant fields becomes a label of every series that lacks such a label. A sample without a
//! value is a staleness marker.
//!
//! `at` holds the request's place in its journal record and its time of receipt. `out` collects the rows, and counts
//! each sample as accepted or refused.
use super::otlp::each;
use super::otlp::proto::{Malformed, put_bytes};
use super::prometheus::messages::{METADATA, Metadata, NAME, SERIES, Series, each_sample, encoded_labels};
use super::prometheus::{CODE, OUT_OF_RANGE};
use super::series::{self, Edited, Editor, Fate, Origin, with_constants};
use super::{Decoded, Entry, Format, Redacted, Redactor, SeriesInfo};
use metlog_model::privacy::TEXT_KEY;
use metlog_model::table::{sample_metadata, samples};
use metlog_runtime::exposition::underscored;
use serde_json::{Map, Value, json};

/// The rejection reason for a record that `prepare` cannot have written.
const MALFORMED: &str = "remote_write_unreadable";

/// The format of Prometheus's remote write requests.
#[derive(Debug)]
pub(crate) struct RemoteWrite;

/// Reusable buffers for the current series.
#[derive(Debug, Default)]
pub struct Scratch {
    /// The key under which the row builder remembers a series: the record's constant fields, followed by the encoded
    /// labels.
    key: Vec<u8>,
    /// The series' labels as JSON.
    json: Vec<u8>,
}

impl crate::FormatScratch for Scratch {}

/// Requests are authorised by tokens; keys apply only to the Metlog addresses.
impl Format for RemoteWrite {
    const NAME: &'static str = "remote_write";
    const CODE: u8 = CODE;
    const IS_WHOLE: bool = true;

    fn count(request: &[u8]) -> u64 {
        let mut samples = 0;
        let read = each_series(request, |series| {
            samples += series.samples;
            Ok(())
        });
        // The unreadable rest of a request counts as one message.
        (samples + u64::from(read.is_err())).max(1)
    }

    fn redact(request: &[u8], rules: &dyn Redactor) -> Redacted {
        match redact(request, rules) {
            Ok(kept) => Redacted { datagram: Some(kept), ..Redacted::default() },
            Err(Malformed) => Redacted::refused(MALFORMED),
        }
    }

    fn decode(request: &[u8], at: Entry, scratch: &mut super::Scratch, out: &mut Decoded) {
        if decode(request, at, &scratch.constants, &mut scratch.remote_write, out).is_err() {
            out.reject(at, MALFORMED, 1, request);
        }
    }

    fn describe(request: &[u8]) -> Result<Vec<Value>, String> {
        let mut values = Vec::new();
        let samples = each_series(request, |series| {
            let labels: Map<_, _> = series.labels.iter().map(|&(name, value)| (name.into(), value.into())).collect();
            series.each_sample(|sample| {
                let value = sample.value().map(|value| value.to_string());
                values.push(json!({"labels": labels, "timestamp": sample.time(), "value": value}));
            })
        });
        let metadata = each_metadata(request, |entry| {
            values.push(json!({"name": entry.name, "type": entry.kind(), "help": entry.help, "unit": entry.unit}));
        });
        samples.and(metadata).map_err(|Malformed| MALFORMED)?;
        if values.is_empty() { Err("empty".to_owned()) } else { Ok(values) }
    }
}

/// Parses each series of a request, and passes the series to `visit`.
fn each_series<'a>(
    request: &'a [u8],
    mut visit: impl FnMut(&mut Series<'a>) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let mut series = Series::default();
    each(request, SERIES, |message| {
        series.read(message, None)?;
        visit(&mut series)
    })
}

/// Visits the metadata entries of a request, except those without a name or with text that is not UTF-8.
fn each_metadata<'a>(request: &'a [u8], mut visit: impl FnMut(Metadata<'a>)) -> Result<(), Malformed> {
    each(request, METADATA, |message| {
        if let Some(metadata) = Metadata::read(message)? {
            visit(metadata);
        }
        Ok(())
    })
}

/// Decodes a request into rows. The labels of a series are parsed only if the row builder does not know their bytes.
fn decode(
    request: &[u8],
    at: Entry,
    constants: &[(String, String)],
    Scratch { key, json }: &mut Scratch,
    out: &mut Decoded,
) -> Result<(), Malformed> {
    let rows = out.rows.of::<samples::Rows>();
    let counts = &mut out.counts;
    let constant_labels: Vec<_> = constants
        .iter()
        .filter(|(key, value)| !key.is_empty() && !value.is_empty())
        .map(|(key, value)| Constant { key, name: underscored(key), value })
        .collect();
    // Every series' key starts with the constant fields, which are therefore written only once.
    key.clear();
    serde_json::to_writer(&mut *key, constants).map_err(|_| Malformed)?;
    let constants_end = key.len();
    let mut series = Series::default();
    each(request, SERIES, |message| {
        key.truncate(constants_end);
        key.extend_from_slice(encoded_labels(message)?);
        // The row builder stores a series' labels once, and each sample refers to the series by `index`.
        let index = match rows.find_series(key) {
            Some(index) => index,
            None => {
                series.read(message, None)?;
                add_constants(&mut series, &constant_labels);
                let labels = write_labels(&series.labels, json)?;
                rows.add_series(key, [series.label(NAME), series.label("job"), series.label("instance"), labels])
            }
        };
        each_sample(message, |sample| match sample.time() {
            Some(time) => {
                rows.push_sample(index, time, sample.value());
                counts.fact();
            }
            None => counts.reject(OUT_OF_RANGE, 1),
        })
    })?;
    let rows = out.rows.of::<sample_metadata::Rows>();
    each_metadata(request, |entry| rows.push(at.received_at, [entry.name, entry.kind(), entry.help, entry.unit]))
}

/// A constant field of the record.
struct Constant<'c> {
    key: &'c str,
    /// The name of the field's label: the key with underscores, as PromQL also names the tags of OTLP and statsd.
    name: String,
    value: &'c str,
}

/// Adds a label for each constant field, unless the series has such a label.
fn add_constants<'a>(series: &mut Series<'a>, constants: &'a [Constant<'_>]) {
    for Constant { key, name, value } in constants {
        // The labels are sorted. A failed search gives the place for a new label.
        let Err(place) = series.labels.binary_search_by_key(&name.as_str(), |(name, _)| name) else { continue };
        // The series may also have the label under the field's own key, such as `k8s.pod` for `k8s_pod`.
        let has_label_for_key = key != name && !series.label(key).is_empty();
        if !has_label_for_key {
            series.labels.insert(place, (name, value));
        }
    }
}

/// Writes the value of the `labels` column. The text identifies a series in stored rows, so equal labels must always
/// give the same text.
fn write_labels<'j>(labels: &[(&str, &str)], json: &'j mut Vec<u8>) -> Result<&'j str, Malformed> {
    json.clear();
    json.push(b'{');
    for (name, value) in labels.iter().filter(|(name, _)| *name != NAME) {
        if json.len() > 1 {
            json.push(b',');
        }
        serde_json::to_writer(&mut *json, name).map_err(|_| Malformed)?;
        json.push(b':');
        serde_json::to_writer(&mut *json, value).map_err(|_| Malformed)?;
    }
    json.push(b'}');
    metlog_wire::short::utf8(json).map_err(|_| Malformed)
}

impl Editor<'_> {
    /// Judges a series of Prometheus by all its labels.
    pub fn judge_labels(self, labels: &[(&str, &str)]) -> Fate {
        let name = labels.iter().find(|(label, _)| *label == NAME).map_or("", |(_, name)| *name);
        if !self.rules.may_select(name) {
            return Fate::Keep;
        }

        let constants = Vec::from_iter(self.constants.iter().map(|(key, value)| (underscored(key), value.clone())));
        let tags = labels.iter().copied().filter(|(label, _)| *label != NAME).collect();
        self.rules.judge(series::Series { name, origin: Origin::Prometheus, tags: with_constants(tags, &constants) })
    }
}

/// Leaves out the series that rules drop. `None` if there are none.
pub(crate) fn edit_series(request: &[u8], editor: Editor<'_>) -> Option<Edited> {
    let mut edited = Edited::default();
    let mut kept = Vec::with_capacity(request.len());
    let mut series = Series::default();
    let walked = each(request, SERIES, |message| {
        series.read(message, None)?;
        match editor.judge_labels(&series.labels) {
            Fate::Drop(rule) => edited.count_dropped(rule, series.samples),
            Fate::Keep | Fate::Remove(_) => put_bytes(SERIES, message, &mut kept),
        }
        Ok(())
    });
    walked.and_then(|()| each_metadata(request, |metadata| metadata.write(&mut kept))).ok()?;
    (!edited.dropped.is_empty()).then(|| edited.leaving(kept))
}

/// Applies the privacy rules to each series' labels, and to the help texts.
fn redact(request: &[u8], rules: &dyn Redactor) -> Result<Vec<u8>, Malformed> {
    let mut kept = Vec::with_capacity(request.len());
    let mut series = Series::default();
    each(request, SERIES, |message| {
        let may_change_label = |label: &(&str, &str)| !is_spared(label) && rules.may_change_field(label.0, label.1);
        let mut check =
            || series.read(message, None).is_err() || !series.is_plain || series.labels.iter().any(may_change_label);
        if rules.may_change_series(CODE, encoded_labels(message)?, &mut check) {
            series.read(message, None)?;
            return redact_series(&series, rules, &mut kept);
        }
        put_bytes(SERIES, message, &mut kept);
        Ok(())
    })?;

    each_metadata(request, |metadata| {
        let mut texts = vec![(TEXT_KEY.to_owned(), metadata.help.to_owned())];
        // A help text has no job. Without a name and a service, the rules of all services apply.
        rules.tags(SeriesInfo { name: "", service: None, is_additive: true }, &mut texts);
        let mut metadata: Metadata<'_> = metadata;
        metadata.help = texts.first().map_or("", |(_, help)| help.as_str());
        metadata.write(&mut kept);
    })?;
    Ok(kept)
}

/// Whether rules leave a label alone: the metric's name, or the number of a bucket or a quantile. A pattern for card
/// numbers would match `0.3000000000000004`.
fn is_spared((name, value): &(&str, &str)) -> bool {
    *name == NAME || (matches!(*name, "le" | "quantile") && value.parse::<f64>().is_ok())
}

/// Appends a series to a request, with the labels that the rules leave.
fn redact_series(series: &Series<'_>, rules: &dyn Redactor, to: &mut Vec<u8>) -> Result<(), Malformed> {
    let (spared, others): (Vec<_>, Vec<_>) = series.labels.iter().copied().partition(is_spared);
    let mut tags = Vec::from_iter(others.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
    let service = Some(series.label("job"));
    rules.tags(SeriesInfo { name: series.label(NAME), service, is_additive: false }, &mut tags);

    let mut labels = Vec::from_iter(tags.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    labels.extend(spared);
    labels.sort_unstable();
    series.write(&labels, to)
}
