//! Builds a [tally](metlog_catalog::tally). The counts come either from the rows, or from the counts that an object's
//! search index keeps for each row group (the type [`Tally`]).
//!
//! Messages are counted by type, logger, severity and service, in four groupings:
//!
//! | grouping | time unit | also by |
//! |---|---|---|
//! | `Hours` | hour | |
//! | `Minutes` | minute | |
//! | `Hosts` | hour | hostname |
//! | `Tokens` | hour | token |
use super::decode::Decoder;
use super::encode::config;
use crate::error::Result;
use arrow::array::{
    Array, ArrayRef, AsArray, Int32Array, Int64Array, MapBuilder, MapFieldNames, RecordBatch, StringArray,
    StringBuilder, TimestampMicrosecondArray,
};
use arrow::compute::filter_record_batch;
use arrow::compute::kernels::cmp::eq;
use arrow::datatypes::{Int32Type, Int64Type, TimestampMicrosecondType};
use bytes::Bytes;
use metlog_catalog::search::tally::{Detail, Tally, TallyColumn, Value};
use metlog_catalog::tally::{GROUPING, Grouping, ROWS, SERVICE, schema};
use metlog_model::table::Table;
use metlog_model::time::{Hour, MINUTE};
use metlog_store::checksum::finish_parquet;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// A grouping is left out of the tally once its groups take this much memory, which happens at about 100,000 groups.
const GROUPING_BYTES_MAX: usize = 16 << 20;

/// The values that the messages of one group have in common. `T` is a borrowed or owned string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Group<T> {
    /// The start of the group's minute or hour, in µs.
    start: i64,
    kind: T,
    logger: T,
    severity: i32,
    service: Option<T>,
    hostname: T,
    token: Option<T>,
}

impl Group<&str> {
    fn owned(self) -> Group<Box<str>> {
        Group {
            start: self.start,
            kind: self.kind.into(),
            logger: self.logger.into(),
            severity: self.severity,
            service: self.service.map(Box::from),
            hostname: self.hostname.into(),
            token: self.token.map(Box::from),
        }
    }

    fn owned_bytes(self) -> usize {
        let texts = [self.kind, self.logger, self.hostname].into_iter().chain(self.service).chain(self.token);
        size_of::<Group<Box<str>>>() + texts.map(str::len).sum::<usize>()
    }
}

/// Returns the groups of a row group's tally with their counts. Returns `None` if that tally lacks a column that a
/// [`Counter`] groups by, or has only part of the column's values.
fn groups_in(tally: &Tally) -> Option<Vec<(Group<&str>, u64)>> {
    fn text(column: &TallyColumn, group: usize) -> Option<&str> {
        if let Value::Text(text) = &column.values[column.code(group) as usize] { Some(text) } else { None }
    }
    let column = |name: &str, key: Option<&str>| {
        let column = tally.columns.iter().find(|it| it.name == name && it.key.as_deref() == key)?;
        (column.detail == Detail::Whole && !column.values.contains(&Value::Unknown)).then_some(column)
    };
    let kinds = column("type", None)?;
    let loggers = column("logger", None)?;
    let severities = column("severity", None)?;
    let services = column("fields", Some(SERVICE))?;
    let hostnames = column("hostname", None)?;
    let counted = |at: usize| {
        let group = Group {
            start: start_of_minute(tally.earliest[at]),
            kind: text(kinds, at)?,
            logger: text(loggers, at)?,
            severity: text(severities, at)?.parse().ok()?,
            service: text(services, at),
            hostname: text(hostnames, at)?,
            token: None,
        };
        Some((group, u64::from(tally.counts[at])))
    };
    (0..tally.counts.len()).map(counted).collect()
}

fn start_of_minute(time: i64) -> i64 {
    time - time.rem_euclid(MINUTE)
}

/// The message counts of one grouping.
#[derive(Default)]
struct Counts {
    groups: BTreeMap<Group<Box<str>>, u64>,
    bytes: usize,
}

impl Counts {
    fn is_given_up(&self) -> bool {
        self.bytes > GROUPING_BYTES_MAX
    }

    fn add(&mut self, group: Group<&str>, rows: u64) {
        if self.is_given_up() {
            return self.groups.clear();
        }
        let count = self.groups.entry(group.owned()).or_default();
        if *count == 0 {
            self.bytes += group.owned_bytes();
        }
        *count += rows;
    }

