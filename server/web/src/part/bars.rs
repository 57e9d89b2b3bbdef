//! Horizontal bars by category, as a table with the number next to each bar.
use crate::part::scroll::ScrollTable;
use crate::text::{visible, visible_plain};
use maud::{Html, html};

/// One category of a bar chart.
#[derive(Debug, Clone)]
pub(crate) struct Bar {
    /// The category's name, which may be a link.
    pub label: Html,
    /// The number that sets the bar's length.
    pub value: f64,
    /// The number as formatted for the reader.
    pub shown: String,
}

/// Renders a table of bars. `heads` are the headings of the label column and the number column.
pub(crate) fn bars(heads: [&str; 2], bars: &[Bar]) -> Html {
    let most = bars.iter().map(|bar| bar.value).fold(0.0, f64::max);
    let label = format!("{} by {}", visible_plain(heads[1]), visible_plain(heads[0]));
    let [name, number] = heads.map(visible);
    let table =
        ScrollTable::new(label, "bars").texts([name]).numbers([number]).cells(html! { th aria-hidden="true" {} });
    table.show(html! { @for bar in bars { tr {
        th scope="row" { (bar.label) }
        td.n { (bar.shown) }
        td.track aria-hidden="true" { (track(share(bar.value, most))) }
    } } })
}

/// Renders a label, wrapped in a link if a URL is given.
pub(crate) fn link_to(link: Option<String>, label: Html) -> Html {
    html! { @match link { Some(link) => a href=(link) { (label) }, None => (label) } }
}

fn share(value: f64, most: f64) -> f64 {
    if most > 0.0 { (value / most).clamp(0.0, 1.0) } else { 0.0 }
}

/// Renders a bar that fills the fraction `share` of the available width.
pub(crate) fn track(share: f64) -> Html {
    html! {
        svg.track viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true" {
            rect.fill x="0" y="0" width=(format!("{:.2}", share * 100.0)) height="8" {}
        }
    }
}
