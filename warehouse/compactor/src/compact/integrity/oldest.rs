//! Notices within one pass that a bucket's lifecycle rule has deleted objects.
//!
//! Queries count a sealed hour from its manifest, and a pass lists such an hour only twice a day. But a rule deletes
//! the oldest objects first. So each pass lists a table's oldest hour, and goes on for as long as it finds differences.
//! Late rows and erasures put young objects into old hours, so it does the same from the hour with the oldest object.
use crate::catalog::{self, CLOSED_AFTER_MICROS, Fingerprint, Versions};
use crate::compact::context::Context;
use crate::compact::outlines::Outlines;
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use futures::{StreamExt, TryStreamExt};
use metlog_model::table::Table;
use metlog_model::time::Hour;

/// Of an hour with more objects, only the first page of a listing is requested, which has this many.
const LISTED_OBJECTS_MAX: u64 = 10_000;
const PAGE_OBJECTS: usize = 1_000;

/// The hours that no longer have what their manifests say: the oldest ones, and those of days that are not among the
/// `existing` ones.
pub(in crate::compact) async fn changed_hours(
    context: &Context,
    outlines: &mut Outlines,
    table: Table,
    versions: &Versions,
    existing: &[Day],
) -> Result<Vec<Hour>> {
    let cutoffs = context.cutoffs(table, 0);
    let mut changed = Vec::new();
    // The hours that should still be there, each after the time of its oldest object.
    let mut candidates = Vec::new();
    for day in versions.days() {
        match outlines.refresh(&context.storage, table, day, versions).await {
            Ok(()) => (),
            Err(error @ Error::Store(_)) => return Err(error),
            // The work on the day reports this.
            Err(_) => continue,
        }
        let Some(outline) = outlines.days.get(&(table, day)) else { continue };
        for hour in day.hours().filter(|hour| !cutoffs.expires_all(*hour)) {
            let state = outline.head.hour(hour);
            // Each pass lists an hour that has losses, or is still open.
            let is_open = state.listed_at < layout::end(hour) + CLOSED_AFTER_MICROS;
            if state.listed.objects == 0 || !state.losses.is_empty() || is_open {
                continue;
            }
            if existing.contains(&day) {
                candidates.push((state.first_stored_at.unwrap_or(layout::end(hour)), hour, state.listed));
            } else {
                changed.push(hour);
            }
        }
    }
    let mut by_age = candidates.clone();
    by_age.sort_by_key(|(stored_at, hour, _)| (*stored_at, *hour));
    let mut unchanged = None;
    for order in [candidates, by_age] {
        for (_, hour, listed) in order {
            if changed.contains(&hour) {
                continue;
            }
            if unchanged == Some(hour) || is_as_listed(context, table, hour, listed).await? {
                unchanged = Some(hour);
                break;
            }
            changed.push(hour);
        }
    }
    Ok(changed)
}

async fn is_as_listed(context: &Context, table: Table, hour: Hour, listed: Fingerprint) -> Result<bool> {
    let storage = &context.storage;
    let directory = layout::directory(table.name(), hour);
    if listed.objects <= LISTED_OBJECTS_MAX {
        return Ok(catalog::fingerprint(&storage.list_objects(&directory).await?) == listed);
    }
    let page: Vec<_> = storage.store.list(Some(&storage.path(&directory))).take(PAGE_OBJECTS).try_collect().await?;
    Ok(page.len() == PAGE_OBJECTS)
}
