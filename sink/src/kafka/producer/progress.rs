//! Tracks how many rows of each recent journal segment a topic has received. Kafka stores this progress as the metadata
//! of a consumer group's offset. For example, `8:500:0:900 7:1200:1:1200` says that 500 of the 900 rows of segment 8
//! are delivered, and that segment 7 is complete, with one row set aside on disk as too large.
//!
//! Progress is a list and not a high-water mark. If the clock was set back, a new data folder may start at a lower
//! segment number, and its rows must not count as delivered.
use std::fmt;

/// Progress is kept for this many segments, because brokers accept 4,096 bytes of metadata by default.
const SEGMENTS_MAX: usize = 32;

/// How far one segment is delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub segment: u64,
    /// How many rows, from the start of the segment, are delivered or set aside.
    pub rows: usize,
    /// How many of the `rows` were set aside because they were too large.
    pub set_aside: usize,
    /// The total number of the table's rows in the segment.
    pub total: usize,
}

/// How far the latest segments are delivered, newest first. As text: `segment:rows:set_aside:total`, separated by
/// spaces.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Progress(Vec<Position>);

impl Position {
    /// Parses `SEGMENT:ROWS:SET_ASIDE:TOTAL`.
    fn parse(word: &str) -> Option<Position> {
        let mut parts = word.split(':');
        Some(Position {
            segment: parts.next()?.parse().ok()?,
            rows: parts.next()?.parse().ok()?,
            set_aside: parts.next()?.parse().ok()?,
            total: parts.next()?.parse().ok()?,
        })
    }
}

impl Progress {
    /// Parses the stored text. Unreadable entries are skipped, which at worst sends their rows again.
    pub(super) fn parse(text: &str) -> Progress {
        Progress(text.split(' ').filter_map(Position::parse).collect())
    }

    /// How far a segment with `total` rows is delivered. If damage to the journal has changed `total`, the rows have
    /// shifted, so the segment starts over rather than risk skipping any.
    pub(crate) fn position_in(&self, segment: u64, total: usize) -> Position {
        let known = self.0.iter().find(|position| (position.segment, position.total) == (segment, total));
        known.copied().unwrap_or(Position { segment, rows: 0, set_aside: 0, total })
    }

    /// A copy in which `newest` comes first, and replaces any earlier position of its segment.
    pub(super) fn with(&self, newest: Position) -> Progress {
        let others = self.0.iter().copied().filter(|position| position.segment != newest.segment);
        Progress(std::iter::once(newest).chain(others).take(SEGMENTS_MAX).collect())
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Position { segment, rows, set_aside, total } in &self.0 {
            write!(f, "{segment}:{rows}:{set_aside}:{total} ")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_fits_the_metadata_and_skips_only_what_it_lists() {
        let total = u32::MAX as usize;
        let position = |back| Position { segment: u64::MAX - back, rows: total, set_aside: total - 1, total };
        let progress = (0..100).fold(Progress::default(), |progress, back| progress.with(position(back)));
        assert!(progress.to_string().len() <= 4_096);
        assert_eq!(Progress::parse(&progress.to_string()), progress);
        assert_eq!(progress.position_in(u64::MAX - 90, total), position(90));
        assert_eq!((progress.position_in(5, total).rows, progress.position_in(u64::MAX - 90, total - 1).rows), (0, 0));
        assert_eq!(Progress::parse("junk 1:2 -1:2:3"), Progress::default());
    }
}
