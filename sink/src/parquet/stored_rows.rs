//! Compares the rows of a batch with the rows in the warehouse. This is needed only for the few segments that a
//! restored or cloned data directory may share with the original.
//!
//! A `Tally` counts the batch's rows by time and hash, and each matching stored row subtracts one. For a batch with the
//! rows a, a and b, and a stored object with a and c, the rows a and b are left to store, and the object is known to
//! have another row.
//!
//! The comparison has three steps:
//!
//! 1. `candidates` lists the objects that may hold the batch's rows. Those are compacted objects, which a compactor
//!    wrote from the objects of listeners, and objects that have the batch's segment number.
//! 2. `match_objects` reads the candidates, and subtracts their rows from the tally.
//! 3. `Tally::unmatched` picks the remaining rows out of the batch.
//!
//! Objects are read one row group at a time, and only where their times overlap the batch's.
//!
//! An object's key has a table, a partition, a listener's name and a segment. A batch's `HOURS_MAX` largest hours
//! always get an object each, and its other hours may share one in the unknown partition.
use super::objects::HOURS_MAX;
use super::put::ObjectWriter;
use crate::{Batch, SinkError, in_background};
use arrow::array::{Array, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use bytes::Bytes;
use futures::TryStreamExt;
use metlog_model::object_path::{COPIES, GUARDS, MERGED, ObjectPath, Partition};
use metlog_model::table::{Definition, Table};
use metlog_model::time::Hour;
use metlog_store::MOVED;
use metlog_store::checksum::{Checksums, Damage, Tail, tail_start};
use metlog_writer::order::times;
use object_store::{ObjectMeta, ObjectStore};
use parquet::DecodeResult;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use parquet::arrow::push_decoder::ParquetPushDecoderBuilder;
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataPushDecoder, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// In a table of aggregates, this column and the table's key together identify one window of one series.
const TAGS: &str = "tags";

/// When two rows count as the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Match {
    /// Two rows match if all their values are equal.
    Row,
    /// Two rows match if all their values are equal, or if they aggregate the same series and window.
    Series,
}

/// The batch without the rows that are already stored, in merged objects or under other names for the same segment.
pub(crate) async fn unstored_rows(writer: &ObjectWriter, batch: &Batch, matching: Match) -> Result<Batch, SinkError> {
    // A statsd window that is open when a segment is sealed is stored with the next segment, so look there too.
    let last_segment = match matching {
        Match::Series => batch.segment.saturating_add(1),
        Match::Row => batch.segment,
    };
    let segments = batch.segment..=last_segment;
    let mut unstored = batch.clone();
    for (table, rows) in batch.rows.iter().filter(|(table, _)| batch.row_count(*table) > 0) {
        let hours = hours(table, rows)?;
        let is_candidate = |path: &ObjectPath| may_hold_rows(path, batch, &segments, hours.len());
        let objects = candidates(writer, table, &hours, &is_candidate).await?;
        if !objects.is_empty() {
            let tally = match_objects(writer, table, rows, matching, &objects).await?;
            let rows = rows.clone();
            unstored.rows[table] = in_background(move || tally.unmatched(&rows).map_err(SinkError::retry)).await?;
        }
    }
    Ok(unstored)
}

/// Whether an object may hold rows of `batch` that must not be stored again. `segments` are the numbers under which the
/// rows may have been stored, and `hour_count` is how many hours the batch has in the object's table.
fn may_hold_rows(path: &ObjectPath, batch: &Batch, segments: &RangeInclusive<u64>, hour_count: usize) -> bool {
    // In a compacted object's key, one of these words stands in place of a listener's name: `MERGED` for merged
    // objects, and `MOVED` for rows that were moved out of the unknown partition.
    let is_compacted = [MERGED, MOVED].contains(&path.listener.as_str());
    if is_compacted {
        return true;
    }
    // Skip the objects of this listener's own earlier attempt, so that their rows stay in the batch and get indexed.
    // The exception is a batch with more than `HOURS_MAX` hours, whose remaining rows might be split differently among
    // objects than in the earlier attempt.
    if path.listener == *batch.listener && hour_count <= HOURS_MAX {
        return false;
    }
    segments.contains(&path.segment)
}

/// True if all rows of these objects are among `rows`, so that overwriting them loses nothing.
pub(super) async fn includes(
    writer: &ObjectWriter,
    table: Table,
    rows: &[RecordBatch],
    matching: Match,
    objects: &[ObjectMeta],
) -> Result<bool, SinkError> {
    Ok(objects.is_empty() || !match_objects(writer, table, rows, matching, objects).await?.has_other_rows)
}

