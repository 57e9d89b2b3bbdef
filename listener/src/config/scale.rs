//! How a listener's buffers shrink with a small memory budget.
use metlog_runtime::budget::Budget;

/// The smallest budget that a listener works in.
pub const MEMORY_BYTES_MIN: u64 = 64 << 20;
/// From this budget on, all buffers have their full size.
pub const MEMORY_BYTES_FULL: u64 = 256 << 20;

/// True for a budget that shrinks the buffers. A budget below the minimum shrinks nothing, and only makes the listener
/// refuse work.
pub fn is_small(budget: &Budget) -> bool {
    (MEMORY_BYTES_MIN..MEMORY_BYTES_FULL).contains(&budget.bytes_max())
}

/// Scales a buffer whose full size is `bytes` to this budget.
pub fn scaled(budget: &Budget, bytes: usize) -> usize {
    if is_small(budget) { (bytes as u64 * budget.bytes_max() / MEMORY_BYTES_FULL) as usize } else { bytes }
}
