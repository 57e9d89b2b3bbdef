//! Divides a scan into *extents*, the smallest units whose partial aggregates can be cached.
//!
//! An extent is a small object, or one piece of a large object.
//!
//! A time range keeps an extent whole, cuts through it, or leaves it out. Because large objects have several extents, a
//! query whose range begins within a large object rereads only the piece in which the range begins.
use crate::scan::objects::{Object, ObjectScan, count_pieces, piece_bytes};
use crate::scan::store::cache::digest_version;
use sha2::{Digest, Sha256};
use std::ops::Range;
use std::sync::Arc;

/// An object with at most this many pieces stays one extent. It may be fetched whole with a single request, so reading
/// only one piece would save little.
const WHOLE_PIECES_MAX: usize = 2;

#[derive(Debug, Clone)]
pub(super) struct Extent {
    pub(super) object: Object,
    /// The object's index in the scan.
    place: usize,
    pieces: Range<usize>,
}

impl Extent {
    /// Lists the extents of a scan, in order. `is_cut` says that the query has a condition on time. Without one, each
    /// object is a single extent.
    pub(super) fn all(scan: &ObjectScan, is_cut: bool) -> Vec<Extent> {
        let mut extents = Vec::new();
        for (place, object) in scan.objects().iter().enumerate() {
            let extent = |pieces| Extent { object: Arc::clone(object), place, pieces };
            let count = count_pieces(object);
            if is_cut && count > WHOLE_PIECES_MAX {
                extents.extend((0..count).map(|piece| extent(piece..piece + 1)));
            } else {
                extents.push(extent(0..count));
            }
        }
        extents
    }

    /// Returns the extent's byte range in the object. The extent consists of the row groups that start in this range.
    pub(super) fn bytes(&self) -> Range<u64> {
        piece_bytes(&self.object, &self.pieces)
    }

    /// Counts the objects whose first piece is among `extents`.
    pub(super) fn count_objects(extents: &[Extent]) -> usize {
        extents.iter().filter(|extent| extent.pieces.start == 0).count()
    }

    /// Returns a scan of only `extents`, which are neighbours in the scan `of`, in at most `partitions_max` partitions.
    pub(super) fn scan(extents: &[Extent], of: &ObjectScan, partitions_max: usize) -> ObjectScan {
        let first_object = extents.first().map_or(0, |extent| extent.place);
        let end_object = extents.last().map_or(0, |extent| extent.place + 1);
        let first_piece = extents.first().map_or(0, |extent| extent.pieces.start);
        let count: usize = extents.iter().map(|extent| extent.pieces.len()).sum();
        of.of_pieces(first_object..end_object, first_piece..first_piece + count, partitions_max)
    }

    /// Returns a digest that identifies `extents` and the versions of their objects.
    pub(super) fn digest(extents: &[Extent]) -> [u8; 32] {
        let mut digest = Sha256::new();
        for extent in extents {
            digest_version(&mut digest, &extent.object.meta);
            digest.update(extent.pieces.start.to_le_bytes());
            digest.update(extent.pieces.end.to_le_bytes());
        }
        digest.finalize().into()
    }
}
