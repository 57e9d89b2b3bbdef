//! Writes and checks the checksums of a Parquet object. They lie just before the footer. None of Parquet's offsets
//! points there, so other readers skip them.
//!
//! ```text
//! body      `PAR1`, pages, Bloom filters, page index, and whatever else precedes the checksums
//! table     the CRC32C of each 8 KiB of the body, 4 bytes each
//! locator   the body's size, 8 bytes; the CRC32C of all other bytes after the body, 4 bytes; MARK
//! footer    Parquet's own, with its length and `PAR1`
//! ```
//!
//! Numbers are little-endian. Parquet's own page checksums are not used, because they cover neither headers, indexes
//! nor the footer.
//!
//! The table is found through the locator, not through a key-value in the footer. A program that rewrites the file
//! would drop the table but copy the key-value, which would then point to other bytes.
use super::footer::Footer;
use super::{Damage, Integrity};
use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use parquet::arrow::ArrowWriter;
use parquet::errors::ParquetError;
use std::borrow::Cow;
use std::ops::Range;

/// The size of a *block*, the bytes that one checksum covers. A read is rounded out to whole blocks, and the table of
/// checksums takes 1/2,048 of the object.
const BLOCK_BYTES: u64 = 8 << 10;
/// The bytes that name the format of the checksums. If at least 8 of the 16 bytes before the footer match, they are
/// taken for this mark, possibly damaged. So a future format needs a mark that differs in more than 8 bytes.
const MARK: &[u8; 16] = b"metlog:crc32c:1\0";
const CHECKSUM_BYTES: u64 = 4;
const LOCATOR_BYTES: u64 = 8 + CHECKSUM_BYTES + MARK.len() as u64;
const MAGIC: &[u8; 4] = b"PAR1";
/// The footer's length, and the magic number.
const ENDING_BYTES: u64 = 8;

/// The checksums of one object, with which any range can be checked. The default stands for an object without
/// checksums, and lets every range pass.
#[derive(Debug, Clone, Default)]
pub struct Checksums(Option<Blocks>);

#[derive(Debug, Clone)]
struct Blocks {
    body_size: u64,
    size: u64,
    of_body: Box<[u32]>,
    /// The checksum of all that follows the body, which counts as one more block.
    of_rest: u32,
}

/// The outcome of checking the last bytes of an object.
#[derive(Debug)]
pub enum Tail {
    /// The bytes hold the whole footer and any checksums, and have passed the check.
    Checked(Checksums),
    /// The bytes may lack a part of the footer or of the checksums. The caller must read again from this offset.
    StartsAt(u64),
}

/// Returns the offset from which to read an object of this size, to get the last `bytes` bytes plus the checksums.
pub fn tail_start(size: u64, bytes: u64) -> u64 {
    let start = size.saturating_sub(bytes.max(ENDING_BYTES).saturating_add(table_bytes(size) + LOCATOR_BYTES));
    start - start % BLOCK_BYTES
}

fn table_bytes(body_size: u64) -> u64 {
    body_size.div_ceil(BLOCK_BYTES) * CHECKSUM_BYTES
}

/// Returns the size of the footer including its ending, as the ending states it.
fn footer_bytes(tail: &[u8]) -> Result<u64, Damage> {
    let length = tail.strip_suffix(MAGIC).and_then(|rest| rest.last_chunk()).ok_or(Damage::NoFooter)?;
    Ok(u64::from(u32::from_le_bytes(*length)) + ENDING_BYTES)
}

/// Splits a tail into the bytes before the footer, and the footer without its ending.
fn split_footer(tail: &[u8]) -> Result<(&[u8], &[u8]), Damage> {
    let start = (tail.len() as u64).checked_sub(footer_bytes(tail)?).ok_or(Damage::NoFooter)?;
    Ok(tail[..tail.len() - ENDING_BYTES as usize].split_at(start as usize))
}

fn ends_in_mark(bytes: &[u8]) -> bool {
    bytes.iter().rev().zip(MARK.iter().rev()).filter(|(found, expected)| found == expected).count() >= MARK.len() / 2
}

impl Checksums {
    /// Checks the last bytes of an object of this size. These bytes, the `tail`, must begin at an offset that
    /// [`tail_start`] has given.
    ///
    /// # Errors
    /// If the bytes are damaged.
    pub fn of_tail(tail: &[u8], size: u64) -> Result<Tail, Damage> {
        let found = Checksums::of_footer(tail, size)?;
        if let Tail::Checked(checksums) = &found {
            checksums.check(size - tail.len() as u64, tail)?;
        }
        Ok(found)
    }