/// The partitions that the rows would be stored in. If there are very many, only some are returned.
pub(crate) fn likely_partitions(table: Table, rows: &[RecordBatch]) -> Result<Vec<Partition>, SinkError> {
    let hours = hours(table, rows)?;
    let mut partitions = Vec::from_iter(hours.iter().copied().take(HOURS_MAX).map(Partition::Hour));
    // Hours that get no object of their own share one in the unknown partition.
    if hours.len() > HOURS_MAX {
        partitions.push(Partition::Unknown);
    }
    Ok(partitions)
}

/// The hours in which the rows' times lie.
fn hours(table: Table, rows: &[RecordBatch]) -> Result<BTreeSet<Hour>, SinkError> {
    let mut hours = BTreeSet::new();
    for rows in rows {
        let times = times(rows, table.definition().time).map_err(SinkError::set_aside)?;
        hours.extend(times.chunk_by(|a, b| Hour::of(*a) == Hour::of(*b)).map(|run| Hour::of(run[0])));
    }
    Ok(hours)
}

/// Lists the table's objects that may have rows of these hours, and returns those that `is_candidate` accepts.
async fn candidates(
    writer: &ObjectWriter,
    table: Table,
    hours: &BTreeSet<Hour>,
    is_candidate: &(impl Fn(&ObjectPath) -> bool + Sync),
) -> Result<Vec<ObjectMeta>, SinkError> {
    let store = writer.store();
    let directory = |partition: Partition| format!("{}/{}", table.name(), partition.folder());
    // The directories that remain to be listed. With very many hours, one listing of the table replaces theirs.
    let mut directories: Vec<String> = if hours.len() > HOURS_MAX {
        vec![table.name().to_owned()]
    } else {
        hours.iter().copied().map(Partition::Hour).chain([Partition::Unknown]).map(directory).collect()
    };
    let mut guarded_partitions = BTreeSet::new();
    let mut objects = Vec::new();
    while let Some(listed) = directories.pop() {
        let mut listing = store.objects.list(Some(&store.path(&listed)));
        while let Some(object) = writer.in_time(listing.try_next()).await?.map_err(SinkError::retry)? {
            let key = writer.key_of(&object);
            // `COPIES` is the directory in which merged objects wait until they replace their inputs. An object there
            // has an ordinary key after that prefix.
            let key = key.strip_prefix(COPIES).map_or(key, |key| key.trim_start_matches('/'));
            let Some(path) = ObjectPath::parse(key) else { continue };
            if path.partition.hour().is_some_and(|hour| !hours.contains(&hour)) {
                continue;
            }
            if GUARDS.contains(&path.listener.as_str()) {
                // A guard says that the partition's objects are being replaced. The listing may then miss both the old
                // and the new objects, so also list the partition's directory under `COPIES`.
                let is_first_guard = guarded_partitions.insert(path.partition);
                if is_first_guard {
                    directories.push(format!("{COPIES}/{}", directory(path.partition)));
                }
            } else if is_candidate(&path) {
                objects.push(object);
            }
        }
    }
    Ok(objects)
}

/// Counts `rows` in a tally, and subtracts the rows of each object.
async fn match_objects(
    writer: &ObjectWriter,
    table: Table,
    rows: &[RecordBatch],
    matching: Match,
    objects: &[ObjectMeta],
) -> Result<Tally, SinkError> {
    let rows = rows.to_vec();
    let mut tally =
        in_background(move || Tally::new(table.definition(), &rows, matching).map_err(SinkError::retry)).await?;
    for object in objects {
        match match_object(writer, object, &mut tally).await {
            Ok(()) => (),
            Err(ReadError::Store(error)) => return Err(error),
            Err(ReadError::Damaged(error)) => {
                tracing::warn!("parquet: {} is unreadable, so its rows count as missing: {error}", object.location);
                tally.has_other_rows = true;
            }
        }
    }
    Ok(tally)
}

/// Why an object was not read. A failure of the store fails the comparison, and a damaged object is skipped.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Store(#[from] SinkError),
    #[error(transparent)]
    Damaged(#[from] ParquetError),
}

impl From<Damage> for ReadError {
    fn from(damage: Damage) -> ReadError {
        ReadError::Damaged(damage.into())
    }
}

