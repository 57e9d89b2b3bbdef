//! The markup around the rows of a table: the headings, and a labelled box that scrolls independently of the page and
//! takes the keyboard's focus.
use maud::{Html, ToHtml, html};

/// A builder for the table. Columns are added from left to right.
pub(crate) struct ScrollTable {
    label: String,
    class: String,
    caption: Option<Html>,
    headings: Html,
}

impl ScrollTable {
    /// Starts a table with the CSS classes `class`. The label is for screen readers.
    pub(crate) fn new(label: impl Into<String>, class: &str) -> ScrollTable {
        ScrollTable { label: label.into(), class: class.to_owned(), caption: None, headings: html! {} }
    }

    /// Adds a caption for screen readers.
    pub(crate) fn caption(self, caption: impl ToHtml) -> ScrollTable {
        ScrollTable { caption: Some(caption.to_html()), ..self }
    }

    /// Adds columns of text.
    pub(crate) fn texts(self, headings: impl IntoIterator<Item = impl ToHtml>) -> ScrollTable {
        self.cells(html! { @for heading in headings { th scope="col" { (heading) } } })
    }

    /// Adds columns of numbers.
    pub(crate) fn numbers(self, headings: impl IntoIterator<Item = impl ToHtml>) -> ScrollTable {
        self.cells(html! { @for heading in headings { th.n scope="col" { (heading) } } })
    }

    /// Adds a column without a heading, for each row's links or buttons, if it `is_shown`.
    pub(crate) fn actions(self, is_shown: bool) -> ScrollTable {
        self.cells(html! { @if is_shown { td {} } })
    }

    /// Adds columns whose heading cells are already rendered.
    pub(crate) fn cells(self, cells: Html) -> ScrollTable {
        ScrollTable { headings: html! { (self.headings) (cells) }, ..self }
    }

    pub(crate) fn show(self, rows: Html) -> Html {
        html! { div.scroll tabindex="0" role="group" aria-label=(self.label) { table class=(self.class) {
            @if let Some(caption) = &self.caption { caption.sr { (caption) } }
            thead { tr { (self.headings) } }
            tbody { (rows) }
        } } }
    }
}