    /// Checks the footer and the table of checksums in an object's last bytes, but not the blocks of the body that
    /// `tail` includes.
    ///
    /// # Errors
    /// If the footer or the table is damaged.
    pub fn of_footer(tail: &[u8], size: u64) -> Result<Tail, Damage> {
        let start = size.checked_sub(tail.len() as u64).ok_or(Damage::NoFooter)?;
        let footer_bytes = footer_bytes(tail)?;
        let footer_start = size.checked_sub(footer_bytes).ok_or(Damage::NoFooter)?;
        let needed = tail_start(size, footer_bytes);
        if needed < start {
            return Ok(Tail::StartsAt(needed));
        }
        let (before, footer) = split_footer(tail)?;
        if !ends_in_mark(before) {
            // Either the object has no checksums, or the footer's length is damaged, so that the mark was looked for in
            // the wrong place. In the second case, the supposed footer fails to parse.
            return Footer::parse(footer).map(|_| Tail::Checked(Checksums(None))).ok_or(Damage::NoFooter);
        }
        let damage = Damage::Mismatch { start: footer_start.saturating_sub(LOCATOR_BYTES), end: size };
        Ok(Tail::Checked(Checksums(Some(Blocks::decode(tail, start, before.len()).ok_or(damage)?))))
    }

    fn of_object(object: &[u8]) -> Result<Checksums, Damage> {
        match Checksums::of_tail(object, object.len() as u64)? {
            Tail::Checked(checksums) => Ok(checksums),
            Tail::StartsAt(_) => Err(Damage::NoFooter),
        }
    }

    /// Whether a range that passes the check has been verified, or merely has no checksum.
    pub fn integrity(&self) -> Integrity {
        if self.0.is_some() { Integrity::Verified } else { Integrity::NoChecksum }
    }

    /// Rounds a range out to whole blocks, which are the bytes that must be read to check the range.
    pub fn cover(&self, range: &Range<u64>) -> Range<u64> {
        match &self.0 {
            Some(blocks) if !range.is_empty() => blocks.at(range.start).0.start..blocks.at(range.end - 1).0.end,
            _ => range.clone(),
        }
    }

    /// Checks the bytes of a range that [`Checksums::cover`] has returned. `start` is the range's offset in the object.
    ///
    /// # Errors
    /// If the bytes are damaged.
    pub fn check(&self, mut start: u64, mut bytes: &[u8]) -> Result<(), Damage> {
        let Some(blocks) = &self.0 else { return Ok(()) };
        while !bytes.is_empty() {
            let (block, checksum) = blocks.at(start);
            let content = bytes.split_off(..(block.end - block.start) as usize);
            if block.start != start || content.is_none_or(|content| crc32c(content) != checksum) {
                return Err(Damage::Mismatch { start: block.start, end: block.end });
            }
            start = block.end;
        }
        Ok(())
    }

    /// The memory that the checksums take, in bytes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Checksums>() + self.0.as_ref().map_or(0, |blocks| size_of_val(&*blocks.of_body))
    }
}

impl Blocks {
    /// Decodes the checksums in a tail that begins at offset `start` of its object. `footer_at` is the footer's offset
    /// in the tail. Returns `None` if the checksums or the footer are damaged.
    fn decode(tail: &[u8], start: u64, footer_at: usize) -> Option<Blocks> {
        let (covered, stored) = tail[..footer_at].split_at(footer_at.checked_sub(MARK.len())?).0.split_last_chunk()?;
        let (before, body_size) = covered.split_last_chunk()?;
        let body_size = u64::from_le_bytes(*body_size);
        let table_at = usize::try_from(body_size.checked_sub(start)?).ok()?;
        let table = before.get(table_at..).filter(|table| table.len() as u64 == table_bytes(body_size))?;
        let checksum = crc32c_append(crc32c(&covered[table_at..]), &tail[footer_at - MARK.len()..]);
        (checksum == u32::from_le_bytes(*stored)).then(|| Blocks {
            body_size,
            size: start + tail.len() as u64,
            of_body: table.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes)).collect(),
            of_rest: crc32c(&tail[table_at..]),
        })
    }

    /// Returns the range and the checksum of the block that contains the offset `place`.
    fn at(&self, place: u64) -> (Range<u64>, u32) {
        if place >= self.body_size {
            return (self.body_size..self.size, self.of_rest);
        }
        let start = place - place % BLOCK_BYTES;
        (start..self.body_size.min(start + BLOCK_BYTES), self.of_body[(place / BLOCK_BYTES) as usize])
    }
}

/// Checks a whole Parquet object against its checksums.
///
/// # Errors
/// If the object is damaged, truncated or empty.
pub fn check_parquet(object: &[u8]) -> Result<Integrity, Damage> {
    Ok(Checksums::of_object(object)?.integrity())
}

