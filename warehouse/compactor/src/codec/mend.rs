//! Recovers the rows of a damaged object, as far as the checksums prove them intact.
//!
//! Only the column chunks hold rows. The search index, the Bloom filters and the page index are derived from the rows,
//! so damage there loses nothing. Each checksum covers a block of 8 KiB, which may hold both kinds of data:
//!
//! | a block that fails its checksum | result |
//! |---|---|
//! | overlaps no column chunk | no row is lost |
//! | is explained by one flipped bit outside the column chunks | the bit is corrected, and no row is lost |
//! | overlaps a column chunk otherwise | that chunk's row group is lost |
use super::Parquet;
use super::decode::{Decoder, without_panic};
use crate::error::Result;
use bytes::Bytes;
use metlog_model::object_path::ObjectPath;
use metlog_store::checksum::damaged_blocks;
use parquet::file::metadata::{ParquetMetaDataReader, RowGroupMetaData};
use std::ops::Range;

/// What is left of a damaged object.
pub(crate) struct Remains {
    /// The object, with the flipped bits outside its rows corrected.
    object: Bytes,
    /// True if correcting the flipped bits has restored the object exactly as it was written.
    is_restored: bool,
    whole_groups: Vec<usize>,
    pub(crate) whole_rows: u64,
    pub(crate) lost_rows: u64,
}

fn has_rows_in(group: &RowGroupMetaData, bytes: &Range<u64>) -> bool {
    let mut chunks = group.columns().iter().map(|chunk| chunk.byte_range());
    chunks.any(|(start, length)| start < bytes.end && bytes.start < start + length)
}

impl Remains {
    /// Finds the intact row groups of a damaged object. Returns `None` if the footer is damaged, or if no block fails
    /// its checksum.
    pub(crate) fn from_damaged(object: &Bytes) -> Option<Remains> {
        let blocks = damaged_blocks(object).ok().filter(|blocks| !blocks.is_empty())?;
        let footer = without_panic(|| ParquetMetaDataReader::new().parse_and_finish(object)).ok()?.ok()?;
        let groups = footer.row_groups();
        let is_outside_rows = |bit: &u64| groups.iter().all(|group| !has_rows_in(group, &(bit / 8..bit / 8 + 1)));
        let mut content = object.to_vec();
        let mut damaged = Vec::new();
        for block in blocks {
            match block.flipped_bit.filter(is_outside_rows) {
                Some(bit) => content[(bit / 8) as usize] ^= 1 << (bit % 8),
                None => damaged.push(block.bytes),
            }
        }
        let is_whole = |group: &usize| damaged.iter().all(|bytes| !has_rows_in(&groups[*group], bytes));
        let (whole_groups, lost_groups): (Vec<usize>, Vec<usize>) = (0..groups.len()).partition(is_whole);
        let rows = |chosen: &[usize]| chosen.iter().map(|group| groups[*group].num_rows().unsigned_abs()).sum();
        Some(Remains {
            object: content.into(),
            is_restored: damaged.is_empty(),
            whole_rows: rows(&whole_groups),
            lost_rows: rows(&lost_groups),
            whole_groups,
        })
    }

    /// Returns an undamaged object with the intact rows. The indexes are built again, unless correcting bits was
    /// enough.
    pub(crate) fn rebuild(self, path: &ObjectPath, compression_level: i32) -> Result<Bytes> {
        if self.is_restored {
            return Ok(self.object);
        }
        let decoder = Decoder::open_damaged(path.table.schema(), self.object.clone())?;
        let rewritten =
            Parquet::new(compression_level).rewrite(path, &self.object, &decoder, self.whole_groups, None)?;
        Ok(rewritten.object)
    }
}
