//! A sparkline for a row or tile, with a text description.
use crate::part::chart::has_begun;
use maud::{Html, html};

/// The width and height in `viewBox` units.
const SIZE: (f64, f64) = (120.0, 24.0);

/// Draws the counts of the buckets that begin at `starts`, up to the present.
pub(crate) fn until_now(starts: &[i64], counts: &[f64], title: &str) -> Html {
    let drawn = starts.iter().zip(counts).map(|(start, count)| if has_begun(*start) { *count } else { f64::NAN });
    spark(&Vec::from_iter(drawn), title)
}

/// Draws evenly spaced values as a line, with gaps at values that are not finite. `title` is for screen readers.
pub fn spark(values: &[f64], title: &str) -> Html {
    let most = values.iter().copied().filter(|value| value.is_finite()).fold(0.0, f64::max);
    let step = SIZE.0 / values.len().saturating_sub(1).max(1) as f64;
    let y = |value: f64| SIZE.1 - 1.5 - if most > 0.0 { value.max(0.0) / most * (SIZE.1 - 3.0) } else { 0.0 };
    let points: Vec<(f64, f64)> = values.iter().enumerate().map(|(at, value)| (at as f64 * step, *value)).collect();
    let runs = points.split(|(_, value)| !value.is_finite()).filter_map(|run| {
        let line: Vec<String> = run.iter().map(|(x, value)| format!("{x:.1},{:.1}", y(*value))).collect();
        Some((run.first()?.0, line.join(" "), run.last()?.0))
    });
    html! {
        svg.spark viewBox=(format!("0 0 {} {}", SIZE.0, SIZE.1)) preserveAspectRatio="none" role="img" aria-label=(title) {
            @if points.len() > 1 { @for (start, line, end) in runs {
                polygon.under points=(format!("{start:.1},{h} {line} {end:.1},{h}", h = SIZE.1)) {}
                // The final `h.5` draws a short dash, so that a single point is visible.
                path.line d={ "M" (line) "h.5" } {}
            } }
        }
    }
}
