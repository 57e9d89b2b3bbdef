//! Finds the *streams* of a column of maps: rows that begin or end with the same fields, such as the labels of a pod.
//!
//! ```text
//! id=17  pod=a image=x zone=1    one stream
//! id=18  pod=b image=y zone=2    another stream
//! id=19  pod=a image=x zone=1    the first stream again
//! ```
//!
//! All rows start as one group. A group is split by the last field in which its rows differ, or else by the first. That
//! is repeated for as long as it gives large groups. So the rows may be in any order, and need not say which fields
//! they share.
use crate::maps::Maps;
use crate::rows::Rows;

/// A field splits a group only if at least this many rows of the group have the field.
const STREAM_ROWS_MIN: usize = 16;
/// A stream has at least this many fields besides the ones that all rows share. Fewer fields are often equal by chance.
const STREAM_FIELDS_MIN: usize = 3;

/// The streams of a row group. Rows that are read back from an object no longer say which stream they arrived in, so
/// the writer infers the streams from the fields.
pub(super) struct InferredStreams {
    /// Each row's stream.
    pub of_rows: Vec<u32>,
    /// For each stream, the fields that all its rows have.
    pub shared: Vec<Vec<u32>>,
}

/// Rows that have the same first `leading` fields, and the same last `trailing` ones.
struct Group {
    rows: Vec<u32>,
    leading: usize,
    trailing: usize,
}

impl Group {
    /// A row's fields that are not known to be shared.
    #[inline(always)]
    fn own<'m>(&self, maps: &'m Maps<'_>, row: u32) -> &'m [u32] {
        let fields = maps.rows.get(row);
        &fields[self.leading..fields.len() - self.trailing]
    }

    fn shared(&self, maps: &Maps<'_>) -> Vec<u32> {
        let fields = maps.rows.get(self.rows[0]);
        [&fields[..self.leading], &fields[fields.len() - self.trailing..]].concat()
    }

    /// Extends `leading` and `trailing` by the further fields that all rows of the group share.
    fn extend(&mut self, maps: &Maps<'_>) {
        let mut common = self.own(maps, self.rows[0]);
        for own in self.rows.iter().map(|row| self.own(maps, *row)) {
            if !own.ends_with(common) {
                let equal = common.iter().rev().zip(own.iter().rev()).take_while(|(a, b)| a == b).count();
                common = &common[common.len() - equal..];
            }
            if common.is_empty() {
                break;
            }
        }
        self.trailing += common.len();
        let mut common = self.own(maps, self.rows[0]);
        for own in self.rows.iter().map(|row| self.own(maps, *row)) {
            common = &common[..common.iter().zip(own).take_while(|(a, b)| a == b).count()];
            if common.is_empty() {
                break;
            }
        }
        self.leading += common.len();
    }

    /// Splits the group by the field that `end` picks from each row's own fields, the first or the last. Each frequent
    /// field gets a part, and the other rows form one more. Returns `None` if no field is frequent.
    fn split(&self, maps: &Maps<'_>, end: impl Fn(&[u32]) -> Option<&u32>) -> Option<Vec<Group>> {
        let mut keyed = Vec::new();
        let mut others = Vec::new();
        for &row in &self.rows {
            match end(self.own(maps, row)).filter(|it| maps.fields[**it as usize].count as usize >= STREAM_ROWS_MIN) {
                Some(field) => keyed.push((*field, row)),
                None => others.push(row),
            }
        }
        keyed.sort_by_key(|(field, _)| *field);
        let mut parts = Vec::new();
        for alike in keyed.chunk_by(|a, b| a.0 == b.0) {
            let rows = alike.iter().map(|(_, row)| *row);
            if alike.len() >= STREAM_ROWS_MIN {
                parts.push(rows.collect());
            } else {
                others.extend(rows);
            }
        }
        if parts.is_empty() {
            return None;
        }
        parts.extend((!others.is_empty()).then_some(others));
        Some(parts.into_iter().map(|rows| Group { rows, leading: self.leading, trailing: self.trailing }).collect())
    }
}

impl InferredStreams {
    /// Infers the streams of `maps`, which must have at least one row. Stream 0 has the rows that belong to no other.
    pub(crate) fn infer(maps: &Maps<'_>) -> InferredStreams {
        let mut all = Group { rows: (0..maps.rows.len() as u32).collect(), leading: 0, trailing: 0 };
        all.extend(maps);
        let fields_min = all.leading + all.trailing + STREAM_FIELDS_MIN;
        let mut streams = InferredStreams { of_rows: vec![0; maps.rows.len()], shared: vec![all.shared(maps)] };
        let mut open = vec![all];
        while let Some(group) = open.pop() {
            if let Some(mut parts) = group.split(maps, <[u32]>::last).or_else(|| group.split(maps, <[u32]>::first)) {
                parts.iter_mut().for_each(|part| part.extend(maps));
                open.append(&mut parts);
            } else if group.leading + group.trailing >= fields_min {
                group.rows.iter().for_each(|row| streams.of_rows[*row as usize] = streams.shared.len() as u32);
                streams.shared.push(group.shared(maps));
            }
        }
        streams
    }

    /// Puts `of_rows` into the order in which the rows are written.
    pub(crate) fn reordered(self, rows: &Rows) -> InferredStreams {
        InferredStreams { of_rows: rows.ordered(&self.of_rows), ..self }
    }
}
