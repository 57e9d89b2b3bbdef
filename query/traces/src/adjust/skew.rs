//! Corrects clock skew between hosts.
//!
//! A child span should lie within its parent's time. If it does not, and its host is different or unknown, that host's
//! clock is assumed to be off. The child is then shifted to the middle of the parent. A child that is longer than its
//! parent is shifted only so far that it does not start first. A warning reports the shift that was made, or that would
//! have been made.
//!
//! ```text
//! parent           10 ............ 20
//! child     2 .. 6                        as reported
//! child               13 .. 17            shifted by 11
//! ```
use crate::trace::tree::Children;
use crate::trace::{Span, SpanId, Trace, Value, value_of};
use std::collections::HashSet;
use std::time::Duration;

/// Shifts the times of spans whose host's clock seems to be off. A shift of more than `delta_max` is only reported in a
/// warning, so with zero no time changes. A trace with duplicate span ids is not shifted at all.
pub(super) fn adjust(trace: &mut Trace, delta_max: Duration) {
    let mut ids: HashSet<SpanId> = HashSet::new();
    for span in &mut trace.spans {
        if !ids.insert(span.span_id) {
            span.warnings.push("duplicate span IDs; skipping clock skew adjustment".to_owned());
        }
    }
    if ids.len() < trace.spans.len() {
        // Without unique span ids there is no tree to adjust.
        return;
    }
    let Children { roots, of_span: children } = Children::from_spans(&trace.spans);
    for root in &roots {
        let span = &mut trace.spans[*root];
        if !span.is_root() {
            let parent = span.parent_id;
            span.warnings.push(format!("parent span ID={parent} is not in the trace; skipping clock skew adjustment"));
        }
    }
    let hosts: Vec<String> = trace.spans.iter().map(host).collect();
    // Walk down the tree. Each entry is a span, with its parent and the parent's skew in nanoseconds. A child on its
    // parent's host has the same clock, and so gets the same shift.
    let mut left: Vec<(usize, Option<(usize, i128)>)> = roots.into_iter().map(|root| (root, None)).collect();
    while let Some((at, above)) = left.pop() {
        let mut skew = 0;
        if let Some((parent, of_parent)) = above {
            let is_same_host = !hosts[at].is_empty() && hosts[at] == hosts[parent];
            skew = if is_same_host { of_parent } else { delta(&trace.spans[parent], &trace.spans[at]) };
            shift(&mut trace.spans[at], skew, delta_max);
        }
        left.extend(children[at].iter().map(|child| (*child, Some((at, skew)))));
    }
}

/// Returns a text that identifies the span's host, or an empty text if the host is unknown.
fn host(span: &Span) -> String {
    let attributes = &span.resource.attributes;
    let text = |key| {
        value_of(attributes, key).map(|value| match value {
            Value::List(values) => values.first().map(Value::to_text).unwrap_or_default(),
            other => other.to_text(),
        })
    };
    ["host.id", "host.ip", "host.name"].into_iter().find_map(text).unwrap_or_default()
}

/// Returns the nanoseconds by which to shift `child` so that it fits in `parent`.
fn delta(parent: &Span, child: &Span) -> i128 {
    let parent_start = i128::from(parent.start);
    let child_start = i128::from(child.start);
    let parent_duration = i128::from(parent.duration());
    let child_duration = i128::from(child.duration());
    let parent_end = parent_start + parent_duration;
    let child_end = child_start + child_duration;
    if child_duration > parent_duration {
        // The child cannot fit inside the parent, but should at least not start before the parent.
        return (parent_start - child_start).max(0);
    }
    if child_start >= parent_start && child_end <= parent_end {
        return 0;
    }
    // Assume that request and response took equally long.
    parent_start + (parent_duration - child_duration) / 2 - child_start
}

fn shift(span: &mut Span, delta: i128, delta_max: Duration) {
    if delta == 0 {
        return;
    }
    let size = go_duration(delta);
    if delta_max.is_zero() {
        let warning = format!("clock skew adjustment disabled; not applying calculated delta of {size}");
        return span.warnings.push(warning);
    }
    if delta.unsigned_abs() > delta_max.as_nanos() {
        let most = go_duration(i128::try_from(delta_max.as_nanos()).unwrap_or(i128::MAX));
        let warning =
            format!("max clock skew adjustment delta of {most} exceeded; not applying calculated delta of {size}");
        return span.warnings.push(warning);
    }
    let moved = |time: u64| u64::try_from((i128::from(time) + delta).max(0)).unwrap_or(u64::MAX);
    span.start = moved(span.start);
    span.end = moved(span.end);
    span.events.iter_mut().for_each(|event| event.time = moved(event.time));
    span.warnings.push(format!("This span's timestamps were adjusted by {size}"));
}

/// Formats a duration as Go does, such as `1.5ms` or `-2m3s`, because the warnings imitate those of Jaeger, which is
/// written in Go.
pub(crate) fn go_duration(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let size = nanos.unsigned_abs();
    match size {
        0 => "0s".to_owned(),
        1..1_000 => format!("{sign}{size}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", decimal(size, 1_000)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", decimal(size, 1_000_000)),
        _ => {
            let minutes = size / 60_000_000_000;
            let rest = size % 60_000_000_000;
            let seconds = decimal(rest, 1_000_000_000);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{sign}{seconds}s"),
                (0, minutes) => format!("{sign}{minutes}m{seconds}s"),
                (hours, minutes) => format!("{sign}{hours}h{minutes}m{seconds}s"),
            }
        }
    }
}

/// Formats `nanos` as a number of `unit`s, without trailing zeros. `unit` must be a power of ten.
fn decimal(nanos: u128, unit: u128) -> String {
    let fraction = format!("{:0width$}", nanos % unit, width = unit.ilog10() as usize);
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{}{point}{fraction}", nanos / unit)
}
