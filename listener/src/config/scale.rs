//! How a listener's buffers shrink with a small memory budget.
use metlog_runtime::budget::Budget;

/// The smallest budget that a listener works in.
pub const MEMORY_BYTES_MIN: u64 = 64 << 20;
/// From this budget on, all buffers have their full size.
pub const MEMORY_BYTES_FULL: u64 = 256 << 20;

/// The most that one request may decode to with any budget. A column of a batch holds at most 2 GiB.
pub(crate) const DECODED_BYTES_MAX: u64 = 256 << 20;

/// The most memory that one request may take once it is decoded. The rest of the budget is for the request's bytes, and
/// for the rows of earlier requests while they are stored.
pub(crate) fn decoded_bytes_max(budget: &Budget) -> usize {
    (budget.bytes_max().max(MEMORY_BYTES_MIN) / 4).min(DECODED_BYTES_MAX) as usize
}

/// The most memory that a journal record may take when it is read back. This exceeds [`decoded_bytes_max`], because the
/// record's sender has been told that the record is safe.
pub(crate) fn replayed_bytes_max(budget: &Budget) -> usize {
    usize::try_from(budget.bytes_max().max(MEMORY_BYTES_MIN) / 2).unwrap_or(usize::MAX)
}

/// True for a budget that shrinks the buffers. A budget below the minimum shrinks nothing, and only makes the listener
/// refuse work.
pub fn is_small(budget: &Budget) -> bool {
    (MEMORY_BYTES_MIN..MEMORY_BYTES_FULL).contains(&budget.bytes_max())
}

/// Scales a buffer whose full size is `bytes` to this budget.
pub fn scaled(budget: &Budget, bytes: usize) -> usize {
    if is_small(budget) { (bytes as u64 * budget.bytes_max() / MEMORY_BYTES_FULL) as usize } else { bytes }
}
