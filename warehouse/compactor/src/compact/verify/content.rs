//! Downloads whole objects for `metlog verify`, and checks each against its checksums. An object from an earlier
//! release has no checksums, and is decoded instead.
//!
//! The results are cached by key and version, so that a second look at an hour downloads only what has changed.
use super::remedy::Fix;
use super::{Inspector, Problem};
use crate::catalog::{Defect, version_of};
use crate::codec::Remains;
use crate::compact::context::download_each;
use crate::compact::traces::traces_in;
use crate::error::Result;
use bytes::Bytes;
use futures::StreamExt;
use metlog_catalog::search;
use metlog_model::time::Hour;
use metlog_store::checksum::{Damage, Integrity, check_parquet};
use object_store::ObjectMeta;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaDataReader;
use std::fmt;
use std::ops::Range;
use std::panic::catch_unwind;

/// The number of rows that are decoded at a time.
const BATCH_ROWS: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Parquet,
    /// Parquet with the spans of the given hour. The trace index, which tells where each trace's spans are, must list
    /// this hour for each trace in the object.
    Spans(i64),
    SearchIndex,
}

/// The result of reading one object.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    /// True if the store has refused to deliver the object, so that nothing is known about its content.
    pub(super) is_refused: bool,
    pub(super) damage: Option<String>,
    /// True if the object is damaged, but only in data derived from the rows, such as the search index.
    pub(super) has_whole_rows: bool,
    /// The number of rows, according to the object's footer.
    pub(super) rows: Option<u64>,
    /// The object's traces that the trace index lacked when the object was read.
    pub(super) unindexed: Vec<String>,
}

impl Content {
    pub(super) fn has_lost_rows(&self) -> bool {
        self.damage.is_some() && !self.has_whole_rows
    }
}

impl Inspector<'_> {
    /// Returns the cached result of [`Inspector::read`] for this version of an object.
    pub(super) fn content(&self, meta: &ObjectMeta) -> Option<&Content> {
        self.state.contents.get(&self.version(meta))
    }

    fn version(&self, meta: &ObjectMeta) -> (String, u32) {
        (self.context.storage.key(&meta.location).to_owned(), version_of(meta))
    }

    /// Downloads and checks the `objects` that are not in the cache yet.
    pub(super) async fn read(&mut self, mut objects: Vec<ObjectMeta>, format: Format) -> Result<()> {
        let storage = self.context.storage.clone();
        objects.retain(|meta| self.content(meta).is_none());
        let mut downloads = std::pin::pin!(download_each(&storage, objects));
        while let Some((meta, bytes)) = downloads.next().await {
            let Some(bytes) = self.context.skip_refused(bytes)? else {
                self.state.contents.insert(self.version(&meta), Content { is_refused: true, ..Content::default() });
                continue;
            };
            let integrity = check(&bytes, format);
            let damage = integrity.as_ref().err().map(Fault::to_string);
            let has_whole_rows = damage.is_some() && Remains::from_damaged(&bytes).is_some_and(|it| it.lost_rows == 0);
            let mut content = Content { damage, has_whole_rows, rows: rows(&bytes), ..Content::default() };
            if let (Format::Spans(hour), Ok(_)) = (format, &integrity) {
                // An object that matches its checksums but cannot be decoded is not an error, because a newer release
                // may have added a column. Its traces are then not checked.
                let traces = traces_in(self.context, bytes).unwrap_or_default();
                content.unindexed = self.unindexed(hour, traces.into_iter().collect()).await?;
            }
            if !self.state.is_rereading {
                self.totals.objects += 1;
                self.totals.bytes += meta.size;
                self.totals.without_checksums += u64::from(matches!(integrity, Ok(Integrity::NoChecksum)));
            }
            self.state.contents.insert(self.version(&meta), content);
        }
        Ok(())
    }

    /// Reads and checks the object at `key`. Returns `None` if the object does not exist.
    pub(super) async fn read_key(&mut self, key: &str, format: Format) -> Result<Option<(ObjectMeta, Content)>> {
        let Some(meta) = self.context.storage.head(key).await? else { return Ok(None) };
        self.read(vec![meta.clone()], format).await?;
        Ok(self.content(&meta).cloned().map(|content| (meta, content)))
    }

    /// Checks objects that the compactor can build again, such as merged copies, summaries and rollups.
    pub(super) async fn look_at_derived(
        &mut self,
        files: Vec<(String, Format)>,
        hours: Range<Hour>,
    ) -> Result<Vec<Problem>> {
        let mut problems = Vec::new();
        for (key, format) in files {
            let problem = |defect, reason: &str, fix| Problem::new(&key, defect, reason, Some(hours.clone()), fix);
            match self.read_key(&key, format).await? {
                None => problems.push(problem(Defect::Missing, "the catalog names it", Fix::Pass)),
                Some((_, Content { damage: Some(reason), rows, .. })) => {
                    problems.push(problem(Defect::Damaged, &reason, Fix::Delete).with_rows(rows));
                }
                Some(_) => (),
            }
        }
        Ok(problems)
    }
}

/// How an object is damaged.
#[derive(Debug)]
enum Fault {
    Empty,
    Index,
    Checksums(Damage),
    Undecodable(ParquetError),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Empty => f.write_str("it is empty"),
            Fault::Index => f.write_str("it does not match its checksums"),
            Fault::Checksums(damage) => damage.fmt(f),
            Fault::Undecodable(error) => write!(f, "it cannot be decoded: {error}"),
        }
    }
}

fn check(object: &Bytes, format: Format) -> std::result::Result<Integrity, Fault> {
    if object.is_empty() {
        return Err(Fault::Empty);
    }
    if format == Format::SearchIndex {
        return search::is_intact(object).then_some(Integrity::Verified).ok_or(Fault::Index);
    }
    let integrity = check_parquet(object).map_err(Fault::Checksums)?;
    if integrity == Integrity::NoChecksum {
        // The decoder panics on some corrupt objects.
        let corrupt = |_| Err(ParquetError::General("it is corrupt".to_owned()));
        catch_unwind(|| decode(object.clone())).unwrap_or_else(corrupt).map_err(Fault::Undecodable)?;
    }
    Ok(integrity)
}

fn decode(object: Bytes) -> std::result::Result<(), ParquetError> {
    let builder = ParquetRecordBatchReaderBuilder::try_new(object)?;
    let counted = builder.metadata().file_metadata().num_rows().unsigned_abs();
    let mut decoded = 0;
    for batch in builder.with_batch_size(BATCH_ROWS).build()? {
        decoded += batch?.num_rows() as u64;
    }
    if decoded != counted {
        return Err(ParquetError::General(format!("it has {decoded} rows, but its footer counts {counted}")));
    }
    Ok(())
}

fn rows(object: &Bytes) -> Option<u64> {
    let footer = catch_unwind(|| ParquetMetaDataReader::new().parse_and_finish(object)).ok()?.ok()?;
    Some(footer.file_metadata().num_rows().unsigned_abs())
}
