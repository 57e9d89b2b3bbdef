//! `cohorts(user, period, is_first, is_again)`: the aggregate behind retention charts, which show how many users come
//! back after their first visit.
//!
//! A period is, for example, a day. `is_first` marks the rows that count as a beginning, such as a sign-up, and
//! `is_again` those that count as a return. A cohort is the set of users whose earliest row with `is_first` lies in the
//! same period. The result counts how many users of each cohort have a row with `is_again` in each later period. A user
//! is given as a [hash](super::hash).
//!
//! If three users begin on Monday, and one of them has a row with `is_again` on Tuesday, the result is:
//!
//! | cohort | period | users | returned |
//! |---|---|---|---|
//! | Monday | Monday | 3 | 0 |
//! | Monday | Tuesday | 1 | 1 |
//!
//! In a cohort's own period, `users` is the size of the cohort, and `returned` counts only the users with `is_again`.
//! In later periods, the two are equal.
use crate::functions::aggregates;
use arrow::array::{ArrayRef, Int64Array, StructArray, TimestampNanosecondArray};
use arrow::datatypes::{DataType, Field, Fields, TimeUnit};
use datafusion::common::cast::{as_binary_array, as_boolean_array, as_int64_array, as_timestamp_nanosecond_array};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{HashMap, ScalarValue, exec_err};
use datafusion::error::Result;
use datafusion::logical_expr::{Accumulator, AggregateUDF};
use std::sync::Arc;

/// The most distinct periods. Each user has a bit for each period.
const PERIODS_MAX: usize = 128;
/// A *visit* is one number that says what a user did in one period: the user's hash, with two flags in the lowest bits.
/// This flag is set if the user has a row with `is_first`.
const IS_FIRST: u64 = 1;
/// The flag of a visit that is set if the user has a row with `is_again`.
const IS_AGAIN: u64 = 2;
/// The bits of a visit that hold the user's hash.
const USER: u64 = !(IS_FIRST | IS_AGAIN);

fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()))
}

fn cell_fields() -> Fields {
    let times = [("cohort", time_type()), ("period", time_type())];
    let counts = [("users", DataType::Int64), ("returned", DataType::Int64)];
    times.into_iter().chain(counts).map(|(name, kind)| Field::new(name, kind, true)).collect()
}

pub(crate) fn function() -> AggregateUDF {
    let takes = vec![DataType::Int64, time_type(), DataType::Boolean, DataType::Boolean];
    let returns = DataType::new_list(DataType::Struct(cell_fields()), true);
    aggregates::function::<Cohorts>("cohorts", takes, returns, vec![DataType::Binary])
}

/// The periods in which a user was seen, as indexes into [`Cohorts::periods`].
#[derive(Debug, Default)]
struct User {
    /// The user's cohort: the earliest period with an `is_first` row.
    first: Option<u8>,
    /// One bit for each period in which the user came back. This is not a `u128`, whose alignment would pad `User` to
    /// nearly twice the size.
    again: [u8; PERIODS_MAX / 8],
}

impl User {
    fn first(&self) -> Option<usize> {
        self.first.map(usize::from)
    }

    fn is_back_in(&self, place: usize) -> bool {
        self.again[place / 8] & (1 << (place % 8)) != 0
    }
}

#[derive(Debug, Default)]
struct Cohorts {
    /// The start of each period, in the order in which the periods were first seen.
    periods: Vec<i64>,
    users: HashMap<u64, User>,
}

impl Cohorts {
    /// Finds or adds a period, and returns its index in `periods`.
    fn place(&mut self, period: i64) -> Result<usize> {
        if let Some(place) = self.periods.iter().rposition(|known| *known == period) {
            return Ok(place);
        }
        if self.periods.len() == PERIODS_MAX {
            return exec_err!("cohorts: there are more than {PERIODS_MAX} periods");
        }
        self.periods.push(period);
        Ok(self.periods.len() - 1)
    }

