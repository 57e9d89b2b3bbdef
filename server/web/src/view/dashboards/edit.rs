//! The form for a dashboard's settings and list of reports. Every button posts the form, so editing works without
//! scripts.
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::reports::catalog::ReportCatalog;
use crate::view::reports::dashboard::{ADD_WITH, CHOSEN, Dashboard, PANELS_MAX, Panel, add_to_chosen};
use crate::view::reports::draft::{Draft, Fields, RESTORE, not_found, refusal};
use crate::view::reports::edit::range_of;
use crate::view::reports::fields::{chosen, field};
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use maud::{Markup, html};
use metlog_reports::saved::{Error, Kind, Library};
use std::collections::BTreeMap;

/// The prefix of the form fields that hold the dashboard's default values for the parameters of its reports.
const DEFAULT: &str = "defaults.";

/// Shows the form for an existing or a new dashboard. In the URL, `add` names a report to append, and `copy` names a
/// dashboard to start from.
pub(super) async fn open(name: Option<Path<String>>, library: Library, request: RequestContext) -> Response {
    if !request.rights.can_edit() {
        return refusal(&request, &Error::NotAnEditor).into_response();
    }
    let catalog = ReportCatalog::all(&request, &library).await;
    let read = |text: &str| Dashboard::read(text).map(|dashboard| fields_of(&dashboard));
    let mut draft = match (name, request.get("copy")) {
        (None, None) => Draft::new(Kind::Dashboard, None, first_range(&request, &catalog)),
        (None, Some(original)) => match library.get(Kind::Dashboard, original).await {
            Ok(item) => match item.and_then(|item| Dashboard::from_item(&item).ok()) {
                Some(it) => Draft::new(
                    Kind::Dashboard,
                    None,
                    fields_of(&Dashboard { title: format!("{} (copy)", it.title), ..it }),
                ),
                None => return not_found(&request, Kind::Dashboard, html! {}).into_response(),
            },
            Err(error) => return refusal(&request, &error).into_response(),
        },
        (Some(Path(name)), _) => match Draft::open(&request, &library, (Kind::Dashboard, name), read).await {
            Ok(draft) => draft,
            Err(page) => return page.into_response(),
        },
    };
    let mut dashboard = dashboard_of(&draft.fields);
    dashboard.panels.extend(added(&request));
    draft.read_choices(&request, &library).await;
    show(&request, &catalog, &draft, &dashboard, None)
}

/// Returns the panel that the URL asks to add.
fn added(request: &RequestContext) -> Option<Panel> {
    let parameters = serde_json::from_str(request.get(ADD_WITH).unwrap_or_default()).unwrap_or_default();
    request.get("add").map(|report| Panel { parameters, ..Panel::new(report) })
}

/// Returns the initial time range of a new dashboard: the range in which the first report was viewed, or else a day.
fn first_range(request: &RequestContext, catalog: &ReportCatalog) -> Fields {
    let mut request = request.clone();
    match request.get("add").and_then(|name| catalog.find(name)) {
        Some(report) => request.open_saved(report.from.as_deref(), report.to.as_deref()),
        None => return Fields(vec![("from".to_owned(), "-24h".to_owned())]),
    }
    let mut fields = Fields::default();
    fields.set_range(&request.range);
    fields
}

/// Handles every button of the form, and also a choice in the "Add to dashboard" menu. `name` is `None` for a new
/// dashboard.
pub(super) async fn submit(
    name: Option<Path<String>>,
    library: Library,
    request: RequestContext,
    body: String,
) -> Response {
    if !request.rights.can_edit() {
        return refusal(&request, &Error::NotAnEditor).into_response();
    }
    let mut draft = Draft::new(Kind::Dashboard, name.map(|Path(name)| name), Fields::posted(&body));
    // The "Add to dashboard" menu posts the chosen dashboard as a field, and names the report in the URL.
    if let Some(panel) = draft.fields.find(CHOSEN).and(added(&request)) {
        return add_to_chosen(&request, &library, &draft.fields, panel).await.into_response();
    }
    let catalog = ReportCatalog::all(&request, &library).await;
    let mut dashboard = dashboard_of(&draft.fields);
    // Add the report that is selected in the menu, even if Add was not pressed.
    dashboard.panels.extend(draft.fields.text("add").as_deref().map(Panel::new));
    // Keep only the defaults that differ from the reports' own, so that later changes to a report's defaults apply.
    if catalog.error.is_none() {
        let own = Dashboard { panels: dashboard.panels.clone(), ..Dashboard::default() }.parameters(&catalog);
        // A default for a parameter that no report has is dropped, unless a report is missing. That report may have the
        // parameter, and may be only temporarily invalid.
        let is_any_missing = dashboard.panels.iter().any(|panel| catalog.find(&panel.report).is_none());
        dashboard.defaults.retain(|name, value| {
            own.iter().find(|own| own.name == *name).map_or(is_any_missing, |own| own.default != *value)
        });
    }
    let focus = rearrange(&mut dashboard.panels, draft.action());
    let next = match draft.action() {
        RESTORE => return draft.restore(&request, &library).await,
        "delete" => draft.delete(&request, &library).await,
        "save" => {
            let range = range_of(&request, &draft.fields).map_err(|error| vec![error.to_string()]);
            draft.save(&request, &library, range.and_then(|_| dashboard.text())).await
        }
        _ => None,
    };
    if let Some(next) = next {
        return next.into_response();
    }
    draft.read_choices(&request, &library).await;
    show(&request, &catalog, &draft, &dashboard, focus.as_deref())
}

