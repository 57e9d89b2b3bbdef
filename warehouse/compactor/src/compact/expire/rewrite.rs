//! Removes rows from single objects, for an erasure or for retention.
use super::notice::Notices;
use crate::codec::{Rewritten, RowFilter};
use crate::compact::context::{Context, download};
use crate::compact::report::Report;
use crate::compact::settings::Mode;
use crate::error::{Error, Result};
use crate::layout;
use crate::storage::Listed;
use bytes::Bytes;
use futures::StreamExt;
use metlog_model::trace_summary;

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

/// Overwrites each object that has matching rows with the rest of it, which is atomic for every reader. If it
/// `skips_empty`, it returns those that would have no rows left instead.
pub(in crate::compact) async fn rewrite_objects<'o>(
    context: &Context,
    objects: &'o [Listed],
    filter: &dyn RowFilter,
    skips_empty: bool,
    mode: Mode,
    notices: &mut Notices,
    report: &mut Report,
) -> Result<Vec<&'o Listed>> {
    let mut emptied = Vec::new();
    let metas = objects.iter().map(|object| object.meta.clone()).collect();
    let mut downloads = std::pin::pin!(download(&context.storage, metas));
    for listed in objects {
        let (meta, bytes) = downloads.next().await.unwrap_or(Err(Error::Conflict))?;
        let Some(rest) = remaining_rows(context, listed, bytes, filter, report)? else { continue };
        let is_emptied = rest.rows == 0 && skips_empty;
        if mode != Mode::DryRun {
            if layout::has_traces(listed.path.table) {
                context.storage.delete(vec![context.storage.path(&trace_summary::key(&listed.path))]).await?;
            }
            if !is_emptied {
                notices.announce(context, &listed.path).await?;
                context.storage.update(&meta, rest.object).await?;
            }
        }
        emptied.extend(is_emptied.then_some(listed));
        report.erased_rows += rest.erased_rows;
    }
    Ok(emptied)
}
