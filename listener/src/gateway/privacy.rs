//! Applies a gateway's privacy rules to a forwarded segment.
//!
//! Most rows are covered as the gateway's own input is: the datagrams are rewritten before they are decoded. That cannot
//! work for the table `metrics`. Its rows also depend on the segment's start state, which has the host's open window,
//! gauges and running totals under their original tags. So those rows are decoded as they were sent, and their tags are
//! covered afterwards.
use crate::journal::record::{Builder, Opened, Record, code};
use arrow::array::{Array, ArrayRef, AsArray, MapArray, MapBuilder, MapFieldNames, RecordBatch, StringBuilder};
use arrow::error::ArrowError;
use metlog_formats::{Redactor, SeriesInfo, streams};
use metlog_model::sent;
use metlog_model::streams::expand;
use metlog_model::window::MetricKind;
use metlog_rules::privacy::{self, Action, Rule};
use metlog_rules::{Buffers, Fields, Rewriter, Rules, Settings};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// The key of the digests that keep a host's masked series apart. It is a hash of the host's token, which all gateways
/// know, and nobody who can only read the warehouse.
pub(crate) type SeriesKey = [u8; 32];

/// The privacy rules for the rows of forwarding hosts.
#[derive(Debug)]
pub(crate) struct Privacy {
    rules: Rules,
    /// The rules that can make different values equal: all but the hashes.
    merging: privacy::Rules,
}

impl Privacy {
    /// Returns `None` if no rule applies. If `hosts_have_rules`, hashes are left to the hosts, because the hash of a hash
    /// would not equal the value's hash in other rows.
    pub(super) fn new(all: &[Rule], hosts_have_rules: bool) -> Option<Privacy> {
        let merging = Vec::from_iter(all.iter().filter(|rule| !matches!(rule.action, Action::Hash(_))).cloned());
        let rules = Rules::new(if hosts_have_rules { &merging } else { all }, &Settings::default());
        (!rules.is_empty()).then(|| Privacy { rules, merging: privacy::Rules::new(merging) })
    }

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

        let parts = MapFieldNames { entry: "key_value".into(), key: "key".into(), value: "value".into() };
        let mut column = MapBuilder::new(Some(parts), StringBuilder::new(), StringBuilder::new());
        for row in 0..rows.num_rows() {
            let values = texts_at(tags, tags.values(), row).map(str::to_owned);
            let sent = Fields::from_iter(texts_at(tags, tags.keys(), row).map(str::to_owned).zip(values));
            let mut covered = sent.clone();
            // `kept_apart` does what the rules would do for other series, without adding a tag.
            let series = SeriesInfo { name: names.value(row), service: None, is_additive: true };
            self.rules.privacy.tags(series, &mut covered);

            // Readers add up the rows of equal statsd counters and timers. Other series must stay apart.
            let is_of_otlp = texts_at(details, details.keys(), row).any(|name| name.starts_with(sent::PREFIX));
            let is_added = [MetricKind::Counter.name(), MetricKind::Timer.name()].contains(&kinds.value(row));
            if covered != sent && (is_of_otlp || !is_added) {
                covered = self.kept_apart(series, &sent, &covered, key);
            }

            for (name, value) in &covered {
                column.keys().append_value(name);
                column.values().append_value(value);
            }
            column.append(true)?;
        }

        let mut columns = rows.columns().to_vec();
        columns[rows.schema().index_of("tags")?] = Arc::new(column.finish());
        RecordBatch::try_new(rows.schema(), columns)
    }

    /// The `covered` tags, with a digest of the series after each value that a rule has masked or dropped. Every key
    /// stays, because the row of an OTLP point describes its tags by their positions.
    fn kept_apart(&self, series: SeriesInfo<'_>, sent: &Fields, covered: &Fields, key: &SeriesKey) -> Fields {
        let mut merged = sent.clone();
        self.merging.tags(series, &mut merged);

        // 0xff separates the texts, because that byte never occurs in UTF-8.
        let texts = sent.iter().flat_map(|(name, value)| [name, value]);
        let digest = texts
            .fold(Sha256::new().chain_update(key), |hasher, text| hasher.chain_update(text).chain_update([0xff_u8]));
        let digest = digest.finalize();
        let digest = u64::from_be_bytes(std::array::from_fn(|at| digest[at]));

        let tag = |sent: &(String, String)| {
            let (name, _) = sent;
            let value = covered.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value.as_str());
            let is_distinct = covered.contains(sent) || merged.contains(sent);
            (name.clone(), if is_distinct { value.to_owned() } else { format!("{value}{digest:016x}") })
        };
        sent.iter().map(tag).collect()
    }
}

/// The texts in one row of a map, given the map's keys or its values.
fn texts_at<'m>(map: &MapArray, texts: &'m ArrayRef, row: usize) -> impl Iterator<Item = &'m str> + use<'m> {
    let offsets = map.value_offsets();
    let entries = if map.is_null(row) { 0..0 } else { offsets[row] as usize..offsets[row + 1] as usize };
    let texts = texts.as_string::<i32>();
    entries.map(move |at| texts.value(at))
}
