//! The sinks against real servers. One binary links faster than five.
#![allow(clippy::unwrap_used)]

mod carbon;
mod https;
mod kafka;
mod pings;
mod s3;
