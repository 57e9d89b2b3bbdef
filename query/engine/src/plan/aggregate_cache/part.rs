//! The parts of a scan, each of which a time range keeps whole, cuts or leaves out: small objects, and the pieces of
//! large ones. A range that begins within a merged hour then reads again only the piece in which it begins.
use crate::scan::objects::{Object, ObjectScan, count_pieces, piece_bytes};
use crate::scan::store::cache::digest_version;
use metlog_catalog::Side;
use sha2::{Digest, Sha256};
use std::ops::Range;
use std::sync::Arc;

/// An object with so few pieces may be fetched with one request, so it stays whole.
const WHOLE_PIECES_MAX: usize = 2;

#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) object: Object,
    /// The object's place in the scan.
    place: usize,
    pieces: Range<usize>,
}

impl Part {
    /// The parts of a scan, in order. Unless a time range `is_cut` through its objects, each of those is one part.
    pub(super) fn all(scan: &ObjectScan, is_cut: bool) -> Vec<Part> {
        let mut parts = Vec::new();
        for (place, object) in scan.objects().iter().enumerate() {
            let part = |pieces| Part { object: Arc::clone(object), place, pieces };
            let count = count_pieces(object);
            // With an index beside the object, a piece's rows are not those of its row groups.
            if is_cut && count > WHOLE_PIECES_MAX && object.side(Side::Search).is_none() {
                parts.extend((0..count).map(|piece| part(piece..piece + 1)));
            } else {
                parts.push(part(0..count));
            }
        }
        parts
    }

    /// It has the row groups that start in these bytes.
    pub(super) fn bytes(&self) -> Range<u64> {
        piece_bytes(&self.object, &self.pieces)
    }

    /// The number of objects that begin in some parts.
    pub(super) fn count_objects(parts: &[Part]) -> usize {
        parts.iter().filter(|part| part.pieces.start == 0).count()
    }

    /// A scan of some neighbouring parts of another, in at most so many partitions.
    pub(super) fn scan(parts: &[Part], of: &ObjectScan, partitions_max: usize) -> ObjectScan {
        let first_object = parts.first().map_or(0, |part| part.place);
        let end_object = parts.last().map_or(0, |part| part.place + 1);
        let first_piece = parts.first().map_or(0, |part| part.pieces.start);
        let count: usize = parts.iter().map(|part| part.pieces.len()).sum();
        of.of_pieces(first_object..end_object, first_piece..first_piece + count, partitions_max)
    }

    /// Identifies parts and the versions of their objects.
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