/// Applies a button's action to the panels: `up 2` moves the panel at index 2 up by one. Returns the control that gets
/// the focus.
fn rearrange(panels: &mut Vec<Panel>, action: &str) -> Option<String> {
    if action == "add" {
        return Some("add".to_owned());
    }
    let (verb, at) = action.split_once(' ')?;
    let at = at.parse().ok().filter(|at| *at < panels.len())?;
    let to = match verb {
        "up" => usize::saturating_sub(at, 1),
        "down" => (at + 1).min(panels.len() - 1),
        "remove" => {
            panels.remove(at);
            return Some("add".to_owned());
        }
        _ => return None,
    };
    panels.swap(at, to);
    Some(format!("{verb} {to}"))
}

/// Converts a dashboard into form fields, such as `title` and `panels.0.report`. [`dashboard_of`] does the reverse.
pub(super) fn fields_of(dashboard: &Dashboard) -> Fields {
    let mut fields = Fields::default();
    fields.set("title", &dashboard.title);
    fields.set("answers", &dashboard.answers);
    fields.set("from", dashboard.from.clone().unwrap_or_default());
    fields.set("to", dashboard.to.clone().unwrap_or_default());
    fields.set("refresh", dashboard.refresh.clone().unwrap_or_default());
    for (name, value) in &dashboard.defaults {
        fields.set(&format!("{DEFAULT}{name}"), value);
    }
    for (at, panel) in dashboard.panels.iter().enumerate() {
        fields.set(&format!("panels.{at}.report"), &panel.report);
        fields.set(&format!("panels.{at}.parameters"), panel.parameters_json());
        fields.set(&format!("panels.{at}.wide"), panel.wide.to_string());
        for (key, size) in [("width", panel.width), ("height", panel.height)] {
            fields.set(&format!("panels.{at}.{key}"), size.map(|size| size.to_string()).unwrap_or_default());
        }
    }
    fields
}

fn dashboard_of(fields: &Fields) -> Dashboard {
    let panel = |at: usize| {
        let report = fields.find(&format!("panels.{at}.report"))?.to_owned();
        let [width, height] = ["width", "height"].map(|key| fields.get(&format!("panels.{at}.{key}")).parse().ok());
        let parameters = serde_json::from_str(fields.get(&format!("panels.{at}.parameters"))).unwrap_or_default();
        Some(Panel { report, wide: fields.get(&format!("panels.{at}.wide")) == "true", width, height, parameters })
    };
    let mut defaults: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in fields.0.iter().filter_map(|(name, value)| Some((name.strip_prefix(DEFAULT)?, value))) {
        defaults.entry(name).or_default().extend(chosen(value));
    }
    // The editor on the dashboard's own page sends all panels as JSON in one field.
    let arranged = serde_json::from_str(fields.get("layout")).ok();
    Dashboard {
        title: fields.text("title").unwrap_or_default(),
        answers: fields.text("answers").unwrap_or_default(),
        from: fields.text("from"),
        to: fields.text("to"),
        refresh: fields.text("refresh"),
        defaults: defaults.into_iter().map(|(name, values)| (name.to_owned(), values.join("\n"))).collect(),
        // Read one panel more than the limit, so that validation reports the excess.
        panels: arranged.unwrap_or_else(|| (0..=PANELS_MAX).map_while(panel).collect()),
    }
}

