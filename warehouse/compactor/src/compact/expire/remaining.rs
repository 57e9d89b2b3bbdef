//! Tells what would be left of an object after an erasure or retention.
use crate::codec::{Rewritten, RowFilter};
use crate::compact::context::Context;
use crate::compact::report::Report;
use crate::error::Result;
use crate::storage::Listed;
use bytes::Bytes;

/// An object without its matching rows.
pub(in crate::compact) struct RemainingRows {
    pub(in crate::compact) object: Bytes,
    pub(in crate::compact) rows: u64,
    pub(in crate::compact) erased_rows: u64,
}

/// What is left of an object without its matching rows; `None` if no row matches, or it cannot be decoded.
pub(in crate::compact) fn remaining_rows(
    context: &Context,
    listed: &Listed,
    bytes: Bytes,
    filter: &dyn RowFilter,
    report: &mut Report,
) -> Result<Option<RemainingRows>> {
    let count = context.codec.count(listed.path.table, bytes.clone(), filter);
    let Some(erased_rows @ 1..) = context.skip_unreadable(&listed.meta, count, report)? else { return Ok(None) };
    let Rewritten { object, rows } = context.codec.erase(&listed.path, bytes, filter)?;
    Ok(Some(RemainingRows { object, rows, erased_rows }))
}