    #[inline]
    fn add(&mut self, place: usize, visit: u64) {
        let user = self.users.entry(visit & USER).or_default();
        if visit & IS_FIRST != 0 && user.first().is_none_or(|first| self.periods[place] < self.periods[first]) {
            user.first = Some(place as u8);
        }
        if visit & IS_AGAIN != 0 {
            user.again[place / 8] |= 1 << (place % 8);
        }
    }
}

fn visit(user: u64, is_first: bool, is_again: bool) -> u64 {
    (user & USER) | (IS_FIRST * u64::from(is_first)) | (IS_AGAIN * u64::from(is_again))
}

impl Accumulator for Cohorts {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let rows = as_int64_array(&values[0])?.iter().zip(as_timestamp_nanosecond_array(&values[1])?);
        let matches = as_boolean_array(&values[2])?.iter().zip(as_boolean_array(&values[3])?);
        let mut visits = Vec::with_capacity(values[0].len());
        for (row, (is_first, is_again)) in rows.zip(matches) {
            if let (Some(user), Some(period)) = row {
                // Shift the hash to make room for the flags. Overwriting its lowest bits instead would merge users that
                // are given as small numbers, such as 1, 2 and 3.
                let user = (user as u64) << USER.trailing_zeros();
                visits.push((self.place(period)?, visit(user, is_first == Some(true), is_again == Some(true))));
            }
        }
        // Most lookups in `users` miss the CPU cache. A separate, short loop lets the CPU wait for several misses at
        // once.
        for (place, visit) in visits {
            self.add(place, visit);
        }
        Ok(())
    }

    /// Returns the partial result, which `merge_batch` reads. Each period is encoded as its start, the number of
    /// visits, and the visits. Every value takes eight bytes.
    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let mut words = Vec::new();
        for (place, period) in self.periods.iter().enumerate() {
            let users = self.users.iter();
            let visits = users.map(|(id, user)| visit(*id, user.first() == Some(place), user.is_back_in(place)));
            let visits = Vec::from_iter(visits.filter(|visit| visit & !USER != 0).map(u64::to_le_bytes));
            words.extend([period.to_le_bytes(), (visits.len() as u64).to_le_bytes()]);
            words.extend(visits);
        }
        Ok(vec![ScalarValue::Binary(Some(words.into_flattened()))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for state in as_binary_array(&states[0])?.iter().flatten() {
            let mut words = state.as_chunks::<8>().0.iter().copied();
            while let Some((period, count)) = words.next().zip(words.next()) {
                let place = self.place(i64::from_le_bytes(period))?;
                for visit in words.by_ref().take(u64::from_le_bytes(count) as usize) {
                    self.add(place, u64::from_le_bytes(visit));
                }
            }
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let periods = &self.periods;
        let mut counts = vec![vec![[0_i64; 2]; periods.len()]; periods.len()];
        for user in self.users.values() {
            let Some(first) = user.first() else { continue };
            for (place, [users, returned]) in counts[first].iter_mut().enumerate() {
                *users += i64::from(place == first || user.is_back_in(place));
                *returned += i64::from(user.is_back_in(place));
            }
        }
        let mut cells = Vec::new();
        for (cohort, counts) in periods.iter().zip(counts) {
            let later = periods.iter().zip(counts).filter(|(period, [users, _])| *period >= cohort && *users > 0);
            cells.extend(later.map(|(period, [users, returned])| [*cohort, *period, users, returned]));
        }
        cells.sort_unstable();
        let column = |at: usize| Vec::from_iter(cells.iter().map(|cell| cell[at]));
        let times = |at: usize| TimestampNanosecondArray::from(column(at)).with_data_type(time_type());
        let numbers = |at: usize| Arc::new(Int64Array::from(column(at)));
        let columns: Vec<ArrayRef> = vec![Arc::new(times(0)), Arc::new(times(1)), numbers(2), numbers(3)];
        let cells = StructArray::try_new(cell_fields(), columns, None)?;
        Ok(SingleRowListArrayBuilder::new(Arc::new(cells)).build_list_scalar())
    }

    fn size(&self) -> usize {
        size_of_val(self) + size_of_val(self.periods.as_slice()) + self.users.allocation_size()
    }
}
