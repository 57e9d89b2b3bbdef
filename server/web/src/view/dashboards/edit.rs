//! The form for a dashboard's settings. Its handler also saves the panels, which `arrange` edits.
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::reports::alert::is_rule;
use crate::view::reports::dashboard::{ADD_COPY, CHOSEN, add_to_chosen, added};
use crate::view::reports::draft::{Draft, Fields, RESTORE, not_found, refusal};
use crate::view::reports::edit::{range_of, text_to_save};
use crate::view::reports::fields::{chosen, field};
use crate::view::reports::form;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use maud::html;
use metlog_reports::catalog::ReportCatalog;
use metlog_reports::dashboard::{Dashboard, PANELS_MAX, Panel};
use metlog_reports::report::Report;
use metlog_reports::saved::{Error, Kind, Library};
use std::collections::BTreeMap;

/// The prefix of the form fields that hold the dashboard's default values for the parameters of its panels.
const DEFAULT: &str = "defaults.";
/// The field for [`Dashboard::variables_filter_all`].
const FILTER_ALL: &str = "variables_filter_all";

/// Shows the form for an existing or a new dashboard. The URL may have a panel to add, and `copy` names a dashboard to
/// start from.
pub(super) async fn open(name: Option<Path<String>>, library: Library, request: RequestContext) -> Response {
    if !request.rights.can_edit() {
        return refusal(&request, &Error::NotAnEditor).into_response();
    }
    let shared = ReportCatalog::all(request.site.reports.as_deref(), &library).await.reports;
    let read = |text: &str| Dashboard::read(text).map(|dashboard| fields_of(&dashboard));
    let mut draft = match (name, request.get("copy")) {
        (None, None) => Draft::new(Kind::Dashboard, None, first_fields(&request, &shared)),
        (None, Some(original)) => match library.get(Kind::Dashboard, original).await {
            Ok(item) => match item.and_then(|item| Dashboard::from_item(&item).ok()) {
                Some(it) => {
                    // A panel has the name of its report, which may be one that the user may not see.
                    let is_visible = |panel: &&Panel| !request.rights.is_restricted() || panel.shown(&shared).is_some();
                    let panels =
                        it.panels.iter().filter(is_visible).map(|panel| panel.independent(&shared, is_rule)).collect();
                    let copy = Dashboard { title: format!("{} (copy)", it.title), panels, ..it };
                    Draft::new(Kind::Dashboard, None, fields_of(&copy))
                }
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
    dashboard.panels.extend(added(&request, &shared));
    draft.read_choices(&request, &library).await;
    show(&request, &shared, &draft, &dashboard)
}

/// Returns the settings of a new dashboard. It has the time range in which the first panel was viewed, or else a day. A
/// range of fixed times, as after zooming, would freeze the dashboard.
fn first_fields(request: &RequestContext, shared: &[Report]) -> Fields {
    let mut fields = Fields(vec![("from".to_owned(), "-24h".to_owned()), (FILTER_ALL.to_owned(), "true".to_owned())]);
    if let Some(report) = added(request, shared).and_then(|panel| panel.shown(shared)) {
        let mut request = request.clone();
        request.open_saved(report.from.as_deref(), report.to.as_deref());
        if request.range.is_trailing() || request.range.is_named() {
            fields.set_range(&request.range);
        }
    }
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
    let shared = ReportCatalog::all(request.site.reports.as_deref(), &library).await.reports;
    // The "Add to dashboard" menu posts the chosen dashboard as a field, and has the panel in the URL.
    if let Some(panel) = draft.fields.find(CHOSEN).and(added(&request, &shared)) {
        return add_to_chosen(&request, &library, &draft.fields, panel).await.into_response();
    }
    let mut dashboard = dashboard_of(&draft.fields);
    // Add the report that is selected in the menu, even if Add was not pressed.
    dashboard
        .panels
        .extend(draft.fields.text(ADD_COPY).map(|name| Panel::from_name(&name).independent(&shared, is_rule)));
    // A script's report stays shared.
    dashboard.panels.extend(draft.fields.text("add").as_deref().map(Panel::from_name));
    // Keep only the defaults that differ from the panels' own, so that later changes to those apply. A default for an
    // unknown parameter is dropped, unless a report is missing, which may have the parameter and may come back.
    let own = Dashboard { defaults: BTreeMap::new(), ..dashboard.clone() }.parameters(&shared);
    let is_any_missing = dashboard.reports(&shared).len() < dashboard.panels.len();
    dashboard.defaults.retain(|name, value| {
        own.iter().find(|own| own.name == *name).map_or(is_any_missing, |own| own.default != *value)
    });
    let next = match draft.action() {
        RESTORE => return draft.restore(&request, &library).await,
        "delete" => draft.delete(&request, &library).await,
        "save" => {
            let text = final_text(&request, &library, &draft, &mut dashboard).await;
            draft.save(&request, &library, text).await
        }
        _ => None,
    };
    if let Some(next) = next {
        return next.into_response();
    }
    draft.read_choices(&request, &library).await;
    show(&request, &shared, &draft, &dashboard)
}

/// Validates the dashboard, saves the shared reports that were changed "everywhere", and returns the TOML to save.
async fn final_text(
    request: &RequestContext,
    library: &Library,
    draft: &Draft,
    dashboard: &mut Dashboard,
) -> Result<String, Vec<String>> {
    range_of(request, &draft.fields).map_err(|error| vec![error.to_string()])?;
    let text = dashboard.text()?;
    // Saving will fail if somebody else came first, and the reports must then stay as they are.
    if let Some((name, base)) = draft.base().filter(|_| dashboard.panels.iter().any(|it| it.replaces.is_some())) {
        let current = library.get(Kind::Dashboard, name).await.map_err(|error| vec![error.to_string()])?;
        if current.is_none_or(|item| item.version != base) {
            return Ok(text);
        }
    }
    for panel in &mut dashboard.panels {
        let Some((version, text)) = panel.replaces.take().zip(panel.text.clone()) else { continue };
        let name = std::mem::take(&mut panel.report);
        let mut report = Draft::new(Kind::Report, Some(name.clone()), form::fields_of(&text)?);
        report.fields.set("version", version.to_string());
        let text = text_to_save(request, library, &mut report).await?;
        let changed = library.change(Kind::Report, &name, version, Some(&text), None, &request.rights).await;
        changed.map_err(|error| vec![format!("{name}: {error}"), "Save again to change it only here.".to_owned()])?;
        (panel.report, panel.text) = (name, None);
    }
    dashboard.text()
}

/// Converts a dashboard into form fields. [`dashboard_of`] does the reverse.
pub(super) fn fields_of(dashboard: &Dashboard) -> Fields {
    let mut fields = Fields::default();
    fields.set("title", &dashboard.title);
    fields.set("answers", &dashboard.answers);
    fields.set("from", dashboard.from.clone().unwrap_or_default());
    fields.set("to", dashboard.to.clone().unwrap_or_default());
    fields.set("refresh", dashboard.refresh.clone().unwrap_or_default());
    fields.set("pickers", dashboard.pickers.join(", "));
    fields.set(FILTER_ALL, dashboard.variables_filter_all.to_string());
    for (name, value) in &dashboard.defaults {
        fields.set(&format!("{DEFAULT}{name}"), value);
    }
    fields.set("layout", serde_json::json!(dashboard.panels).to_string());
    fields
}

pub(super) fn panels_in(layout: &str) -> Option<Vec<Panel>> {
    serde_json::from_str(layout).ok()
}

fn dashboard_of(fields: &Fields) -> Dashboard {
    // A script may post shared reports as fields such as `panels.0.report`, in place of `layout`.
    let panel = |at: usize| {
        let shared = Panel::from_name(fields.find(&format!("panels.{at}.report"))?);
        let [width, height] = ["width", "height"].map(|key| fields.get(&format!("panels.{at}.{key}")).parse().ok());
        let parameters = serde_json::from_str(fields.get(&format!("panels.{at}.parameters"))).unwrap_or_default();
        Some(Panel { wide: fields.get(&format!("panels.{at}.wide")) == "true", width, height, parameters, ..shared })
    };
    // Read one panel more than the limit, so that validation reports the excess.
    let listed = Vec::from_iter((0..=PANELS_MAX).map_while(panel));
    let mut defaults: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in fields.0.iter().filter_map(|(name, value)| Some((name.strip_prefix(DEFAULT)?, value))) {
        defaults.entry(name).or_default().extend(chosen(value));
    }
    Dashboard {
        title: fields.text("title").unwrap_or_default(),
        answers: fields.text("answers").unwrap_or_default(),
        from: fields.text("from"),
        to: fields.text("to"),
        refresh: fields.text("refresh"),
        pickers: fields.get("pickers").replace(',', " ").split_whitespace().map(str::to_owned).collect(),
        variables_filter_all: fields.get(FILTER_ALL) == "true",
        defaults: defaults.into_iter().map(|(name, values)| (name.to_owned(), values.join("\n"))).collect(),
        panels: panels_in(fields.get("layout")).filter(|it| !it.is_empty()).unwrap_or(listed),
    }
}

fn show(request: &RequestContext, shared: &[Report], draft: &Draft, dashboard: &Dashboard) -> Response {
    let parameters = dashboard.parameters(shared);
    // Defaults for reports that cannot be read now have no visible field, but must survive the edit.
    let unknown = dashboard.defaults.iter().filter(|(name, _)| parameters.iter().all(|known| known.name != **name));
    let titles = Vec::from_iter(dashboard.panels.iter().map(|panel| panel.title(panel.shown(shared).as_ref())));
    let fields = fields_of(dashboard);
    let body = html! {
        @for (name, value) in unknown { input type="hidden" name=(format!("{DEFAULT}{name}")) value=(value); }
        input type="hidden" name="layout" value=(fields.get("layout"));
        (fields.description(true))
        div.row {
            div.grow { (fields.input("Pickers", "pickers", "fields, such as service, host")) }
            (fields.select("Variables filter", FILTER_ALL, &[("true", "all panels"), ("false", "those that name them")]))
            (fields.input("Refresh every", "refresh", "never, or such as 30s"))
        }
        @if !parameters.is_empty() { fieldset { legend { "Defaults" } div.row {
            @for parameter in &parameters { (field(parameter, &format!("{DEFAULT}{}", parameter.name), &parameter.default)) }
        } } }
        @if !titles.is_empty() { p.note { "Panels: " (visible(&titles.join(", "))) } }
    };
    let mut page = request.page(if draft.base().is_some() { "Edit dashboard" } else { "New dashboard" });
    page.now(draft.form(request, body, html! {}));
    draft.respond(page)
}
