//! The table of services. The list fills it with the time range, and the overview with the last minutes.
use crate::part::spark::spark;
use maud::{Markup, html};

/// The names of the numbers that have a small chart, which are also the classes of their colours.
pub(super) const CHARTED: [&str; 3] = ["errors", "p95", "rate"];

/// `first` and `rate` are the headings of the names and of the rate, and `last` those after the charted numbers.
pub(super) fn show(caption: &str, [first, rate]: [&str; 2], last: &[&str], rows: Markup) -> Markup {
    html! { div.scroll tabindex="0" role="group" aria-label=(caption) { table.data.health {
        thead { tr {
            th scope="col" { (first) }
            @for heading in ["error rate", "p95", rate] { th scope="col" colspan="2" { (heading) } }
            @for heading in last { th scope="col" { (heading) } }
        } }
        tbody { (rows) }
    } } }
}

/// The cell with the small chart of one of the [`CHARTED`] numbers. It is blank without values.
pub(super) fn course(name: &str, values: &[f64]) -> Markup {
    let is_flat = values.iter().all(|value| *value == 0.0 || value.is_nan());
    html! { td class={ "course " (if is_flat { "flat" } else { name }) } {
        @if !values.is_empty() { (spark(values, &format!("{name} over time"))) }
    } }
}

/// The cell of a number that a service sends no data for.
pub(super) fn unknown() -> Markup {
    html! { td.n { span.null { "–" } } }
}
