//! Decides whether a request is *unique*: whether an identical request can only be its retry.
//!
//! A program may well log the same line twice, and each may get a request of its own. The requests are then identical
//! unless something in them tells the events apart:
//!
//! ```text
//! tick                                  not unique: no time
//! 05:06:07 tick                         not unique: the next tick may be in the same second
//! 05:06:07.120 tick                     unique
//! 05:06:07 tick, 05:06:07 tock          not unique: a short job may run twice in a second
//! 05:06:07 tick, 05:06:08 tock          unique
//! ```
//!
//! A document's ID makes a request unique too.
use metlog_model::time::SECOND;

/// What the items of a request have shown so far.
#[derive(Debug, Default)]
pub(crate) enum Uniqueness {
    #[default]
    Undated,
    /// All items with a time have this whole second.
    OneSecond(i64),
    Unique,
}

impl Uniqueness {
    /// Notes an item for which the sender has stated a time, in µs since 1970 UTC.
    pub(crate) fn add(&mut self, time: i64) {
        *self = match *self {
            Uniqueness::Undated if time % SECOND == 0 => Uniqueness::OneSecond(time),
            Uniqueness::OneSecond(first) if first == time => Uniqueness::OneSecond(time),
            _ => Uniqueness::Unique,
        };
    }
}
