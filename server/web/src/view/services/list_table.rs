//! Renders the table of services, for both the Services page (the whole time range) and the overview (the last
//! minutes).
use crate::part::scroll::ScrollTable;
use crate::part::spark::spark;
use maud::{Html, html};

/// The names of the numbers that have a sparkline. The names are also the CSS classes for the colours.
pub(super) const CHARTED: [&str; 3] = ["errors", "p95", "rate"];

/// Renders the table around `rows`. `first` is the heading of the column of names, `rate` is the heading of the rate,
/// and `last` has the headings of the columns after the sparklines.
pub(super) fn show(caption: &str, [first, rate]: [&str; 2], last: &[&str], rows: Html) -> Html {
    let charted = html! { @for heading in ["error rate", "p95", rate] { th scope="col" colspan="2" { (heading) } } };
    ScrollTable::new(caption, "data health").texts([first]).cells(charted).texts(last).show(rows)
}

/// Renders the cell with the sparkline of one of the [`CHARTED`] numbers. The cell is blank without values.
pub(super) fn course(name: &str, values: &[f64]) -> Html {
    let is_flat = values.iter().all(|value| *value == 0.0 || value.is_nan());
    html! { td class={ "course " (if is_flat { "flat" } else { name }) } {
        @if !values.is_empty() { (spark(values, &format!("{name} over time"))) }
    } }
}

/// Renders the cell for a number that a service sends no data for.
pub(super) fn unknown() -> Html {
    html! { td.n { span.null { "–" } } }
}
