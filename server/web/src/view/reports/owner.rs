//! Shows whose a saved item is: the menus for its owner and for sharing it, and the loggers that its alert counts.
use super::alert;
use super::draft::Fields;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use maud::{Html, html};
use metlog_reports::report::Report;
use metlog_reports::saved::{Choice, Library, Origin};
use std::collections::BTreeSet;

/// The form field with the ID of the chosen owner. If it is empty, the library decides.
const OWNER: &str = "owner";
/// The form field that says who sees the item: [`TEAM`] or [`EVERYONE`]. Without the field, that stays as it is.
const VISIBILITY: &str = "visibility";
const TEAM: &str = "team";
const EVERYONE: &str = "everyone";

/// Reads what was chosen in the [`menus`].
pub(super) fn chosen(fields: &Fields) -> Choice {
    let owner = fields.find(OWNER).filter(|id| !id.is_empty()).map(str::to_owned);
    Choice { owner, is_shared: fields.text(VISIBILITY).map(|visibility| visibility == EVERYONE) }
}

/// Renders the menu for sharing, and the menu of owners if there is a choice. `before` is `None` for a new item.
pub(super) fn menus(request: &RequestContext, library: &Library, before: Option<&Origin>, fields: &Fields) -> Html {
    if !library.has_users() {
        return html! {};
    }

    let owners = library.possible_owners(before, &request.rights);
    let has_default = library.default_owner(before, &request.rights).is_some();
    let is_shared = chosen(fields).is_shared.unwrap_or_else(|| before.is_some_and(|before| before.is_shared));
    html! {
        div.row {
            @if owners.len() > usize::from(has_default) { label { "Owner" select name=(OWNER) {
                @if !has_default { option value="" { "the loggers that it has" } }
                @for owner in &owners {
                    option value=(owner.id()) selected[fields.get(OWNER) == owner.id()] { (visible_plain(&owner.to_string())) }
                }
            } } }
            label { "Visible to" select name=(VISIBILITY) {
                option value=(TEAM) selected[!is_shared] { "its team" }
                option value=(EVERYONE) selected[is_shared] { "everyone" }
            } }
        }
        p.note {
            "Its team is whoever may read all of its owner's loggers, and an alert counts only those. "
            "If everyone sees it, others get its title and queries, but only their own rows."
        }
    }
}

/// Returns the request, limited to the loggers that an item's rule reads.
pub(super) fn within_rule(request: &RequestContext, library: &Library, origin: &Origin) -> RequestContext {
    let rights = request.rights.clone().within(library.loggers(origin).as_ref());
    RequestContext { rights, ..request.clone() }
}

/// Returns the request with which a report is drawn. The chart of a saved rule shows only what its alert counts.
pub(in crate::view) fn for_chart(request: &RequestContext, library: &Library, report: &Report) -> RequestContext {
    match &report.saved {
        Some(item) if alert::is_rule(report) => within_rule(request, library, &item.origin),
        _ => request.clone(),
    }
}

/// Renders which loggers a saved rule and its chart count, and which it lacks for want of a group. Names only loggers
/// that the user may read.
pub(super) fn counted(request: &RequestContext, library: &Library, origin: &Origin) -> Html {
    let of_rule = library.loggers(origin);
    let shown = request.rights.clone().within(of_rule.as_ref());
    let Some(loggers) = shown.loggers() else { return html! {} };
    if !request.rights.covers(of_rule.as_ref()) {
        return html! { p.banner.restricted {
            "The alert also counts loggers that you may not read. This page counts only: "
            @if loggers.is_empty() { "none" } (names(loggers))
        } };
    }
    let lacking = library.lacking_loggers(origin, &request.rights);
    html! {
        p.banner.restricted { "The alert and this page count only these loggers: " (names(loggers)) }
        @if !lacking.is_empty() { p.banner.warn #lacking {
            "The alert belongs to no group, so it keeps the loggers that it was saved with. It lacks " (names(&lacking))
            "until an editor saves it with an owner that has them."
        } }
    }
}

fn names(loggers: &BTreeSet<String>) -> Html {
    html! { @for logger in loggers { code { (visible(logger)) } " " } }
}
