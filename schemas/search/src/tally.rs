//! The *tally* of a row group, which is part of the search index: the rows counted by minute, labels and well-known
//! fields.
//!
//! Say 100,000 messages of one minute come from 40 services. A chart by service and minute then reads the tally's 40
//! groups, and none of the messages. A tally names its own columns, so later writers may choose others.
//!
//! A stored tally is its decompressed size followed by a zstd frame with the [`Tally`], in the binary encoding of the
//! `postcard` crate. That encoding has no field names, so the types in this module must never change.
use crate::column::{compress, decompress};
use serde::{Deserialize, Serialize};

/// The values to which [`duration_bucket`] rounds between 64 and 128. Between higher powers of two, the same steps are
/// scaled up. Each step is less than a tenth above the one before.
const STEPS: [i64; 8] = [64, 70, 76, 83, 91, 99, 108, 117];

/// The names of the spans with which Node.js begins a trace for a new connection. A tally counts by these names even if
/// spans have too many names to count by all, so that such traces can be told from requests.
pub const CONNECTION_NAMES: [&str; 3] = ["tcp.connect", "tls.connect", "dns.lookup"];

/// Groups of rows that are alike. `counts` and the following lists have one item for each group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Tally {
    /// What the rows of a group have in common, besides their minute.
    pub columns: Vec<TallyColumn>,
    /// The number of rows in each group.
    pub counts: Vec<u32>,
    /// The time of the earliest row, in µs. Encoded as the difference from the previous group's.
    pub earliest: Vec<i64>,
    /// The time of the latest row, in µs. Encoded as the difference from `earliest`.
    pub latest: Vec<i64>,
    /// The sum of `duration_nanos`; `None` for rows without one, and in a tally without that column.
    pub durations: Vec<Option<i128>>,
}

/// A column of the table, or a key of one of its maps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TallyColumn {
    /// The name of the table's column.
    pub name: String,
    /// The key within the map, if the table's column is a column of maps.
    pub key: Option<String>,
    /// How much of the rows' values is kept in `values`.
    pub detail: Detail,
    /// The distinct values.
    pub values: Vec<Value>,
    /// For each group, an index into `values`. Empty if there is only one value.
    pub codes: Vec<u32>,
}

/// How much of a value is kept. A stored value stands for all values that are equal in this respect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Detail {
    /// The whole value.
    Whole,
    /// Whether a text is empty.
    Emptiness,
    /// The [`duration_bucket`] of a number.
    Bucket,
    /// The [`authority`] of a URL.
    Authority,
    /// Which of the [`CONNECTION_NAMES`] a text is, if any.
    Connection,
}

/// A value of a [`TallyColumn`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Value {
    /// The rows have a null, or lack the key.
    Null,
    /// The rows' values were not recorded, and can be anything.
    Unknown,
    /// A text, or a number in decimal.
    Text(String),
}

/// Rounds a duration down by less than a tenth: 1,000,000 ns become 958,464 ns. Negative durations become 0.
pub fn duration_bucket(nanos: i64) -> i64 {
    if nanos < STEPS[0] {
        return nanos.max(0);
    }
    let shift = nanos.ilog2() - STEPS[0].ilog2();
    STEPS[STEPS.partition_point(|step| *step <= nanos >> shift) - 1] << shift
}

/// The host and port of a URL, as `split_part(url, '/', 3)` gives them in SQL.
pub fn authority(url: &str) -> &str {
    url.split('/').nth(2).unwrap_or_default()
}

impl TallyColumn {
    /// The index in `values` of a group's value.
    pub fn code(&self, group: usize) -> u32 {
        self.codes.get(group).copied().unwrap_or(0)
    }

    fn fits(&self, groups: usize) -> bool {
        let has_all_codes = self.codes.len() == groups || (self.codes.is_empty() && self.values.len() == 1);
        has_all_codes && self.codes.iter().all(|code| (*code as usize) < self.values.len())
    }
}

impl Tally {
    pub(crate) fn encode(mut self) -> std::io::Result<Vec<u8>> {
        let mut previous = 0;
        for (earliest, latest) in self.earliest.iter_mut().zip(&mut self.latest) {
            *latest = latest.wrapping_sub(*earliest);
            *earliest = earliest.wrapping_sub(std::mem::replace(&mut previous, *earliest));
        }
        compress(&postcard::to_vec(&self).map_err(std::io::Error::other)?)
    }

    /// Decodes a stored tally. Returns `None` if the bytes are malformed, or the counts do not add up to `rows`.
    pub(crate) fn decode(bytes: &[u8], rows: usize) -> Option<Tally> {
        let mut tally: Tally = postcard::from_bytes(&decompress(bytes)?).ok()?;
        let mut previous = 0;
        for (earliest, latest) in tally.earliest.iter_mut().zip(&mut tally.latest) {
            *earliest = earliest.wrapping_add(previous);
            *latest = latest.wrapping_add(*earliest);
            previous = *earliest;
        }
        let groups = tally.counts.len();
        let is_whole = [tally.earliest.len(), tally.latest.len(), tally.durations.len()] == [groups; 3]
            && tally.columns.iter().all(|column| column.fits(groups))
            && tally.counts.iter().map(|count| *count as usize).sum::<usize>() == rows;
        is_whole.then_some(tally)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_within_a_tenth_and_is_its_own_bucket() {
        let around_powers = (6..63).flat_map(|power| [(1 << power) - 1, 1 << power, (1 << power) + 1]);
        for nanos in (1..70_000).chain(around_powers).chain([i64::MAX]) {
            let bucket = duration_bucket(nanos);
            assert!(bucket <= nanos && nanos - bucket <= bucket / 10, "{nanos}: {bucket}");
            assert_eq!(duration_bucket(bucket), bucket);
        }
        assert_eq!([i64::MIN, -1, 0, 1_000_000].map(duration_bucket), [0, 0, 0, 958_464]);
    }

    #[test]
    fn the_encoding_never_changes() {
        let values = vec![Value::Null, Value::Unknown, Value::Text("//h".into())];
        let column = TallyColumn {
            name: "a".into(),
            key: Some("k".into()),
            detail: Detail::Authority,
            values,
            codes: vec![2, 1],
        };
        let tally = Tally {
            columns: vec![column],
            counts: vec![300, 1],
            earliest: vec![10, 7],
            latest: vec![12, 7],
            durations: vec![Some(-3), None],
        };
        let stored = tally.clone().encode().unwrap();
        let content = b"\x01\x01a\x01\x01k\x03\x03\0\x01\x02\x03//h\x02\x02\x01\
            \x02\xac\x02\x01\x02\x14\x05\x02\x04\0\x02\x01\x05\0";
        assert_eq!(decompress(&stored).unwrap(), content);
        assert_eq!(Tally::decode(&stored, 301), Some(tally));
        assert_eq!(Tally::decode(&stored, 300), None);
    }
}
