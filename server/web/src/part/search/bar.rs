//! The query bar that appears beside the tabs of the Logs, Traces and Metrics pages and their charts.
use maud::{Html, html};

/// Renders the search box and button, for a form with the class `search`. `error` is the ID of the element that
/// describes a mistake in the search.
pub(crate) fn show(name: &str, text: &str, example: &str, error: Option<&str>) -> Html {
    html! {
        label.sr for=(name) { "Filter" }
        input id=(name) name=(name) type="search" value=(text) placeholder=(example) maxlength="4096"
            autocomplete="off" autocapitalize="off" spellcheck="false"
            aria-invalid=[error.map(|_| "true")] aria-describedby=[error];
        button.primary type="submit" { "Search" }
    }
}
