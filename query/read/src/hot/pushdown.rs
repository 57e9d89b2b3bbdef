//! The conditions that a query pushes down to a listener. The listener then sends only the rows and fields that the
//! query may need.
//!
//! For example, `WHERE fields['user'] = 'ann'` becomes a [`Condition::Is`] of an [`Operand::Entry`] and a
//! [`TextTest::OneOf`].
//!
//! **Invariant.** A pushed condition keeps every row for which the query's original condition is true or raises an
//! error. Keeping too many rows is harmless, because the query applies the original condition again.
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// Only this many tests of a [`Pushdown`] are applied. Every row passes the further ones.
pub const TESTS_MAX: usize = 64;

/// The part of a table's rows that a scan needs. The default is all rows with all fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pushdown {
    /// The conditions, all of which a row must meet.
    pub conditions: Vec<Condition>,
    /// The keys of a message's `fields` that the query reads; `None` for all.
    pub keys: Option<BTreeSet<String>>,
}

/// A condition on a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// All of these conditions hold.
    All(Vec<Condition>),
    /// At least one of these conditions holds.
    Any(Vec<Condition>),
    /// A part of the row passes a test.
    Is(Operand, Test),
}

/// The part of a row that is tested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    /// The value of the column with this name.
    Column(String),
    /// A value in a map, given the column's name and the key, as in `fields['user']`.
    Entry(String, String),
    /// Any item of a list, any value of a map, or any attribute's value in a span's list of events or links.
    AnyItem(String),
    /// The text of a logged exception, taken from the named column of maps.
    Exception(String),
}

/// A test of a value. Null passes only [`Test::IsNull`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    /// There is no value.
    IsNull,
    /// There is a value.
    IsNotNull,
    /// The value is a text that has this property.
    Text(TextTest),
    /// The value is a text that lacks this property.
    NotText(TextTest),
    /// The value is a number or a time, and compares with the constant as [`Order`] allows.
    Number(Order, Number),
    /// The value is a text which, cast to a number, compares with the constant as [`Order`] allows.
    Cast(Cast, Order, Number),
}

/// A property of texts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextTest {
    /// The text equals one of these.
    OneOf(BTreeSet<String>),
    /// The text contains a substring.
    Contains {
        /// The substring, which must not be empty.
        part: String,
        /// True if the substring matches in upper and lower case alike.
        ignores_case: bool,
    },
    /// This regular expression matches the text.
    Matches(String),
    /// The text compares with the constant as [`Order`] allows.
    Sorts(Order, String),
}

/// A comparison operator, as the set of outcomes that pass. For example, `<=` is `less` and `equal`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// True if a value less than the constant passes.
    pub less: bool,
    /// True if a value equal to the constant passes.
    pub equal: bool,
    /// True if a value greater than the constant passes.
    pub greater: bool,
}

impl Order {
    #[inline]
    pub(super) fn accepts(self, ordering: Ordering) -> bool {
        match ordering {
            Ordering::Less => self.less,
            Ordering::Equal => self.equal,
            Ordering::Greater => self.greater,
        }
    }
}

/// The constant in a comparison of numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Number {
    /// An integer, or a time in µs.
    Integer(i64),
    /// A double, as bits because JSON might round it.
    Double(u64),
}

/// A cast of a text to the type of a [`Number`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cast {
    /// True if the cast is to a 32-bit integer, rather than a 64-bit one.
    pub is_short: bool,
    /// True if a text that is not a number makes the query fail, so that the row must be kept. False if the cast gives
    /// null.
    pub can_fail: bool,
}
