//! Dates such as `03/04/25`, whose numbers can be read in several orders.
use chrono::NaiveDate;
use serde::{Deserialize, Serialize};

/// A year that has every date.
const LEAP_YEAR: u32 = 2000;

/// The part with which a date begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    Month,
    Day,
    Year,
}

/// One interpretation of a date: the year if there is one, the month and the day.
pub(super) type Reading = (Option<u32>, u32, u32);

/// The numbers of a date in the order in which they are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unordered {
    pub first: u32,
    pub second: u32,
    pub third: Option<u32>,
    pub separator: u8,
}

impl Order {
    pub(crate) const ALL: [Order; 3] = [Order::Month, Order::Day, Order::Year];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Order::Month => "month/day/year",
            Order::Day => "day/month/year",
            Order::Year => "year/month/day",
        }
    }
}

impl Unordered {
    /// Interprets the date in the given order. Returns `None` if no such day exists.
    pub(crate) fn read(self, order: Order) -> Option<Reading> {
        let year = self.third.map(|year| if year < 100 { with_century(year) } else { year });
        let (year, month, day) = match order {
            Order::Month => (year, self.first, self.second),
            Order::Day => (year, self.second, self.first),
            Order::Year => (Some(with_century(self.first)), self.second, self.third?),
        };
        let exists = NaiveDate::from_ymd_opt(year.unwrap_or(LEAP_YEAR).cast_signed(), month, day).is_some();
        exists.then_some((year, month, day))
    }

    /// The interpretations of the date that are existing days.
    pub(crate) fn readings(self) -> impl Iterator<Item = Reading> {
        Order::ALL.into_iter().filter_map(move |order| self.read(order))
    }

    /// The interpretation that holds in any file: the only valid one, or day first for a date like `04.03.2025`.
    pub(crate) fn certain(self) -> Option<Reading> {
        let only = self.readings().next().filter(|first| self.readings().all(|other| other == *first));
        if only.is_none() && self.is_european() { self.read(Order::Day) } else { only }
    }

    /// Whether the date has dots and a four-digit year. Such dates hardly ever begin with the month.
    pub(crate) fn is_european(self) -> bool {
        self.separator == b'.' && self.third.is_some_and(|year| year >= 100)
    }

    /// The order that most programs use for a date written like this one.
    pub(crate) fn usual_order(self) -> Order {
        if self.separator == b'/' || self.third.is_none() { Order::Month } else { Order::Day }
    }
}

/// The year from 1970 to 2069 that two digits stand for.
pub(crate) fn with_century(year: u32) -> u32 {
    year + if year < 70 { 2000 } else { 1900 }
}
