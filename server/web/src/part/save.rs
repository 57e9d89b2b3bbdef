//! The link from a view to the form that saves what it shows as a report.
use crate::request::RequestContext;
use maud::{Markup, html};

/// The form for a new report. No file's report can have this path.
pub(crate) const NEW_REPORT: &str = "/reports/-/new";

/// A link to the form, with some of its fields filled in; nothing for users who cannot save.
pub(crate) fn link(request: &RequestContext, label: &str, fields: &[(&str, &str)]) -> Markup {
    html! { @if request.rights.can_edit() { a.button.save href=(request.link_with_range(NEW_REPORT, fields)) { (label) } } }
}
