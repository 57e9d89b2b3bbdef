//! Tests the table definitions, the input formats and the example files.
//! The tests are modules of one binary, because one binary links faster than a dozen.
#![allow(clippy::unwrap_used)]

mod any_trace;
mod definitions;
mod examples;
mod expansion;
mod otlp;
mod otlp_copies;
mod otlp_odd_values;
mod ping_examples;
mod pings;
mod properties;
mod random_table;
mod span_examples;
mod span_privacy;
mod spans;
mod tables;
mod wire_example;
