//! Edits the panels on a dashboard's own page. Nothing is stored before Save, so Cancel undoes everything.
//!
//! The unsaved panels are JSON in the field `layout`, which is posted from page to page. `dashboard.js` moves, resizes
//! and removes them, and `draft.js` posts them with every link that stays in the editor. A page that was
//! drawn from posted panels says so with `data-carried`; on any other, `draft.js` brings back the unsaved ones.
use super::edit::{fields_of, panels_in};
use crate::part::submission;
use crate::request::RequestContext;
use crate::text::visible_plain;
use crate::view::reports::alert::is_rule;
use crate::view::reports::dashboard::{ADD_COPY, showing};
use crate::view::reports::draft::{Draft, Fields, KEEP_RANGE};
use crate::view::reports::edit::{as_meant, automatic_title, show, text_to_save};
use crate::view::reports::form;
use axum::response::Response;
use maud::{Html, html};
use metlog_reports::dashboard::{Dashboard, PANELS_MAX, Panel};
use metlog_reports::report::Report;
use metlog_reports::saved::{Kind, Library};

/// The URL parameter that switches the page to editing, and holds the dashboard's version at that moment. The hyphen
/// avoids a clash with the panels' parameters, whose names cannot have one.
pub(super) const VERSION: &str = "edit-version";
/// The URL parameter or field with the position of the panel whose form is shown, or with `new`.
const PANEL: &str = "edit-panel";
/// The URL parameter with the position of the panel to duplicate.
const DUPLICATE: &str = "edit-duplicate";

/// Applies the unsaved panels and the requested change to `dashboard`, and removes that change from the request.
/// Returns a panel's form if that is to be shown instead of the dashboard.
pub(super) async fn apply(
    request: &mut RequestContext,
    library: &Library,
    shared: &[Report],
    dashboard: &mut Dashboard,
    posted: Fields,
) -> Option<Response> {
    let asked = request.clone();
    let is_change = |key: &str| [PANEL, DUPLICATE, KEEP_RANGE, "query.kind"].contains(&key);
    request.parameters.retain(|(key, _)| !is_change(key));
    let unsaved = posted.find("layout").or(asked.get("edit-layout")).and_then(panels_in);
    if let Some(panels) = unsaved.filter(|panels| panels.len() <= PANELS_MAX) {
        dashboard.panels = panels;
    }
    let has_room = dashboard.panels.len() < PANELS_MAX;
    let position = |text: &str| text.parse().ok().filter(|at: &usize| *at < dashboard.panels.len());
    if let Some(text) = posted.find(PANEL).or(asked.get(PANEL)).filter(|text| has_room || position(text).is_some()) {
        let at = position(text);
        return panel_form(asked, request.here_with(&[]), library, shared, dashboard, at, posted).await;
    }
    if let Some(at) = asked.get(DUPLICATE).and_then(position).filter(|_| has_room) {
        let copy = dashboard.panels[at].independent(shared, is_rule);
        dashboard.panels.insert(at + 1, copy);
    } else if let Some(name) = posted.text(ADD_COPY).filter(|_| has_room) {
        dashboard.panels.push(Panel::from_name(&name).independent(shared, is_rule));
    }
    None
}

