//! Puts a diagnosis into words.
//!
//! - `incident` defines the public value that describes an incident.
//! - `sentence` writes the description.
//! - `links` points each claim of the description to the supporting rows.
//! - `extent` says how many requests are affected.
pub(crate) mod extent;
pub(crate) mod incident;
pub(crate) mod links;
pub(crate) mod sentence;