    fn batch(&self, grouping: Grouping) -> Result<RecordBatch> {
        let groups = || self.groups.keys();
        let names = MapFieldNames { entry: "key_value".into(), key: "key".into(), value: "value".into() };
        let mut fields = MapBuilder::new(Some(names), StringBuilder::new(), StringBuilder::new());
        for group in groups() {
            if let Some(service) = &group.service {
                fields.keys().append_value(SERVICE);
                fields.values().append_value(service);
            }
            fields.append(true)?;
        }
        let columns: Vec<ArrayRef> = vec![
            Arc::new(TimestampMicrosecondArray::from_iter_values(groups().map(|it| it.start)).with_timezone("UTC")),
            Arc::new(StringArray::from_iter_values(groups().map(|it| &*it.kind))),
            Arc::new(StringArray::from_iter_values(groups().map(|it| &*it.logger))),
            Arc::new(Int32Array::from_iter_values(groups().map(|it| it.severity))),
            Arc::new(StringArray::from_iter_values(groups().map(|it| &*it.hostname))),
            Arc::new(fields.finish()),
            Arc::new(StringArray::from_iter(groups().map(|it| it.token.as_deref()))),
            Arc::new(Int32Array::from_value(grouping as i32, self.groups.len())),
            Arc::new(Int64Array::from_iter_values(self.groups.values().map(|rows| rows.cast_signed()))),
        ];
        Ok(RecordBatch::try_new(schema(), columns)?)
    }
}

/// A tally that is not stored yet.
pub(crate) struct EncodedTally {
    pub(crate) content: Bytes,
    pub(crate) groupings: Vec<i32>,
}

/// Counts the messages of one hour.
pub(crate) trait Counter {
    /// Adds all messages of an object.
    fn add_object(&mut self, object: Bytes) -> Result<()>;
    /// Adds an object's messages from the tallies of its row groups. These tallies do not count the column `tokens` (a
    /// message's list of labels), so call this only if that column is empty in every row. If any tally has too little
    /// detail, nothing is added and the result is false.
    fn add_row_groups(&mut self, tallies: &[Tally]) -> bool;
    fn finish(&self) -> Result<EncodedTally>;
}

/// The [`Counter`] for Parquet.
pub(super) struct GroupCounter {
    by_grouping: [Counts; Grouping::ALL.len()],
    compression_level: i32,
}

impl GroupCounter {
    pub(super) fn new(compression_level: i32) -> GroupCounter {
        GroupCounter { by_grouping: Default::default(), compression_level }
    }

    /// Adds `rows` messages of one minute to all groupings except `Tokens`.
    fn add(&mut self, group: Group<&str>, rows: u64) {
        let start = Hour::of(group.start).start();
        self.by_grouping[Grouping::Hours as usize].add(Group { start, hostname: "", ..group }, rows);
        self.by_grouping[Grouping::Minutes as usize].add(Group { hostname: "", ..group }, rows);
        self.by_grouping[Grouping::Hosts as usize].add(Group { start, ..group }, rows);
    }

    fn add_rows(&mut self, rows: &RecordBatch) {
        let times = rows["timestamp"].as_primitive::<TimestampMicrosecondType>();
        let kinds = rows["type"].as_string::<i32>();
        let loggers = rows["logger"].as_string::<i32>();
        let severities = rows["severity"].as_primitive::<Int32Type>();
        let hostnames = rows["hostname"].as_string::<i32>();
        let fields = rows["fields"].as_map();
        let keys = fields.keys().as_string::<i32>();
        let values = fields.values().as_string::<i32>();
        let lists = rows["tokens"].as_list::<i32>();
        let tokens = lists.values().as_string::<i32>();
        // Count the batch with borrowed texts first. A batch has few groups, so texts are then copied once for each
        // group instead of once for each row.
        let mut of_messages: HashMap<Group<&str>, u64> = HashMap::new();
        let mut of_tokens: HashMap<Group<&str>, u64> = HashMap::new();
        for row in 0..rows.num_rows() {
            let items = |offsets: &[i32]| offsets[row] as usize..offsets[row + 1] as usize;
            let service = items(fields.value_offsets()).find(|at| keys.value(*at) == SERVICE);
            let group = Group {
                start: start_of_minute(times.value(row)),
                kind: kinds.value(row),
                logger: loggers.value(row),
                severity: severities.value(row),
                service: service.filter(|at| values.is_valid(*at)).map(|at| values.value(at)),
                hostname: hostnames.value(row),
                token: None,
            };
            *of_messages.entry(group).or_default() += 1;
            for at in items(lists.value_offsets()) {
                let token = tokens.is_valid(at).then(|| tokens.value(at));
                let start = Hour::of(group.start).start();
                *of_tokens.entry(Group { start, hostname: "", token, ..group }).or_default() += 1;
            }
        }
        for (group, count) in of_messages {
            self.add(group, count);
        }
        for (group, count) in of_tokens {
            self.by_grouping[Grouping::Tokens as usize].add(group, count);
        }
    }
}

