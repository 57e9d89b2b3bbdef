//! Decides for each day whether its rows are moved to their hours. The rule limits the number of directories that a
//! sender with a broken clock can create.
//!
//! Real history is either recent or dense, whereas times from a broken clock are scattered over decades. So the older a
//! day is, the more rows are needed to create its partitions. The first line that fits a day applies:
//!
//! | day | rows needed |
//! |---|---|
//! | exists in the table already | 1 |
//! | after tomorrow | never moved |
//! | up to two years old | 1 |
//! | up to ten years old | 24 |
//! | older | 240 |
use super::Source;
use crate::codec::times;
use crate::compact::context::Context;
use crate::compact::settings::Cutoffs;
use crate::compact::traces::Inspect;
use crate::error::Result;
use crate::layout::Day;
use arrow::array::RecordBatch;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::collections::BTreeMap;

/// The number of rows on each day, keyed by days since 1970.
pub(super) type RowsByDay = BTreeMap<i64, u64>;

const YEAR_DAYS: i64 = 366;

/// Returns how many rows a day of this age needs before partitions are created for the day.
fn rows_min(age_days: i64) -> u64 {
    match age_days {
        // Future days never move, except for tomorrow, which may result from a sender's wrong time zone.
        ..-1 => u64::MAX,
        age if age <= 2 * YEAR_DAYS => 1,
        age if age <= 10 * YEAR_DAYS => 24,
        _ => 240,
    }
}

pub(super) fn count_by_day(context: &Context, table: Table, object: Bytes) -> Result<RowsByDay> {
    let mut days = RowsByDay::new();
    let count = |rows: &RecordBatch, _: Vec<&str>| {
        times(table, rows)?.iter().for_each(|time| *days.entry(Hour::of(*time).days()).or_default() += 1);
        Ok(())
    };
    context.codec.count(table, object, &Inspect(count.into()))?;
    Ok(days)
}

/// Lists the table's days, and returns the days whose rows are to be moved out of `sources`, which are objects of the
/// unknown partition.
pub(super) async fn choose_days(context: &Context, table: Table, sources: &[Source]) -> Result<Vec<i64>> {
    let mut days = RowsByDay::new();
    for (day, rows) in sources.iter().flat_map(|source| &source.days) {
        *days.entry(*day).or_default() += rows;
    }
    let existing = context.storage.days(table.name()).await?;
    let today = Hour::of(context.store_time()).days();
    let cutoffs = context.cutoffs(table, 0);
    Ok(moving_days(days, &existing, today, &cutoffs))
}

/// Returns the days whose rows move, in order. The rows of a day that has expired stay, to be deleted where they are.
///
/// But if the table already has a directory for a day, that day's rows always move. The rule matters when a restored
/// object is moved a second time. The second move looks for duplicates only in the hours to which it moves rows. If it
/// kept rows back that the first move had taken to an hour, these rows would be in the table twice.
fn moving_days(mut days: RowsByDay, existing: &[Day], today: i64, cutoffs: &Cutoffs) -> Vec<i64> {
    days.retain(|day, rows| {
        let has_expired = Day(*day).hours().all(|hour| cutoffs.expires_all(hour));
        existing.binary_search(&Day(*day)).is_ok() || (!has_expired && *rows >= rows_min(today - day))
    });
    days.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_move_if_their_day_is_recent_or_dense_or_exists() {
        let today = 20_000;
        let existing = [Day(today - 6_000), Day(today - 4_000), Day(today + 9)];
        let cutoffs = Cutoffs::new(Table::Messages, None, 0, Hour((today - 5_000) * 24).start());
        for (case, age_days, rows, moves) in [
            ("today", 0, 1, true),
            ("tomorrow", -1, 1, true),
            ("the day after tomorrow", -2, 1_000_000, false),
            ("a future day that exists", -9, 1, true),
            ("two years old", 732, 1, true),
            ("older, and sparse", 733, 23, false),
            ("older, and dense", 733, 24, true),
            ("over ten years old, and sparse", 3_661, 239, false),
            ("over ten years old, and dense", 3_661, 240, true),
            ("an old day that exists", 4_000, 1, true),
            ("the oldest day that is kept", 5_000, 240, true),
            ("expired", 5_001, 1_000_000, false),
            ("an expired day that exists", 6_000, 1, true),
        ] {
            let day = today - age_days;
            let expected = Vec::from_iter(moves.then_some(day));
            assert_eq!(moving_days([(day, rows)].into(), &existing, today, &cutoffs), expected, "{case}");
        }
    }
}
