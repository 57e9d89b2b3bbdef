//! Divides a peer's rows into the newest and the rest.
//!
//! A query such as `ORDER BY timestamp DESC LIMIT 100` first asks each peer for its newest rows, and asks for the rest
//! only if too few of these pass the query's conditions.
use arrow::array::BooleanArray;
use serde::{Deserialize, Serialize};

/// Some of the rows of a [`Selection`](super::Selection). Given the same limit and the same snapshot of the peer's
/// rows, `Newest` and `Rest` together have each row exactly once. That holds even if the query narrows its time range
/// to a later start before it asks for `Rest`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Portion {
    /// Every row.
    #[default]
    All,
    /// At least the newest rows. A peer that cannot divide its rows sends all.
    Newest(Limit),
    /// The rows that were not sent as the newest.
    Rest(Limit),
}

/// Which rows count as the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// The number of rows.
    pub rows: usize,
    /// True if the rows that have the same time as the oldest of these count too. That is needed if the query breaks
    /// such ties by other columns.
    pub has_ties: bool,
}

impl Portion {
    /// Returns for each batch a mask of the rows that belong to this portion, given the rows' times.
    pub fn choose(self, times: &[Vec<i64>]) -> Vec<BooleanArray> {
        let (limit, wants_newest) = match self {
            Portion::All => (Limit { rows: usize::MAX, has_ties: true }, true),
            Portion::Newest(limit) => (limit, true),
            Portion::Rest(limit) => (limit, false),
        };
        let mut all = times.concat();
        let place = all.len().checked_sub(limit.rows.max(1));
        // The time of the oldest row that is among the newest. All later rows are among the newest, and so are
        // `ties_left` rows with exactly this time.
        let last = place.map_or(i64::MIN, |place| *all.select_nth_unstable(place).1);
        let newer = all.iter().filter(|time| **time > last).count();
        let mut ties_left = if limit.has_ties { usize::MAX } else { limit.rows - newer };
        let mut is_wanted = |time: &i64| {
            let is_tie = *time == last && ties_left > 0;
            ties_left -= usize::from(is_tie);
            (*time > last || is_tie) == wants_newest
        };
        times.iter().map(|times| BooleanArray::from(Vec::from_iter(times.iter().map(&mut is_wanted)))).collect()
    }
}
