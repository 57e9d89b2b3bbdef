//! Notices within one pass that a bucket's lifecycle rule has deleted objects.
//!
//! Queries count a sealed hour's rows from the manifest, and the compactor lists such an hour only twice a day, so a
//! deletion could go unnoticed for hours. But a lifecycle rule deletes the oldest objects first. So each pass lists a
//! table's oldest hour, and goes on to the next hour for as long as the listings differ from the manifests.
//!
//! The oldest hour need not have the oldest objects, because late rows and erasures put young objects into old hours.
//! So the pass makes the same check a second time, with the hours ordered by the age of their oldest object.
use crate::catalog::{self, CLOSED_AFTER_MICROS, Fingerprint, Versions};
use crate::compact::context::Context;
use crate::compact::outlines::Outlines;
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use futures::{StreamExt, TryStreamExt};
use metlog_model::table::Table;
use metlog_model::time::Hour;

/// For an hour with more objects than this, the check requests only the start of the listing.
const LISTED_OBJECTS_MAX: u64 = 10_000;
/// The number of objects in the start of a listing. A large hour counts as unchanged if it still has this many.
const PAGE_OBJECTS: usize = 1_000;

/// Returns the hours whose objects no longer match their manifests. Only the oldest hours are listed. `existing` has
/// the days that have a directory. The hours of any other day count as changed, without being listed.
pub(in crate::compact) async fn changed_hours(
    context: &Context,
    outlines: &mut Outlines,
    table: Table,
    versions: &Versions,
    existing: &[Day],
) -> Result<Vec<Hour>> {
    let cutoffs = context.cutoffs(table, 0);
    let mut changed = Vec::new();
    // The hours that should still exist, each with the time at which its oldest object was stored.
    let mut candidates = Vec::new();
    for day in versions.days() {
        match outlines.refresh(&context.storage, table, day, versions).await {
            Ok(()) => (),
            Err(error @ Error::Store(_)) => return Err(error),
            // The work on this day meets the same error later, and reports it.
            Err(_) => continue,
        }
        let Some(outline) = outlines.days.get(&(table, day)) else { continue };
        for hour in day.hours().filter(|hour| !cutoffs.expires_all(*hour)) {
            let state = outline.head.hour(hour);
            // An hour that may still get objects, or has lost some, needs no check: every pass lists such an hour
            // anyway.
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