/// Matches the rows of an object against the tally.
async fn match_object(writer: &ObjectWriter, object: &ObjectMeta, tally: &mut Tally) -> Result<(), ReadError> {
    let checksums = checksums(writer, object).await?;
    let metadata = Arc::new(read_footer(writer, object, &checksums).await?);
    let groups: Vec<usize> =
        (0..metadata.num_row_groups()).filter(|at| tally.overlaps(metadata.row_group(*at))).collect();
    // A row group that is skipped has none of the batch's times, so its rows are other rows.
    if groups.len() < metadata.num_row_groups() {
        tally.has_other_rows = true;
    }
    // The decoder does no I/O: it asks for byte ranges until it can return the next row group.
    let mut decoder = ParquetPushDecoderBuilder::try_new_decoder(metadata)?.with_row_groups(groups).build()?;
    loop {
        match decoder.try_next_reader()? {
            DecodeResult::NeedsData(ranges) => {
                decoder.push_ranges(ranges.clone(), read_ranges(writer, object, &checksums, &ranges).await?)?;
            }
            DecodeResult::Data(reader) => match_row_group(reader, tally).await?,
            DecodeResult::Finished => return Ok(()),
        }
    }
}

/// Decodes a row group on a blocking thread, and matches its rows against the tally.
async fn match_row_group(mut reader: ParquetRecordBatchReader, tally: &mut Tally) -> Result<(), ReadError> {
    // The tally moves to the thread, and comes back even if the rows cannot be decoded.
    let mut moved = std::mem::take(tally);
    let match_rows = move || {
        let outcome = reader.try_for_each(|rows| moved.match_with(&rows?));
        Ok((moved, outcome))
    };
    let (returned, outcome) = in_background(match_rows).await?;
    *tally = returned;
    outcome.map_err(ParquetError::from)?;
    Ok(())
}

/// Reads an object's Parquet metadata, which describes its row groups.
async fn read_footer(
    writer: &ObjectWriter,
    object: &ObjectMeta,
    checksums: &Checksums,
) -> Result<ParquetMetaData, ReadError> {
    let mut footer = ParquetMetaDataPushDecoder::try_new(object.size)?.with_page_index_policy(PageIndexPolicy::Skip);
    loop {
        match footer.try_decode()? {
            DecodeResult::NeedsData(ranges) => {
                footer.push_ranges(ranges.clone(), read_ranges(writer, object, checksums, &ranges).await?)?;
            }
            DecodeResult::Data(metadata) => return Ok(metadata),
            DecodeResult::Finished => return Err(ParquetError::General("it has no footer".to_owned()).into()),
        }
    }
}

/// Reads the checksums that metlog writes near an object's end, and reads further back if they start earlier than
/// expected.
async fn checksums(writer: &ObjectWriter, object: &ObjectMeta) -> Result<Checksums, ReadError> {
    let mut start = tail_start(object.size, 0);
    loop {
        let range = start..object.size;
        // The checksums are not known yet, so this read passes an empty set, which verifies nothing.
        let tail = read_ranges(writer, object, &Checksums::default(), &[range]).await?.concat();
        match Checksums::of_tail(&tail, object.size)? {
            Tail::Checked(checksums) => return Ok(checksums),
            Tail::StartsAt(earlier) => start = earlier,
        }
    }
}

/// Reads byte ranges of an object, and verifies the checksums that cover them.
async fn read_ranges(
    writer: &ObjectWriter,
    object: &ObjectMeta,
    checksums: &Checksums,
    ranges: &[Range<u64>],
) -> Result<Vec<Bytes>, ReadError> {
    if ranges.iter().any(|range| range.is_empty() || range.end > object.size) {
        return Err(ParquetError::General("its footer points outside it".to_owned()).into());
    }
    // A cover is a range widened to the blocks that have checksums.
    let covers: Vec<_> = ranges.iter().map(|range| checksums.cover(range)).collect();
    let parts = writer.in_time(writer.store().objects.get_ranges(&object.location, &covers)).await?;
    let mut checked = Vec::new();
    for ((range, cover), part) in ranges.iter().zip(covers).zip(parts.map_err(SinkError::retry)?) {
        if part.len() as u64 != cover.end - cover.start {
            return Err(SinkError::retry(format!("{} changed while it was read", object.location)).into());
        }
        checksums.check(cover.start, &part)?;
        // Cut the requested range out of its cover.
        let start = (range.start - cover.start) as usize;
        let end = (range.end - cover.start) as usize;
        checked.push(part.slice(start..end));
    }
    Ok(checked)
}

/// Identifies a row by its time and a hash of its values.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Key {
    time: i64,
    hash: u64,
}

/// A column whose values can be formatted as text.
struct TextColumn<'a> {
    name: &'a str,
    values: &'a dyn Array,
    formatter: ArrayFormatter<'a>,
}

