//! Shows who owns a saved item: the menu in its form, and the loggers that its alert counts.
use super::alert;
use super::draft::Fields;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use maud::{Html, html};
use metlog_reports::report::Report;
use metlog_reports::saved::{Library, Origin};
use std::collections::BTreeSet;

/// The form field with the ID of the chosen owner. If it is empty, the library decides.
pub(super) const OWNER: &str = "owner";

/// Renders the menu of owners, unless there is no choice. `before` is `None` for a new item.
pub(super) fn menu(request: &RequestContext, library: &Library, before: Option<&Origin>, fields: &Fields) -> Html {
    let owners = library.possible_owners(before, &request.rights);
    let has_default = library.default_owner(before, &request.rights).is_some();
    if owners.len() <= usize::from(has_default) {
        return html! {};
    }
    html! {
        div.row { label { "Owner" select name=(OWNER) {
            @if !has_default { option value="" { "Nobody" } }
            @for owner in &owners {
                option value=(owner.id()) selected[fields.get(OWNER) == owner.id()] { (visible_plain(&owner.to_string())) }
            }
        } } }
        p.note { "An alert counts only its owner's loggers. Only those who may read all of them see it and can change it, so choose a single group to share it with that team." }
    }
}

/// Returns the request, limited to the loggers that an item's rule reads.
pub(super) fn within_rule(request: &RequestContext, library: &Library, origin: &Origin) -> RequestContext {
    let rights = request.rights.clone().within(library.loggers_of_rule(origin).as_ref());
    RequestContext { rights, ..request.clone() }
}

/// Returns the request with which a report is drawn. The chart of a saved rule shows only what its alert counts.
pub(in crate::view) fn for_chart(request: &RequestContext, library: &Library, report: &Report) -> RequestContext {
    match &report.saved {
        Some(item) if alert::is_rule(report) => within_rule(request, library, &item.origin),
        _ => request.clone(),
    }
}

/// Renders which loggers a saved rule and its chart count, and which it lacks for want of an owner. Names only loggers
/// that the user may read.
pub(super) fn counted(request: &RequestContext, library: &Library, origin: &Origin) -> Html {
    let of_rule = library.loggers_of_rule(origin);
    let shown = request.rights.clone().within(of_rule.as_ref());
    let Some(loggers) = shown.loggers() else { return html! {} };
    if !request.rights.covers(of_rule.as_ref()) {
        return html! { p.banner.restricted {
            "The alert also counts loggers that you may not read. This page counts only: "
            @if loggers.is_empty() { "none" } (names(loggers))
        } };
    }
    let lacking =
        if library.lacks_owner(origin) { library.lacking_loggers(origin, &request.rights) } else { BTreeSet::new() };
    html! {
        p.banner.restricted { "The alert and this page count only these loggers: " (names(loggers)) }
        @if !lacking.is_empty() { p.banner.warn #lacking {
            "The alert has no owner, so it keeps the loggers that it was saved with. It lacks " (names(&lacking))
            "until an editor saves it with an owner."
        } }
    }
}

fn names(loggers: &BTreeSet<String>) -> Html {
    html! { @for logger in loggers { code { (visible(logger)) } " " } }
}
