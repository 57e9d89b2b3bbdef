//! Integration tests of the sinks: against a real carbon, a TLS server and a Kafka broker, and of the size of stored
//! pings. The four modules share one binary, because that links faster than four.
#![allow(clippy::unwrap_used)]

mod carbon;
mod https;
mod kafka;
mod pings;
