//! A grid of numbers, with each cell shaded for easy scanning.
use crate::part::bars::link_to;
use crate::part::scroll::ScrollTable;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::number::with_unit;

/// The number of the darkest shade. The style sheet has `h0` to `h9`.
const SHADES: f64 = 9.0;

/// Renders a grid from column titles and rows, each with a title and one value per column.
pub(crate) fn heat(caption: &str, columns: &[String], rows: &[(Html, Vec<Option<f64>>)]) -> Html {
    linked(caption, columns, rows, &|_, _| None)
}

/// Renders a grid like [`heat`], with links: `link` gives the URL for the indices of a row and a column.
pub(crate) fn linked(
    caption: &str,
    columns: &[String],
    rows: &[(Html, Vec<Option<f64>>)],
    link: &dyn Fn(usize, usize) -> Option<String>,
) -> Html {
    let values = rows.iter().flat_map(|(_, values)| values.iter().flatten().copied());
    let most = values.filter(|value| value.is_finite()).fold(0.0, f64::max);
    let table = ScrollTable::new(caption, "heat").caption(caption).cells(html! { td {} });
    table.texts(columns.iter().map(|column| visible(column))).show(html! {
        @for (row, (title, values)) in rows.iter().enumerate() { tr {
            th scope="row" { (title) }
            @for (column, value) in values.iter().enumerate() { (cell(*value, most, link(row, column))) }
        } }
    })
}

fn cell(value: Option<f64>, most: f64, link: Option<String>) -> Html {
    match value {
        None => html! { td.none { "–" } },
        Some(value) => {
            let shade = if most > 0.0 { (value.max(0.0) / most).sqrt() * SHADES } else { 0.0 };
            let shown = link_to(link, html! { (with_unit(value, "")) });
            html! { td class=(format!("n h{}", shade.round() as u8)) { (shown) } }
        }
    }
}
