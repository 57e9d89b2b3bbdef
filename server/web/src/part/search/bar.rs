//! The query bar, which Logs, Traces, Metrics and their charts all have beside their tabs.
use maud::{Markup, html};

/// The search box and its button, for a form with the class `search`. `error` is the ID of what says that it is wrong.
pub(crate) fn show(name: &str, text: &str, example: &str, error: Option<&str>) -> Markup {
    html! {
        label.sr for=(name) { "Filter" }
        input id=(name) name=(name) type="search" value=(text) placeholder=(example) maxlength="4096"
            autocomplete="off" autocapitalize="off" spellcheck="false"
            aria-invalid=[error.map(|_| "true")] aria-describedby=[error];
        button.primary type="submit" { "Search" }
    }
}
