//! Reads the small numbers in a Parquet page: dictionary indices, and levels. The parent module shows how the numbers
//! are stored, as repeated or bit-packed runs.
//!
//! Each public function decodes `count` numbers of the same width in bits, and returns `None` if the bytes are too
//! short or malformed.
use metlog_model::wire::varint;

enum Run<'b> {
    Repeated(u32),
    /// The bytes from the start of the run to the end of the input, which may be beyond the end of the run.
    Packed(&'b [u8]),
}

/// Reads the first eight bytes as a little-endian number, padding shorter input with zeros.
#[inline]
pub(crate) fn word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

/// Calls `visit` with each run, and the start and end index of the run's numbers.
fn runs(mut bytes: &[u8], width: usize, count: usize, mut visit: impl FnMut(Run<'_>, usize, usize)) -> Option<()> {
    if width == 0 {
        visit(Run::Repeated(0), 0, count);
        return Some(());
    }
    let mut start = 0;
    while start < count {
        let mut rest = bytes;
        let header = u32::try_from(varint::take(&mut rest)?).ok()? as usize;
        let length = header >> 1;
        let end = count.min(start + if header & 1 == 0 { length } else { 8 * length });
        if header & 1 == 0 {
            let number;
            (number, bytes) = rest.split_at_checked(width.div_ceil(8))?;
            visit(Run::Repeated(word(number) as u32), start, end);
        } else {
            rest.get(..((end - start) * width).div_ceil(8))?;
            visit(Run::Packed(rest), start, end);
            bytes = rest.get(length * width..).unwrap_or_default();
        }
        start = end;
    }
    Some(())
}

/// Decodes the numbers into `numbers`, replacing its content.
pub fn unpack(bytes: &[u8], width: usize, count: usize, numbers: &mut Vec<u32>) -> Option<()> {
    let mask = (width <= 32).then(|| (1_u64 << width) - 1)?;
    numbers.clear();
    runs(bytes, width, count, |run, start, end| match run {
        Run::Repeated(number) => numbers.resize(end, number),
        // Eight numbers of this width fit in 64 bits, so one read yields all eight.
        Run::Packed(bytes) if width <= 8 => {
            for eighth in 0..(end - start).div_ceil(8) {
                let word = word(&bytes[eighth * width..]);
                numbers.extend_from_slice(&std::array::from_fn::<_, 8, _>(|at| (word >> (at * width) & mask) as u32));
            }
            numbers.truncate(end);
        }
        Run::Packed(bytes) => {
            let number = |bit: usize| (word(&bytes[bit / 8..]) >> (bit % 8) & mask) as u32;
            numbers.extend((0..end - start).map(|at| number(at * width)));
        }
    })
}

/// Calls `visit` with each number and how often it occurs in a row. Consecutive calls may have the same number.
pub fn each_run(bytes: &[u8], width: usize, count: usize, mut visit: impl FnMut(u32, usize)) -> Option<()> {
    let mask = (width <= 32).then(|| (1_u64 << width) - 1)?;
    runs(bytes, width, count, |run, start, end| match run {
        Run::Repeated(_) if start == end => (),
        Run::Repeated(number) => visit(number, end - start),
        Run::Packed(bytes) => {
            for bit in (0..end - start).map(|at| at * width) {
                visit((word(&bytes[bit / 8..]) >> (bit % 8) & mask) as u32, 1);
            }
        }
    })
}

/// Replaces the content of `places` with the positions of the zeros among numbers of one bit.
pub fn find_zeros(bytes: &[u8], count: usize, places: &mut Vec<u32>) -> Option<()> {
    places.clear();
    runs(bytes, 1, count, |run, start, end| match run {
        Run::Repeated(0) => places.extend(start as u32..end as u32),
        Run::Repeated(_) => (),
        Run::Packed(bytes) => {
            for first in (start..end).step_by(64) {
                let mut zeros = !word(&bytes[(first - start) / 8..]) & u64::MAX >> (64 - (end - first).min(64));
                while zeros != 0 {
                    places.push(first as u32 + zeros.trailing_zeros());
                    zeros &= zeros - 1;
                }
            }
        }
    })
}

/// True if every run is a repeated run of `number`. A bit-packed run gives false, whatever its numbers are.
pub fn repeats(bytes: &[u8], width: usize, count: usize, number: u32) -> Option<bool> {
    let mut is_same = true;
    runs(bytes, width, count, |run, _, _| is_same &= matches!(run, Run::Repeated(it) if it == number))?;
    Some(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run of three times 1, then `numbers` packed.
    fn encode(numbers: &[u32], width: usize) -> Vec<u8> {
        let groups = numbers.len().div_ceil(8);
        let mut packed = vec![0; groups * width];
        for bit in 0..numbers.len() * width {
            packed[bit / 8] |= ((numbers[bit / width] >> (bit % width) & 1) as u8) << (bit % 8);
        }
        [&[6][..], &1_u32.to_le_bytes()[..width.div_ceil(8)], &[groups as u8 * 2 + 1], &packed].concat()
    }

    #[test]
    fn numbers_of_every_width_are_decoded_and_short_input_is_refused() {
        let mut found = Vec::new();
        for (width, count) in (1..=32).flat_map(|width| [1, 8, 63, 64, 131].map(|count| (width, count))) {
            let packed: Vec<u32> = (1..=count).map(|n: u32| n.wrapping_mul(0x9e37_79b9) >> (32 - width)).collect();
            let bytes = encode(&packed, width);
            let all = [&[1; 3][..], &packed].concat();
            unpack(&bytes, width, all.len(), &mut found).unwrap();
            assert_eq!(found, all, "{width} bits");
            found.clear();
            each_run(&bytes, width, all.len(), |number, count| found.resize(found.len() + count, number)).unwrap();
            assert_eq!(found, all, "{width} bits");
            assert_eq!([3, 4].map(|count| repeats(&bytes, width, count, 1)), [Some(true), Some(false)]);
            assert_eq!(unpack(&bytes, width, all.len() + 8, &mut found), None);
            if width == 1 {
                find_zeros(&bytes, all.len(), &mut found).unwrap();
                assert_eq!(found, Vec::from_iter((0..all.len() as u32).filter(|at| all[*at as usize] == 0)));
            }
        }
    }
}
