//! Leaves the data points that rules drop out of an OTLP request.
use super::decode::walk;
use crate::Revision;
use crate::edit::retain;
use crate::otlp::fields::{data_field, metric_field, request_field, resource_group_field, scope_group_field};
use crate::series::{Edited, Editor, Fate, Origin};
use std::collections::HashSet;

/// The field numbers from a request to its points.
const PATH: [&[u32]; 5] = [
    &[request_field::RESOURCES],
    &[resource_group_field::SCOPES],
    &[scope_group_field::ITEMS],
    &[
        metric_field::GAUGE,
        metric_field::SUM,
        metric_field::HISTOGRAM,
        metric_field::EXPONENTIAL_HISTOGRAM,
        metric_field::SUMMARY,
    ],
    &[data_field::POINTS],
];

/// Edits a request. `None` if it stays as it is. What cannot be read is left for the decoder to refuse.
pub(crate) fn edit_series(request: &[u8], editor: Editor<'_>) -> Option<Edited> {
    let mut edited = Edited::default();
    // A point is identified by the address of its bytes.
    let mut dropped = HashSet::new();
    let walked = walk(request, Revision::default(), &mut |_, _, _| (), &mut |metric, shared, bytes, last| {
        if editor.rules.may_select(metric.name)
            && let Ok((_, series)) = metric.point(shared, bytes, last)
            && let Fate::Drop(rule) = editor.judge(metric.name, Origin::Otlp(metric.stored_kind()), &series.tags)
        {
            edited.count_dropped(rule, 1);
            dropped.insert(bytes.as_ptr());
        }
        Ok(())
    });
    if walked.is_err() || dropped.is_empty() {
        return None;
    }

    let mut kept = Vec::with_capacity(request.len());
    let mut has_points_left = false;
    let mut is_kept = |point: &[u8]| {
        let is_kept = !dropped.contains(&point.as_ptr());
        has_points_left |= is_kept;
        is_kept
    };
    retain(request, &PATH, &mut is_kept, &mut kept).ok()?;
    Some(if has_points_left { edited.leaving(kept) } else { edited })
}