/// Hashes the column's name and the value's text, for each value of a row that is not null.
fn hash_row(columns: &[TextColumn<'_>], row: usize) -> u64 {
    let mut hasher = DefaultHasher::new();
    for column in columns {
        if column.values.is_valid(row) {
            column.name.hash(&mut hasher);
            column.formatter.value(row).to_string().hash(&mut hasher);
        }
    }
    hasher.finish()
}

/// The rows of a batch that no stored row has matched yet.
#[derive(Default)]
struct Tally {
    /// The name of the table's time column.
    time: &'static str,
    /// The columns whose values are compared.
    columns: Vec<String>,
    /// The times of the batch's rows.
    times: BTreeSet<i64>,
    /// How many unmatched rows have each key.
    rows: HashMap<Key, usize>,
    /// True once a stored row has matched no row of the batch.
    has_other_rows: bool,
}

impl Tally {
    fn new(definition: &'static Definition, batches: &[RecordBatch], matching: Match) -> Result<Tally, ArrowError> {
        let mut columns: Vec<String> = definition.schema().fields().iter().map(|field| field.name().clone()).collect();
        // To match aggregates by series, compare only the columns that identify the series and the window.
        let has_aggregates = !definition.rows_are_facts;
        if matching == Match::Series && has_aggregates {
            columns.retain(|name| name == TAGS || definition.key.contains(&name.as_str()));
        }
        let mut tally = Tally { time: definition.time, columns, ..Tally::default() };
        for rows in batches {
            tally.times.extend(times(rows, tally.time)?);
            for key in tally.keys(rows)?.into_iter().flatten() {
                *tally.rows.entry(key).or_default() += 1;
            }
        }
        Ok(tally)
    }

    /// The key of each row. A row gets `None` if no row of the batch has its time, because then it cannot match.
    fn keys(&self, rows: &RecordBatch) -> Result<Vec<Option<Key>>, ArrowError> {
        let mut keys = Vec::with_capacity(rows.num_rows());
        for piece in metlog_model::streams::pieces(rows)? {
            keys.append(&mut self.keys_of_piece(&piece)?);
        }
        Ok(keys)
    }

    fn keys_of_piece(&self, rows: &RecordBatch) -> Result<Vec<Option<Key>>, ArrowError> {
        // Fields that are stored once for several rows are copied to each row, so that equal rows hash alike.
        let rows = &metlog_model::streams::expand(rows)?;
        // Hash each value as text, which is the same for every encoding. A column that an object lacks counts as null.
        let options = FormatOptions::default();
        let mut columns = Vec::new();
        for name in &self.columns {
            if let Some(column) = rows.column_by_name(name) {
                let formatter = ArrayFormatter::try_new(column.as_ref(), &options)?;
                columns.push(TextColumn { name, values: column.as_ref(), formatter });
            }
        }
        let times = times(rows, self.time)?;
        let key =
            |row: usize, time: i64| self.times.contains(&time).then(|| Key { time, hash: hash_row(&columns, row) });
        Ok(times.iter().enumerate().map(|(row, time)| key(row, *time)).collect())
    }

    /// Removes one unmatched row with this key. Returns false if there is none.
    fn take(&mut self, key: Option<Key>) -> bool {
        match key.and_then(|key| self.rows.get_mut(&key)) {
            Some(count) if *count > 0 => {
                *count -= 1;
                true
            }
            _ => false,
        }
    }

    /// Subtracts stored rows from the tally, and notes whether one of them has no match.
    fn match_with(&mut self, stored: &RecordBatch) -> Result<(), ArrowError> {
        for key in self.keys(stored)? {
            let is_matched = self.take(key);
            if !is_matched {
                self.has_other_rows = true;
            }
        }
        Ok(())
    }

    /// Whether a row group may have a row with one of the batch's times. True if the group lacks statistics.
    fn overlaps(&self, group: &RowGroupMetaData) -> bool {
        let column = group.columns().iter().find(|column| column.column_path().parts() == [self.time]);
        let Some(Statistics::Int64(bounds)) = column.and_then(|column| column.statistics()) else { return true };
        let (Some(first), Some(last)) = (bounds.min_opt(), bounds.max_opt()) else { return true };
        self.times.range(first..).next().is_some_and(|time| time <= last)
    }

    /// The rows of `batches` that no stored row has matched.
    fn unmatched(mut self, batches: &[RecordBatch]) -> Result<Vec<RecordBatch>, ArrowError> {
        let mut unstored = Vec::new();
        for rows in batches {
            // A row stays as long as its key has a count left, so of two equal rows with one stored, one stays.
            let is_unmatched: Vec<bool> = self.keys(rows)?.into_iter().map(|key| self.take(key)).collect();
            unstored.push(filter_record_batch(rows, &BooleanArray::from(is_unmatched))?);
        }
        unstored.retain(|rows| rows.num_rows() > 0);
        Ok(unstored)
    }
}
