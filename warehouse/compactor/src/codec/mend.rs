//! Gets the rows out of a damaged object, as far as its checksums prove them whole.
//!
//! Only the column chunks hold rows. The search index, the Bloom filters and the page index are derived from them, so
//! damage there costs nothing. A checksum covers 8 KiB, which may hold parts of both kinds; such a block still proves
//! its rows whole if one flipped bit outside them explains the mismatch.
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
    /// The object, with the flipped bits outside its rows set right.
    object: Bytes,
    /// True if setting those bits right has made it the object that was written.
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
    /// `None` unless the object has a whole footer, and blocks that do not match their checksums.
    pub(crate) fn of(object: &Bytes) -> Option<Remains> {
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

    /// A sound object with the rows that are whole, and new indexes.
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
