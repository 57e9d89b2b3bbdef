//! Keeps queries and responses within their memory limits.
//!
//! - [`pool`] divides a query's memory among its operators.
//! - [`spill`] provides the disk space for what does not fit.
//! - [`batches`] chooses how many rows a batch has.
//! - [`results`] counts responses against the server's memory budget.
pub(crate) mod batches;
pub(crate) mod pool;
pub(crate) mod results;
pub(crate) mod spill;

/// Formats a size as the configuration file writes sizes, such as `256MiB`, rounded down.
pub(crate) fn size_text(bytes: u64) -> String {
    match bytes {
        ..0x400 => format!("{bytes}B"),
        0x400..0x10_0000 => format!("{}KiB", bytes >> 10),
        _ if bytes.is_multiple_of(1 << 30) => format!("{}GiB", bytes >> 30),
        _ => format!("{}MiB", bytes >> 20),
    }
}