impl Counter for GroupCounter {
    fn add_object(&mut self, object: Bytes) -> Result<()> {
        let decoder = Decoder::open(Table::Messages.schema(), object)?;
        let decoder = decoder.only(|column| column == "tokens" || schema().column_with_name(column).is_some());
        for rows in decoder.read(decoder.groups()) {
            self.add_rows(&rows?);
        }
        Ok(())
    }

    fn add_row_groups(&mut self, tallies: &[Tally]) -> bool {
        let Some(groups) = tallies.iter().map(groups_in).collect::<Option<Vec<_>>>() else { return false };
        for (group, rows) in groups.into_iter().flatten() {
            self.add(group, rows);
        }
        true
    }

    /// Encodes the tally. Each grouping gets its own row groups, so that a query can skip the other groupings.
    fn finish(&self) -> Result<EncodedTally> {
        let mut writer = writer(self.compression_level)?;
        let mut groupings = Vec::new();
        for (grouping, counts) in Grouping::ALL.into_iter().zip(&self.by_grouping) {
            if !counts.is_given_up() {
                writer.write(&counts.batch(grouping)?)?;
                writer.flush()?;
                groupings.push(grouping as i32);
            }
        }
        Ok(EncodedTally { content: finish_parquet(writer)?, groupings })
    }
}

/// Combines the tallies of several hours into one. Only the groupings that all parts have are kept.
pub(super) fn combine_tallies(parts: &[EncodedTally], compression_level: i32) -> Result<EncodedTally> {
    let mut groupings = Grouping::ALL.map(|grouping| grouping as i32).to_vec();
    groupings.retain(|grouping| parts.iter().all(|part| part.groupings.contains(grouping)));
    let decoders =
        parts.iter().map(|part| Decoder::open(schema(), part.content.clone())).collect::<Result<Vec<_>>>()?;
    let mut writer = writer(compression_level)?;
    for grouping in &groupings {
        for rows in decoders.iter().flat_map(|decoder| decoder.read(decoder.groups())) {
            let rows = rows?;
            let is_wanted = eq(&rows[GROUPING], &Int32Array::new_scalar(*grouping))?;
            writer.write(&filter_record_batch(&rows, &is_wanted)?)?;
        }
        writer.flush()?;
    }
    Ok(EncodedTally { content: finish_parquet(writer)?, groupings })
}

/// Returns the total counts of a stored tally, by the number of the grouping and by the hour.
pub(crate) fn tallied_rows(tally: Bytes) -> Result<BTreeMap<i32, BTreeMap<Hour, u64>>> {
    let decoder = Decoder::open(schema(), tally)?.only(|column| ["timestamp", GROUPING, ROWS].contains(&column));
    let mut sums: BTreeMap<i32, BTreeMap<Hour, u64>> = BTreeMap::new();
    for groups in decoder.read(decoder.groups()) {
        let groups = groups?;
        let starts = groups["timestamp"].as_primitive::<TimestampMicrosecondType>();
        let groupings = groups[GROUPING].as_primitive::<Int32Type>();
        let rows = groups[ROWS].as_primitive::<Int64Type>();
        for at in 0..groups.num_rows() {
            let of_grouping = sums.entry(groupings.value(at)).or_default();
            *of_grouping.entry(Hour::of(starts.value(at))).or_default() += rows.value(at).unsigned_abs();
        }
    }
    Ok(sums)
}

fn writer(compression_level: i32) -> Result<ArrowWriter<Vec<u8>>> {
    let config = config(compression_level);
    let properties = WriterProperties::builder()
        .set_compression(config.compression()?)
        .set_max_row_group_row_count(Some(config.row_group_rows));
    Ok(ArrowWriter::try_new(Vec::new(), schema(), Some(properties.build()))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::read;

    fn tally_of_hosts(hosts: usize) -> EncodedTally {
        let mut counter = GroupCounter::new(1);
        for host in 0..hosts {
            let name = format!("{host}{}", "x".repeat(GROUPING_BYTES_MAX / 8));
            let hostname = name.as_str();
            counter.add(Group { start: 0, kind: "", logger: "", severity: 6, service: None, hostname, token: None }, 2);
        }
        counter.finish().unwrap()
    }

    #[test]
    fn a_grouping_with_too_many_groups_is_left_out_of_its_hour_and_its_day() {
        let hours = [tally_of_hosts(1), tally_of_hosts(10)];
        assert_eq!(hours[0].groupings, [0, 1, 2, 3]);
        assert_eq!(hours[1].groupings, [0, 1, 3]);
        let day = combine_tallies(&hours, 1).unwrap();
        assert_eq!(day.groupings, [0, 1, 3]);
        assert_eq!(read(day.content)["rows"].to_data(), Int64Array::from(vec![2, 20, 2, 20]).to_data());
    }
}
