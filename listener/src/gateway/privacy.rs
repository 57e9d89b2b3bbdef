//! Applies a gateway's privacy rules to a forwarded segment.
//!
//! Most rows are covered as the gateway's own input is: the datagrams are rewritten before they are decoded. That cannot
//! work for the table `metrics`. Its rows also depend on the segment's start state, which has the host's open window,
//! gauges and running totals under their original tags. So those rows are decoded as they were sent, and their tags are
//! covered afterwards.
use crate::journal::record::{Builder, Opened, Record, code};
use arrow::array::{
    Array, ArrayRef, AsArray, MapArray, MapBuilder, MapFieldNames, RecordBatch, StringArray, StringBuilder, StructArray,
};
use arrow::error::ArrowError;
use metlog_formats::{Redactor, SeriesInfo, streams};
use metlog_model::sent;
use metlog_model::streams::expand;
use metlog_model::window::MetricKind;
use metlog_rules::privacy::{self, Rule};
use metlog_rules::{Buffers, Fields, Rewriter, Rules, Settings};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// The key of the tag that keeps a host's masked series apart. It is a hash of the host's token, which all gateways
/// know, and nobody who can only read the warehouse.
pub(crate) type SeriesKey = [u8; 32];

/// How many variants of the rules are kept compiled. Hosts usually differ only while a change is rolled out.
const VARIANTS_MAX: usize = 16;

/// A gateway's privacy rules, in a variant for each set of them that hosts apply themselves.
#[derive(Debug)]
pub(crate) struct Variants {
    rules: Vec<Rule>,
    /// By the fingerprints of the rules that are repeated.
    compiled: Mutex<HashMap<Vec<String>, Arc<Privacy>>>,
}

impl Variants {
    /// Returns `None` if there are no rules.
    pub(super) fn new(rules: &[Rule]) -> Option<Variants> {
        (!rules.is_empty()).then(|| Variants { rules: rules.to_vec(), compiled: Mutex::default() })
    }

    /// The rules for a segment whose host has applied those with these fingerprints. A host that does not say is taken
    /// to have them all, since its release covered a host's rows only by the host's rules.
    pub(super) fn after(&self, applied: Option<&[String]>) -> Arc<Privacy> {
        let all = self.rules.iter().filter_map(Rule::fingerprint);
        let repeated = Vec::from_iter(all.filter(|rule| applied.is_none_or(|applied| applied.contains(rule))));

        let mut compiled = self.compiled.lock();
        if compiled.len() > VARIANTS_MAX {
            compiled.clear();
        }
        let variant = compiled.entry(repeated).or_insert_with_key(|repeated| {
            let mut rules = Rules::new(&[], &Settings::default());
            rules.privacy = Arc::new(privacy::Rules::new(self.rules.clone()).repeating(repeated));
            Arc::new(Privacy { rules })
        });
        Arc::clone(variant)
    }
}

/// The privacy rules for the rows of one segment.
#[derive(Debug)]
pub(crate) struct Privacy {
    rules: Rules,
}