/// Renders the form. `focus` is the action of the control that gets the keyboard's focus, such as `up 1`.
fn show(
    request: &RequestContext,
    catalog: &ReportCatalog,
    draft: &Draft,
    dashboard: &Dashboard,
    focus: Option<&str>,
) -> Response {
    let parameters = dashboard.parameters(catalog);
    // Defaults for reports that cannot be read now have no visible field, but must survive the edit.
    let unknown = dashboard.defaults.iter().filter(|(name, _)| parameters.iter().all(|known| known.name != **name));
    let body = html! {
        @for (name, value) in unknown { input type="hidden" name=(format!("{DEFAULT}{name}")) value=(value); }
        (draft.fields.description(true))
        div.row { (draft.fields.input("Refresh every", "refresh", "never, or such as 30s")) }
        fieldset { legend { "Reports" }
            @if let Some(error) = &catalog.error { p.banner.bad role="alert" { (visible(&error.to_string())) } }
            ol.arranged { @for (at, panel) in dashboard.panels.iter().enumerate() { (row(catalog, panel, at, focus)) } }
            @if dashboard.panels.len() < PANELS_MAX {
                div.row {
                    label.grow { "Add a report" select name="add" autofocus[focus == Some("add")] {
                        option value="" { "Choose…" }
                        @for report in &catalog.reports { option value=(report.name) { (visible_plain(&report.title)) } }
                    } }
                    button type="submit" name="action" value="add" formnovalidate { "Add" }
                }
            }
        }
        @if !parameters.is_empty() {
            fieldset { legend { "Default parameters" }
                div.row { @for parameter in &parameters {
                    (field(parameter, &format!("{DEFAULT}{}", parameter.name), &parameter.default))
                } }
                p.note { "Reports share the parameters that have the same name." }
            }
        }
    };
    let mut page = request.page(if draft.base().is_some() { "Edit dashboard" } else { "New dashboard" });
    page.now(draft.form(request, body, html! {}));
    draft.respond(page)
}

fn row(catalog: &ReportCatalog, panel: &Panel, at: usize, focus: Option<&str>) -> Markup {
    let report = catalog.find(&panel.report);
    let title = panel.title(report);
    html! { li {
        input type="hidden" name=(format!("panels.{at}.report")) value=(panel.report);
        input type="hidden" name=(format!("panels.{at}.parameters")) value=(panel.parameters_json());
        @for (key, size) in [("width", panel.width), ("height", panel.height)] { input type="hidden" name=(format!("panels.{at}.{key}")) value=[size]; }
        span.grow { (title) @if report.is_none() { " " span.badge.warn { "missing" } } }
        label.check { input type="checkbox" name=(format!("panels.{at}.wide")) value="true" checked[panel.wide]; "Full width" span.sr { ": " (title) } }
        @for (verb, symbol, words) in [("up", "↑", "Move up"), ("down", "↓", "Move down"), ("remove", "×", "Remove")] {
            @let action = format!("{verb} {at}");
            button type="submit" name="action" value=(action) formnovalidate title=(words) aria-label=(format!("{words}: {title}")) autofocus[focus == Some(&action)] { (symbol) }
        }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buttons_move_and_remove_panels_within_bounds() {
        for (action, order, focus) in [
            ("up 1", "bac", Some("up 0")),
            ("up 0", "abc", Some("up 0")),
            ("down 1", "acb", Some("down 2")),
            ("down 2", "abc", Some("down 2")),
            ("remove 0", "bc", Some("add")),
            ("remove 3", "abc", None),
            ("save", "abc", None),
        ] {
            let mut panels = ["a", "b", "c"].map(Panel::new).to_vec();
            assert_eq!(rearrange(&mut panels, action).as_deref(), focus);
            assert_eq!(panels.iter().map(|panel| &*panel.report).collect::<String>(), order);
        }
    }

    #[tokio::test]
    async fn form_keeps_defaults_of_reports_that_are_not_listed() {
        let site = crate::site::Site::new(None, None, None, String::new());
        let request = RequestContext::new(site, metlog_engine::Permissions::everything(), "/dashboards/d/edit", "", 0);
        let catalog = ReportCatalog::default();
        let draft = Draft::new(Kind::Dashboard, None, Fields::posted("title=T&defaults.who=all&panels.0.report=x"));
        let page = show(&request, &catalog, &draft, &dashboard_of(&draft.fields), None).into_body();
        let page = String::from_utf8(axum::body::to_bytes(page, 1 << 20).await.unwrap().to_vec()).unwrap();
        assert!(page.contains("name=\"defaults.who\" value=\"all\""), "{page}");
    }

    #[test]
    fn dashboard_passes_through_form_and_file_unchanged() {
        let body = "title=T%22&from=-7d&defaults.service=a%0Ab&panels.0.report=x&panels.1.report=y&panels.1.wide=true&panels.1.height=2&refresh=30s";
        let dashboard = dashboard_of(&Fields::posted(body));
        assert_eq!(dashboard.panels, [Panel::new("x"), Panel { wide: true, height: Some(2), ..Panel::new("y") }]);
        assert_eq!(dashboard_of(&fields_of(&Dashboard::read(&dashboard.text().unwrap()).unwrap())), dashboard);
        let crowded = Dashboard { panels: vec![Panel::new("x"); PANELS_MAX + 1], ..dashboard };
        assert_eq!(dashboard_of(&fields_of(&crowded)).text().unwrap_err(), ["panels: there can be at most 24"]);
    }
}