/// A block of an object's body that does not match its checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedBlock {
    /// The block's range in the object.
    pub bytes: Range<u64>,
    /// The single bit that must be flipped to make the block match again, if there is one. Bits are counted from the
    /// start of the object, and from the lowest bit of each byte. This is a guess: in 1 of 65,536 cases, other damage
    /// also looks like one flipped bit.
    pub flipped_bit: Option<u64>,
}

/// Returns the damaged blocks of a whole object. An object without checksums has none.
///
/// # Errors
/// If the footer or the checksums are damaged, so that the blocks cannot be checked.
pub fn damaged_blocks(object: &[u8]) -> Result<Vec<DamagedBlock>, Damage> {
    let Tail::Checked(Checksums(Some(blocks))) = Checksums::of_footer(object, object.len() as u64)? else {
        return Ok(Vec::new());
    };
    let damaged = |start: u64| {
        let (bytes, stored) = blocks.at(start);
        let difference = crc32c(&object[bytes.start as usize..bytes.end as usize]) ^ stored;
        (difference != 0).then(|| DamagedBlock { flipped_bit: flipped_bit(&bytes, difference), bytes })
    };
    Ok((0..blocks.body_size).step_by(BLOCK_BYTES as usize).filter_map(damaged).collect())
}

/// Finds the bit of a block whose flipping would change the block's CRC by `difference`.
///
/// A CRC is linear: flipping a bit changes the CRC by a value that depends only on how many bits follow, and within a
/// block no two bits have the same value. Each step of the CRC's division gives the value of the next earlier bit.
fn flipped_bit(block: &Range<u64>, difference: u32) -> Option<u64> {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let mut change = 1_u32;
    (8 * block.start..8 * block.end).rev().find(|_| {
        change = (change >> 1) ^ if change & 1 == 1 { POLYNOMIAL } else { 0 };
        change == difference
    })
}

/// Adds checksums to a finished Parquet file. `key_values` are added to the footer, and replace any with the same keys.
///
/// # Errors
/// If the file is not Parquet, or already has checksums and does not match them.
pub fn add_to_parquet(object: impl Into<Vec<u8>>, key_values: &[(&str, &str)]) -> Result<Bytes, Damage> {
    let mut object = object.into();
    let (before, footer) = split_footer(&object)?;
    let body_size = Checksums::of_object(&object)?.0.map_or(before.len(), |blocks| blocks.body_size as usize);
    let mut footer = match key_values {
        [] => footer.to_vec(),
        _ => Footer::parse(footer).and_then(|footer| footer.with_key_values(key_values)).ok_or(Damage::NoFooter)?,
    };
    footer.extend(u32::try_from(footer.len()).map_err(|_| Damage::NoFooter)?.to_le_bytes());
    footer.extend(MAGIC);
    object.truncate(body_size);
    let blocks = object.chunks(BLOCK_BYTES as usize);
    let mut table: Vec<u8> = blocks.flat_map(|block| crc32c(block).to_le_bytes()).collect();
    table.extend((body_size as u64).to_le_bytes());
    let checksum = [&table[..], MARK, &footer].into_iter().fold(0, crc32c_append);
    let rest = [&table[..], &checksum.to_le_bytes(), MARK, &footer].concat();
    // A `Vec`'s usual growth would double the memory of a large object.
    object.reserve_exact(rest.len());
    object.extend(rest);
    Ok(object.into())
}

/// Finishes a writer's file, and adds checksums.
///
/// # Errors
/// If the last rows cannot be encoded.
pub fn finish_parquet(writer: ArrowWriter<Vec<u8>>) -> Result<Bytes, ParquetError> {
    Ok(add_to_parquet(writer.into_inner()?, &[])?)
}

/// Strips the checksums from an object. A damaged object is returned unchanged.
pub fn without_checksums(object: &[u8]) -> Cow<'_, [u8]> {
    match (Checksums::of_object(object), split_footer(object)) {
        (Ok(Checksums(Some(blocks))), Ok((before, _))) => {
            [&object[..blocks.body_size as usize], &object[before.len()..]].concat().into()
        }
        _ => object.into(),
    }
}

/// Returns the key-values in the footer of an object, or of a tail that has the footer. No checksum is compared.
///
/// # Errors
/// If there is no well-formed footer.
pub fn key_values(tail: &[u8]) -> Result<Vec<(String, String)>, Damage> {
    Footer::parse(split_footer(tail)?.1).and_then(|footer| footer.key_values()).ok_or(Damage::NoFooter)
}