impl Privacy {
    /// The records that the gateway would have journaled, had it received the datagrams of this record itself.
    pub(super) fn rewrite(&self, record: &Record<'_>, key: &SeriesKey, buffers: &mut Buffers) -> Vec<Builder> {
        let Opened { constants, positions, input } = record.open();
        let constants = Fields::from_iter(constants.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
        let constants = self.rules.constants(None, &constants);

        let mut first = Builder::default();
        match positions {
            Some(positions) => {
                first.begin_with(if input.code == streams::CODE { code::LOGS } else { code::FILES }, &constants);
                first.datagram(positions);
            }
            None => first.begin_with(input.code, &constants),
        }

        // There are only privacy rules, so the rewriter holds no message back for `finish`.
        let mut rewriter = Rewriter::new(&self.rules, &constants, record.received_at, buffers).with_series_key(key);
        let mut moved = Vec::new();
        for datagram in input.datagrams() {
            match rewriter.rewrite(input.code, datagram) {
                Some(rewritten) => {
                    rewritten.kept.iter().for_each(|kept| first.datagram(kept));
                    moved.extend(rewritten.moved);
                }
                None => first.datagram(datagram),
            }
        }

        let mut records = vec![first];
        for run in moved.chunk_by(|(a, _), (b, _)| a == b) {
            let mut next = Builder::default();
            next.begin_with(run[0].0, &constants);
            run.iter().for_each(|(_, datagram)| next.datagram(datagram));
            records.push(next);
        }
        records
    }

    /// Covers the tags in a batch of `metrics`.
    pub(super) fn cover_series(&self, rows: &RecordBatch, key: &SeriesKey) -> Result<RecordBatch, ArrowError> {
        let rows = expand(rows)?;
        let missing = || ArrowError::SchemaError("a column of metrics is missing".to_owned());
        let texts = |name| rows.column_by_name(name).and_then(|it| it.as_string_opt::<i32>()).ok_or_else(missing);
        let map = |name| rows.column_by_name(name).and_then(|it| it.as_map_opt()).ok_or_else(missing);
        let (names, kinds, tags, details) = (texts("name")?, texts("kind")?, map("tags")?, map("percentiles")?);

        let rules = self.rules.privacy.for_input(None, Some(key.as_slice()));
        let parts = MapFieldNames { entry: "key_value".into(), key: "key".into(), value: "value".into() };
        let mut covered_tags = MapBuilder::new(Some(parts), StringBuilder::new(), StringBuilder::new());
        let mut detail_keys = Vec::from_iter(texts_of(details.keys(), 0..details.keys().len()).map(Cow::Borrowed));
        for row in 0..rows.num_rows() {
            let texts = |column| texts_of(column, entries(tags, row)).map(str::to_owned);
            let sent = Fields::from_iter(texts(tags.keys()).zip(texts(tags.values())));
            let description = entries(details, row).find(|at| detail_keys[*at].starts_with(sent::PREFIX));

            // Readers add up the rows of equal statsd counters and timers. Other series must stay apart.
            let is_summed = [MetricKind::Counter.name(), MetricKind::Timer.name()].contains(&kinds.value(row));
            let is_additive = is_summed && description.is_none();
            let mut covered = sent.clone();
            rules.tags(SeriesInfo { name: names.value(row), service: None, is_additive }, &mut covered);
            covered.sort_unstable();

            if let Some(at) = description
                && covered != sent
            {
                detail_keys[at] = Cow::Owned(with_sources_of(&detail_keys[at], &sent, &covered));
            }
            for (name, value) in &covered {
                covered_tags.keys().append_value(name);
                covered_tags.values().append_value(value);
            }
            covered_tags.append(true)?;
        }

        let mut columns = rows.columns().to_vec();
        columns[rows.schema().index_of("tags")?] = Arc::new(covered_tags.finish());
        let detail_keys = StringArray::from_iter_values(detail_keys);
        columns[rows.schema().index_of("percentiles")?] = Arc::new(with_keys(details, detail_keys)?);
        RecordBatch::try_new(rows.schema(), columns)
    }
}

/// Adapts the key of a [`sent::Description`], which has a letter for each of the `sent` tags, to the `covered` ones. A
/// tag that the rules have added counts as an attribute of the point.
fn with_sources_of(description: &str, sent: &Fields, covered: &Fields) -> String {
    let [prefix, metric_type, temporality, letters, numbers] = Vec::from_iter(description.splitn(5, '.'))[..] else {
        return description.to_owned();
    };
    let sources = HashMap::<_, _>::from_iter(sent.iter().map(|(name, _)| name).zip(letters.chars()));
    let letters = String::from_iter(covered.iter().map(|(name, _)| sources.get(name).copied().unwrap_or('p')));
    [prefix, metric_type, temporality, letters.as_str(), numbers].join(".")
}

/// The map with other keys in place of its own.
fn with_keys(map: &MapArray, keys: StringArray) -> Result<MapArray, ArrowError> {
    let (field, offsets, entries, nulls, is_sorted) = map.clone().into_parts();
    let columns: Vec<ArrayRef> = vec![Arc::new(keys), Arc::clone(map.values())];
    let entries = StructArray::try_new(entries.fields().clone(), columns, None)?;
    MapArray::try_new(field, offsets, entries, nulls, is_sorted)
}

/// The positions of a row's entries among the keys and values of a map.
fn entries(map: &MapArray, row: usize) -> Range<usize> {
    let offsets = map.value_offsets();
    if map.is_null(row) { 0..0 } else { offsets[row] as usize..offsets[row + 1] as usize }
}

fn texts_of(column: &ArrayRef, positions: Range<usize>) -> impl Iterator<Item = &str> {
    let texts = column.as_string::<i32>();
    positions.map(move |at| texts.value(at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::wire::Message;
    use metlog_rules::privacy::{Action, Target};

    #[test]
    fn a_hash_is_spared_if_the_host_names_the_rule_or_is_too_old_to_name_any() {
        let target = Target::Fields("email".parse().unwrap());
        let rule = Rule { r#type: None, logger: None, service: None, target, action: Action::Hash(b"pepper".into()) };
        let variants = Variants::new(&[rule]).unwrap();
        let is_spared = |value: &str, applied: Option<&[String]>| {
            let mut message = Message { fields: vec![("email".into(), value.into())], ..Message::default() };
            variants.after(applied).rules.privacy.message(&mut message).unwrap();
            message.fields[0].1 == value
        };

        // The rule's fingerprint as journals have it.
        let named = ["97280a89c043c6422ce7ed4c2a3610f9".to_owned()];
        let hosts = [Some(&named[..]), None, Some(&[][..])];
        assert_eq!(hosts.map(|applied| is_spared(&"a".repeat(32), applied)), [true, true, false]);
        assert_eq!(hosts.map(|applied| is_spared("ann@example.org", applied)), [false; 3]);
    }
}