/// Returns the form of the panel at `at`, or of a new one. After Apply, puts the panel into `dashboard` instead.
/// `editor` is the address to go back to.
async fn panel_form(
    request: RequestContext,
    editor: String,
    library: &Library,
    shared: &[Report],
    dashboard: &mut Dashboard,
    at: Option<usize>,
    posted: Fields,
) -> Option<Response> {
    let before = at.map(|at| dashboard.panels[at].clone()).unwrap_or_default();
    let report = shared.iter().find(|report| report.name == before.report);
    let changeable = report.and_then(|it| it.saved.as_ref()).filter(|item| item.can_be_changed_by(&request.rights));
    let is_carried = posted.find("layout").is_some();
    let mut fields = as_meant(&request, posted);
    if fields.get("action").is_empty() {
        let of_text = before.shown(shared).and_then(|report| form::fields_of(&report.text).ok());
        let of_link = request.parameters.iter().filter(|(key, _)| key == "query.kind" || key == KEEP_RANGE);
        fields = of_text.unwrap_or_else(|| Fields(of_link.cloned().collect()));
        fields.set("version", before.replaces.or(changeable.map(|item| item.version)).unwrap_or_default().to_string());
        fields.set("everywhere", before.replaces.is_some().to_string());
        // A title that describes the chart must change with it.
        if fields.text("title") == automatic_title(&fields) {
            fields.set("title", "");
        }
        if at.is_none() || (before.report.is_empty() && fields.get(KEEP_RANGE) != "true") {
            fields.set_range(&request.range);
        }
    }
    // The query may now use a variable of the dashboard, which then needs no definition.
    for parameter in dashboard.parameters(shared) {
        if !form::is_declared(&fields, &parameter.name) {
            fields.0.extend(form::fields_of_parameter(&parameter));
        }
    }
    let is_everywhere = changeable.is_some() && fields.get("everywhere") == "true";
    let mut draft = Draft::new(Kind::Report, None, fields.clone());
    if draft.action() == "save" {
        // Only the shared report notifies.
        draft.fields.0.retain(|(name, _)| is_everywhere || !name.starts_with("alert."));
        let text = text_to_save(&request, library, &mut draft).await;
        if let Some(text) = draft.valid(text) {
            let replaces = fields.get("version").parse().ok().filter(|_| is_everywhere);
            let report = if is_everywhere { before.report } else { String::new() };
            let mut panel = Panel { report, text: Some(text), replaces, ..before };
            let declared = panel.shown(shared).map(|report| report.parameters).unwrap_or_default();
            panel.parameters.retain(|name, _| declared.iter().any(|parameter| parameter.name == *name));
            match at {
                Some(at) => dashboard.panels[at] = panel,
                None => dashboard.panels.push(panel),
            }
            return None;
        }
        draft.fields = fields;
    }
    let inputs = html! {
        input type="hidden" name="layout" value=(fields_of(dashboard).get("layout")) data-carried[is_carried];
        input type="hidden" name=(PANEL) value=[at];
        @if let Some(report) = report { fieldset { legend { "This panel shows a shared report. Change it" }
            label.check {
                input type="radio" name="everywhere" value="false" checked[!is_everywhere];
                "Only here" @if form::has_alert(&draft.fields) { ", without its alert" }
            }
            label.check {
                input type="radio" name="everywhere" value="true" checked[is_everywhere] disabled[changeable.is_none()];
                "Everywhere" @if report.saved.is_none() { " (edit its file instead)" } @else if changeable.is_none() { " (only its owner can)" }
            }
            (showing(&request, library, &report.name).await)
        } }
    };
    draft.editor = Some((editor, inputs));
    Some(show(request, library.clone(), draft).await)
}

/// Renders the toolbar above the panels.
pub(super) fn bar(
    request: &RequestContext,
    dashboard: &Dashboard,
    shared: &[Report],
    is_unsaved: bool,
    is_carried: bool,
) -> Html {
    let settings = request.link(&format!("{}/edit", request.path), &[]);
    html! {
        form.card.arrange method="post" action=(settings) data-unsaved[is_unsaved] data-carried[is_carried] {
            (submission::field())
            input type="hidden" name="version" value=[request.get(VERSION)];
            @for (name, value) in &fields_of(dashboard).0 { input type="hidden" name=(name) value=(value); }
            div.actions {
                button.primary type="submit" name="action" value="save" { "Save" }
                a.button.cancel href=(request.here_with(&[(VERSION, ""), ("edit-layout", "")])) { "Cancel" }
                a.button href=(request.here_with(&[(PANEL, "new"), ("query.kind", "measure")])) { "New chart" }
                a.button href=(request.here_with(&[(PANEL, "new")])) { "New panel" }
                select name=(ADD_COPY) aria-label="A report to add" {
                    option value="" { "Existing report…" }
                    @for report in shared { option value=(report.name) { (visible_plain(&report.title)) } }
                }
                button type="submit" formaction=(request.here_with(&[])) { "Add" }
                button type="submit" name="action" value="settings" { "Settings" }
            }
            @if dashboard.panels.len() >= PANELS_MAX { p.banner.warn { "A dashboard has at most " (PANELS_MAX) " panels. Remove one to add another." } }
            p.note { "Drag ⠿ to move a panel and its corner to resize it, or focus either and press the arrow keys. Nothing is changed until you save." }
            p.sr role="status" {}
        }
    }
}

/// Renders the controls in the header of the panel at position `at`.
pub(super) fn tools(request: &RequestContext, at: usize, panel: &Panel, title: &str) -> Html {
    let link = |key: &str| request.here_with(&[(key, &at.to_string())]);
    html! { span.tools data-panel=(serde_json::json!(panel)) {
        button.move type="button" title="Move" aria-label={ "Move: " (title) } { "⠿" }
        a.button href=(link(PANEL)) data-position=(PANEL) aria-label={ "Edit: " (title) } { "Edit" }
        a.button href=(link(DUPLICATE)) data-position=(DUPLICATE) aria-label={ "Duplicate: " (title) } { "Duplicate" }
        button.remove type="button" title="Remove" aria-label={ "Remove: " (title) } { "×" }
        button.resize type="button" title="Resize" aria-label={ "Resize: " (title) } { "◢" }
    } }
}
