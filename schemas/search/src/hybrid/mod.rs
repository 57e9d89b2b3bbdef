//! Parquet's hybrid of run lengths and bit packing, in which a data page stores its dictionary indices and its
//! *levels*, the small numbers that say where lists begin and which values are null.
//!
//! `metlog-writer` encodes pages with this module, and a search decodes pages without building Arrow arrays. The
//! encoder and the decoder must agree, so they are kept together. They are in this crate because the query engine does
//! not depend on the writer.
//!
//! The numbers of a page all have the same `width` in bits, and are stored as a sequence of runs. A run begins with a
//! varint `n`. If `n` is even, one number follows, which is repeated `n / 2` times. If `n` is odd, `n / 2` groups of
//! eight numbers follow, packed from the lowest bit. With a width of 2:
//!
//! ```text
//! 0x06 0x01          1, 1, 1
//! 0x03 0xe4 0x00     0, 1, 2, 3, 0, 0, 0, 0
//! ```
//!
//! Source: <https://parquet.apache.org/docs/file-format/data-pages/encodings/>.
mod decode;
mod encode;

pub(crate) use decode::word;
pub use decode::{each_run, find_zeros, repeats, unpack};
pub use encode::{Lengths, write_indices};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_indices_are_read_back() {
        let mut found = Vec::new();
        for bits in 1..=32 {
            let varied = Vec::from_iter((1..=131).map(|n: u32| n.wrapping_mul(0x9e37_79b9) >> (32 - bits)));
            for indices in [varied, vec![u32::MAX >> (32 - bits); 20]] {
                let mut page = Vec::new();
                write_indices(&indices, &mut page);
                unpack(&page[1..], page[0].into(), indices.len(), &mut found).unwrap();
                assert_eq!(found, indices, "{bits} bits");
            }
        }
    }
}
