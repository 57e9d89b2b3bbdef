//! What a client and a listener must agree on: the message and its datagram. Pure: no I/O, no clock.
//!
//! This crate is separate from `metlog-model`, so that an application that links the client does not compile Arrow.
pub mod limits;
pub mod message;
#[doc(hidden)]
pub mod short;
pub mod span;
pub mod v1;
pub mod varint;

pub use message::{Message, Severity};

/// The README's example.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
