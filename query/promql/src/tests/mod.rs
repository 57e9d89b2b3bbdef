//! Tests of the language and its responses, over series in memory.
mod conformance;
mod errors;
mod memory;
mod responses;
mod script;
