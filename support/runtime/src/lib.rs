//! Run-time utilities that metlog's processes share: the memory budget (`budget`), retry delays (`backoff`), safe
//! replacement of files (`atomic_file`), errors with their causes (`error`), the processes' own metrics as text
//! (`exposition`), the HTTP API's description (`openapi`), and the log of an outage (`outage`).
#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(unix)]
pub mod atomic_file;
pub mod backoff;
pub mod budget;
pub mod error;
pub mod exposition;
pub mod openapi;
pub mod outage;

/// Makes an `async fn` return its future in a box. Use it on a large function that another crate awaits.
///
/// rustc compiles the body of an `async fn`, with all that the body awaits, in each crate that awaits the function.
/// A boxed future is compiled once, in the crate that owns it, and at that crate's level of optimisation.
pub use async_recursion::async_recursion as boxed;
