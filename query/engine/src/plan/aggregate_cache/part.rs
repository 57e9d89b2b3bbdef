//! Divides a scan into *parts*, the smallest units whose partial aggregates can be cached.
//!
//! A scan reads *objects*, which are stored Parquet files. A part is a small object, or one piece of a large object. A
//! *piece* is a stretch of a few MiB, with the row groups that start in it.
//!
//! A time range keeps a part whole, cuts through it, or leaves it out. Because large objects have several parts, a
//! query whose range begins within a large object rereads only the piece in which the range begins.
use crate::scan::objects::{Object, ObjectScan, count_pieces, piece_bytes};
use crate::scan::store::cache::digest_version;
use metlog_catalog::Side;
use sha2::{Digest, Sha256};
use std::ops::Range;
use std::sync::Arc;

/// An object with at most this many pieces stays one part. It may be fetched whole with a single request, so reading
/// only one piece would save little.
const WHOLE_PIECES_MAX: usize = 2;

#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) object: Object,
    /// The object's index in the scan.
    place: usize,
    pieces: Range<usize>,
}

impl Part {
    /// Lists the parts of a scan, in order. `is_cut` says that the query has a condition on time. Without one, each
    /// object is a single part.
    pub(super) fn all(scan: &ObjectScan, is_cut: bool) -> Vec<Part> {
        let mut parts = Vec::new();
        for (place, object) in scan.objects().iter().enumerate() {
            let part = |pieces| Part { object: Arc::clone(object), place, pieces };
            let count = count_pieces(object);
            // An object with a separate search index stays one part. Its rows are divided among the pieces by sections
            // of the index, not by row groups. A part's time range is taken from its row groups, and so would not match
            // the rows that the part reads.
            if is_cut && count > WHOLE_PIECES_MAX && object.side(Side::Search).is_none() {
                parts.extend((0..count).map(|piece| part(piece..piece + 1)));
            } else {
                parts.push(part(0..count));
            }
        }
        parts
    }

    /// Returns the part's byte range in the object. The part consists of the row groups that start in this range.
    pub(super) fn bytes(&self) -> Range<u64> {
        piece_bytes(&self.object, &self.pieces)
    }

    /// Counts the objects whose first piece is among `parts`.
    pub(super) fn count_objects(parts: &[Part]) -> usize {
        parts.iter().filter(|part| part.pieces.start == 0).count()
    }

    /// Returns a scan of only `parts`, which are neighbours in the scan `of`, in at most `partitions_max` partitions.
    pub(super) fn scan(parts: &[Part], of: &ObjectScan, partitions_max: usize) -> ObjectScan {
        let first_object = parts.first().map_or(0, |part| part.place);
        let end_object = parts.last().map_or(0, |part| part.place + 1);
        let first_piece = parts.first().map_or(0, |part| part.pieces.start);
        let count: usize = parts.iter().map(|part| part.pieces.len()).sum();
        of.of_pieces(first_object..end_object, first_piece..first_piece + count, partitions_max)
    }

    /// Returns a digest that identifies `parts` and the versions of their objects.
    pub(super) fn digest(parts: &[Part]) -> [u8; 32] {
        let mut digest = Sha256::new();
        for part in parts {
            digest_version(&mut digest, &part.object.meta);
            digest.update(part.pieces.start.to_le_bytes());
            digest.update(part.pieces.end.to_le_bytes());
        }
        digest.finalize().into()
    }
}
