//! The sinks against real servers. One binary links faster than four.
#![allow(clippy::unwrap_used)]

mod carbon;
mod https;
mod kafka;
mod pings;
