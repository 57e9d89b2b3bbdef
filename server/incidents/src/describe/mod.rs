//! Puts a diagnosis into words: an `incident` is a value with a `sentence`, whose claims have `links` to their rows.
//! `extent` says how bad it is.
mod extent;
pub(crate) mod incident;
pub(crate) mod links;
pub(crate) mod sentence;
