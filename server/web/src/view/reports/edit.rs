//! The handlers that create, copy, change and delete a saved report, with previews of the result and the alert.
//!
//! An alert is a report with a threshold, and a dashboard's panel has a report's text, so the form serves all three. A
//! report has either the text of a query, or a chart that is defined by settings called *keys*, such as `query.by`.
use super::compared::{self, Values};
use super::draft::{self, Draft, Fields, KEEP_RANGE, not_found, refusal};
use super::form::Purpose;
use super::import::{check_receivers, receivers};
use super::threshold::{self, SUGGEST};
use super::{alert, choices, dashboard, form, owner, pasted, schedule, trial};
use crate::part::block;
use crate::part::chart_kinds::controls;
use crate::part::save::FOR_DASHBOARD;
pub(in crate::view) use crate::part::save::NEW_ALERT;
use crate::part::save::described::{self, PREFIX};
use crate::part::search::names::{self, Missing, Resolved};
use crate::query::{ViewError, examples};
use crate::request::RequestContext;
use crate::text::visible;
use axum::extract::Path;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use metlog_alerts::{Evaluation, RULES_MAX, Rule, compared_column, instances, value_in_unit};
use metlog_model::duration::millis;
use metlog_model::time::DAY;
use metlog_reports::catalog::ReportCatalog;
use metlog_reports::chart::{Column, Description, is_search};
use metlog_reports::dashboard::Panel;
use metlog_reports::number::counted;
use metlog_reports::range::{FROM, InvalidRange, Range};
use metlog_reports::report::Input;
use metlog_reports::saved::{Error, Kind, Library};
use metlog_reports::statement::Language;
use std::time::Duration;

/// How long saving waits for an alert's first evaluation, so that the next page can show the alert's state.
const EVALUATION_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The initial condition of a new alert.
const EXAMPLE: [(&str, &str); 3] =
    [("alert.comparison", ">"), ("alert.threshold", "10"), ("alert.window", form::WINDOW)];
/// The initial chart of a new alert, used unless the URL has a chart or a query.
const EXAMPLE_CHART: [(&str, &str); 3] =
    [("query.kind", "measure"), ("query.filter", "severity<=error"), ("query.by", "service")];

/// Shows the form for a new alert, with example values for the fields that the URL does not give.
pub(in crate::view) async fn new_alert(library: Library, mut request: RequestContext) -> Response {
    let is_suggested = request.get(SUGGEST).is_some();
    if request.get("alert.threshold").is_none() && !is_suggested {
        request.parameters.push((form::IS_EXAMPLE.to_owned(), "true".to_owned()));
    }
    let is_described = form::keys(&Fields(request.parameters.clone())).is_some();
    let has_query = is_described || request.get("sql").or(request.get("language")).is_some();
    for (name, value) in EXAMPLE.into_iter().chain(EXAMPLE_CHART.into_iter().filter(|_| !has_query)) {
        if request.get(name).is_none() {
            request.parameters.insert(0, (name.to_owned(), value.to_owned()));
        }
    }
    if is_suggested && request.rights.can_edit() {
        let threshold = threshold::suggested(&request, Fields(request.parameters.clone())).await;
        request.parameters.insert(0, ("alert.threshold".to_owned(), threshold.unwrap_or_default()));
    }
    new(library, request).await
}

/// Shows the form for a new report, filled in from the URL. After "Add to dashboard" the query is already complete, so
/// this shows only a menu of dashboards to choose from.
pub(super) async fn new(library: Library, request: RequestContext) -> Response {
    let mut fields = Fields(request.parameters.clone());
    fields.set_range(&request.range);
    // A panel follows the dashboard's time range. Offer to keep a range that was chosen by name, as for yesterday's
    // revenue, and that of a retention table: a dashboard usually shows one day, which would give it a single cell.
    let is_retention = form::keys(&fields).is_some_and(|keys| keys.kind() == "retention");
    if fields.find(KEEP_RANGE).is_none() && (is_retention || request.range.is_named()) {
        fields.set(KEEP_RANGE, "true");
    }
    fields.set("action", "");
    let fields = as_meant(&request, fields);
    let has_query = form::keys(&fields).is_some() || fields.text("sql").is_some();
    let lacks_dashboard = request.get(FOR_DASHBOARD).is_some() && fields.find(dashboard::CHOSEN).is_none();
    if has_query && lacks_dashboard && request.rights.can_edit() {
        let shown = html! { (fields.title(true)) (form::thresholds(&fields)) (form::keep_range(&fields)) };
        let inputs = form::with_the_rest(&fields, &shown);
        let last =
            html! { button type="submit" name=(dashboard::CHOSEN) value=(dashboard::NEW_ONE) { "New dashboard" } };
        return dashboard::menu(&request, &library, &request.here_with(&[]), inputs, last).await.into_response();
    }
    show(request, library, Draft::new(Kind::Report, None, fields)).await
}

/// Adjusts the fields to what the user means. A Prometheus rule that was pasted as the query is expanded into fields.
///
/// In a new PromQL alert, a threshold that is empty or still the example's becomes "returned at all". As in Prometheus,
/// a query such as `up < 1` then fires for every series that it returns.
pub(in crate::view) fn as_meant(request: &RequestContext, fields: Fields) -> Fields {
    // Ignore errors in a pasted rule here, since `form::read` reports them.
    let mut fields = pasted::adopt(&fields).ok().flatten().unwrap_or(fields);
    let mut of_threshold = EXAMPLE.iter().filter(|(name, _)| matches!(*name, "alert.comparison" | "alert.threshold"));
    let is_example = fields.find(form::IS_EXAMPLE).is_some() && of_threshold.all(|(name, it)| fields.get(name) == *it);
    let is_promql = form::language(&fields) == Language::Promql;
    if is_promql && request.path == NEW_ALERT && (is_example || fields.text("alert.threshold").is_none()) {
        fields.set("alert.comparison", form::ANY);
        fields.set("alert.threshold", "");
    }
    if !is_promql {
        trial::declare_numbers(&mut fields);
    }
    if is_promql || !is_example {
        fields.0.retain(|(name, _)| name != form::IS_EXAMPLE);
    }
    fields
}

/// Shows the form for a copy of any report, with the URL's parameter values as defaults.
pub(super) async fn copy(Path(name): Path<String>, library: Library, mut request: RequestContext) -> Response {
    let catalog = ReportCatalog::with(request.site.reports.as_deref(), &library, &[&name]).await;
    let Some(report) = catalog.find(&name) else { return not_found(&request, Kind::Report, html! {}).into_response() };
    let mut fields = form::fields_of(&report.text).unwrap_or_default();
    // A copy would send each result a second time.
    fields.0.retain(|(name, _)| !name.starts_with(schedule::PREFIX));
    fields.set("title", format!("{} (copy)", report.title));
    for (parameter, text) in report.parameters.iter().zip(Input::new(&report.parameters, &request.parameters).texts) {
        fields.set(&format!("parameters.{}.default", parameter.name), text);
    }
    request.open_saved(report.from.as_deref(), report.to.as_deref());
    if !report.keeps_range {
        fields.set_range(&request.range);
    }
    show(request, library, Draft::new(Kind::Report, None, fields)).await
}

pub(super) async fn edit(Path(name): Path<String>, library: Library, request: RequestContext) -> Response {
    if !request.rights.can_edit() {
        return refusal(&request, &Error::NotAnEditor).into_response();
    }
    match Draft::open(&request, &library, (Kind::Report, name), form::fields_of).await {
        Ok(draft) => show(request, library, draft).await,
        Err(page) => page.into_response(),
    }
}

/// Handles every button of the report and alert forms.
pub(in crate::view) async fn submit(
    name: Option<Path<String>>,
    library: Library,
    request: RequestContext,
    body: String,
) -> Response {
    if !request.rights.can_edit() {
        return refusal(&request, &Error::NotAnEditor).into_response();
    }
    let fields = as_meant(&request, Fields::posted(&body));
    let mut draft = Draft::new(Kind::Report, name.map(|Path(name)| name), fields);
    let next = match draft.action() {
        draft::RESTORE => return draft.restore(&request, &library).await,
        "delete" => draft.delete(&request, &library).await,
        // A panel cannot hold an alert, so a form with one saves a report, which the dashboard then shows.
        "save" | dashboard::ANOTHER if request.get(FOR_DASHBOARD).is_some() && !form::has_alert(&draft.fields) => {
            let text = text_to_save(&request, &library, &mut draft).await;
            match draft.valid(text).map(Panel::from_text) {
                Some(panel) => Some(dashboard::add_to_chosen(&request, &library, &draft.fields, panel).await),
                None => None,
            }
        }
        "save" | dashboard::ANOTHER => {
            let text = text_to_save(&request, &library, &mut draft).await;
            let saved = draft.save(&request, &library, text).await;
            if saved.is_some() && request.path == NEW_ALERT {
                // After a timeout, the alert appears when the Alerts page refreshes.
                let _ = tokio::time::timeout(EVALUATION_WAIT, until_listed(&request, &draft)).await;
            }
            match (saved, draft.name.as_deref().filter(|_| request.get(FOR_DASHBOARD).is_some())) {
                (Some(_), Some(name)) => {
                    Some(dashboard::add_to_chosen(&request, &library, &draft.fields, Panel::from_name(name)).await)
                }
                (Some(_), None) if request.path == NEW_ALERT => Some(Redirect::to(&request.link("/alerts", &[]))),
                (saved, _) => saved,
            }
        }
        _ => None,
    };
    match next {
        Some(next) => next.into_response(),
        None => show(request, library, draft).await,
    }
}

/// Replaces the short field names in the chart's keys with full ones, such as `fields.user` for `user`, as the chart's
/// own page does.
///
/// Returns the names that no recent row has. The rows are those of the last day, the time range or the alert's window,
/// whichever reaches furthest back.
///
/// # Errors If the draft is an alert that would never fire. Either it has an unknown name without a prefix like
/// `fields.`, or its search has plain words that rule out all of its metrics. The keys then stay as they were typed.
async fn resolve_names(request: &RequestContext, draft: &mut Draft) -> Result<Vec<Missing>, Vec<String>> {
    let Some(keys) = form::keys(&draft.fields) else { return Ok(Vec::new()) };
    let window =
        millis(draft.fields.get("alert.window")).unwrap_or_default().saturating_mul(1_000).min(request.now).max(DAY);
    let range = Range::from_instants(request.range.start.min(request.now - window), request.now);
    let Resolved { keys, missing } = names::resolve(&RequestContext { range, ..request.clone() }, &keys).await;
    // An unknown name in a search is always refused. An unknown field to measure or group by is accepted in two cases.
    // First, a saved alert must stay editable while its field is absent. Second, a service's page suggests alerts that
    // are grouped by `instance`, and a service with a single process may lack that field.
    let is_offered = |key: &str| key == "by" && keys.all(key) == ["instance"] && request.get(SUGGEST).is_some();
    let is_needed = |key: &str| is_search(key) || (draft.base().is_none() && !is_offered(key));
    let refused = missing.iter().find(|it| !it.is_explicit && is_needed(&it.key));
    let is_alert = request.path == NEW_ALERT || form::has_alert(&draft.fields);
    if is_alert && names::has_stray_words(request, &keys).await {
        return Err(vec![
            "find: metrics have no text besides their names. Name a tag, as in reason:timeout".to_owned(),
        ]);
    }
    if let Some(refused) = refused.filter(|_| is_alert) {
        let advice = "To watch a field that will only appear later, begin its name with field., attribute. or tag.";
        return Err(vec![format!("{}: these rows have {}", refused.key, refused.in_short()), advice.to_owned()]);
    }
    draft.fields.0.retain(|(name, _)| !name.starts_with(PREFIX));
    draft.fields.0.extend(keys.to_fields(PREFIX));
    Ok(missing)
}

/// Returns the title of a chart that was given none: its description in words.
pub(in crate::view) fn automatic_title(fields: &Fields) -> Option<String> {
    Some(described::suggested_title(&Description::from_keys(&form::keys(fields)?).ok()?.title()))
}

/// Renders links to the same form with other kinds of chart. `offered` pairs each kind with a title.
fn kinds(request: &RequestContext, chosen: &str, offered: &[(&str, &str)]) -> Html {
    let link = |kind: &str| match kind {
        // Retention needs more days than most dashboards show.
        "retention" => request.here_with(&[("query.kind", kind), ("from", "-14d"), ("to", ""), (KEEP_RANGE, "true")]),
        _ if chosen == "retention" => request.here_with(&[("query.kind", kind), (KEEP_RANGE, "false")]),
        _ => request.here_with(&[("query.kind", kind)]),
    };
    html! { nav.switch.kinds aria-label="Kind of chart" { @for &(kind, title) in offered {
        a href=(link(kind)) aria-current=[(chosen == kind).then_some("true")] { (title) }
    } } }
}

/// Waits until the rule that was just saved has a state.
async fn until_listed(request: &RequestContext, draft: &Draft) {
    let Some(alerts) = &request.site.alerts else { return };
    while alerts.seen().iter().all(|seen| Some(&seen.rule) != draft.name.as_ref()) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Parses the time range in a form's fields.
pub(in crate::view) fn range_of(request: &RequestContext, fields: &Fields) -> Result<Range, InvalidRange> {
    let [from, to] = ["from", "to"].map(|name| fields.text(name));
    Range::read_in(request.calendar(), from.as_deref().unwrap_or(FROM), to.as_deref().unwrap_or("now"), request.now)
}

/// Validates the form, and returns the TOML to save. The query is tried first. An alert rule is evaluated, because once
/// it is saved, an error in its query would trigger a notification. A temporary failure does not prevent saving.
pub(in crate::view) async fn text_to_save(
    request: &RequestContext,
    library: &Library,
    draft: &mut Draft,
) -> Result<String, Vec<String>> {
    resolve_names(request, draft).await?;
    let title = draft.fields.text("title").or_else(|| automatic_title(&draft.fields));
    draft.fields.set("title", title.unwrap_or_default());
    let values = Values::from_fields(request, &draft.fields).await;
    let (report, rule) = form::read(&values.in_numbers(&draft.fields)?)?;
    let range = range_of(request, &draft.fields).map_err(|error| vec![error.to_string()])?;
    if let Some(schedule) = report.schedule.as_ref().filter(|schedule| !schedule.receivers.is_empty()) {
        check_receivers(request, &schedule.receivers).map_err(|error| vec![format!("schedule.receiver: {error}")])?;
    }
    let Some(rule) = rule else {
        return if request.path == NEW_ALERT {
            Err(vec!["alert.threshold: is required".to_owned()])
        } else {
            trial::check(request, &report, range).await.map(|()| report.text)
        };
    };
    check_receivers(request, &rule.receivers).map_err(|error| vec![format!("alert.receiver: {error}")])?;
    let rules = request.site.alerts.as_ref().map(|alerts| alerts.seen()).unwrap_or_default();
    let count = request.site.alerts.as_ref().map_or(0, |alerts| alerts.rule_count());
    if count >= RULES_MAX && rules.iter().all(|seen| Some(&*seen.rule) != draft.base().map(|(name, _)| name)) {
        return Err(vec![format!("alert: there are already {RULES_MAX} rules, which is the limit")]);
    }
    match evaluate(&as_rule(request, library, draft).await, &rule).await {
        Err(error) if !error.is_temporary => {
            Err(vec![format!("alert: cannot be evaluated: {}", trial::with_advice(error, &report).message)])
        }
        _ => Ok(report.text),
    }
}

/// Returns the request, limited to the loggers that the draft's rule will read.
async fn as_rule(request: &RequestContext, library: &Library, draft: &Draft) -> RequestContext {
    match draft.next_origin(request, library).await {
        Ok(origin) => owner::within_rule(request, library, &origin),
        // Saving reports the error.
        Err(_) => request.clone(),
    }
}

async fn evaluate(request: &RequestContext, rule: &Rule) -> Result<Evaluation, ViewError> {
    let batches = alert::rows(request, rule, request.now).await?;
    // Check the schema too, since a wrong column would otherwise go unnoticed until there are rows.
    batches.iter().try_for_each(|batch| compared_column(rule, &batch.schema()).map(drop))?;
    Ok(instances(rule, &batches)?)
}

/// Renders the form with previews of the result and the alert, or with the problems that prevent a preview.
pub(in crate::view) async fn show(mut request: RequestContext, library: Library, mut draft: Draft) -> Response {
    if !request.rights.can_edit() {
        return refusal(&request, &Error::NotAnEditor).into_response();
    }
    let purpose = match request.get(FOR_DASHBOARD).is_some() || draft.editor.is_some() {
        true => Purpose::Panel,
        false if request.path == NEW_ALERT || form::has_alert(&draft.fields) => Purpose::Alert,
        false => Purpose::Report,
    };
    // An alert's preview follows the page's own time range.
    if let Some(range) = range_of(&request, &draft.fields).ok().filter(|_| purpose != Purpose::Alert) {
        request.range = range;
    }
    let missing = resolve_names(&request, &mut draft).await;
    // Supply a title, so that a missing one does not prevent the preview.
    let mut titled = draft.fields.clone();
    titled.set("title", draft.fields.text("title").unwrap_or_else(|| "Preview".to_owned()));
    let values = Values::from_fields(&request, &titled).await;
    let read = values.in_numbers(&titled).and_then(|fields| form::read(&fields));
    let mut page = request.page(match draft.base() {
        Some(_) if purpose == Purpose::Alert => "Edit alert",
        Some(_) => "Edit report",
        None if request.path == NEW_ALERT => "New alert",
        None if purpose == Purpose::Panel => "Panel",
        None => "Save as report",
    });
    let is_from_dashboard = request.get(FOR_DASHBOARD).and(request.get(dashboard::CHOSEN)).is_some();
    let kind = draft.fields.get("query.kind");
    if is_from_dashboard || (draft.editor.is_some() && request.get("query.kind").is_some()) {
        page.now(kinds(&request, kind, &[&controls::KINDS[..], &[("metric", "Metric")]].concat()));
    } else if request.get("query.columns").is_some() {
        page.now(kinds(&request, kind, &[("measure", "Count over time"), ("list", "Newest messages")]));
    }
    let preview = html! {
        @if is_from_dashboard {
            button type="submit" name="action" value=(dashboard::ANOTHER) { "Save and add another" }
        }
        button type="submit" name="action" value="preview" formnovalidate autofocus[draft.action() == "preview"] { "Preview" }
    };
    if purpose != Purpose::Panel {
        draft.read_choices(&request, &library).await;
    }
    if let Some((name, _)) = draft.base() {
        draft.before_deleting = dashboard::showing(&request, &library, name).await;
    }
    if draft.fields.find(form::IS_EXAMPLE).is_some() && form::keys(&draft.fields).is_some() {
        page.now(html! { p.note {
            "Every chart in Logs, Traces and Metrics has a button for an alert. You can also "
            a href=(request.link(NEW_ALERT, &[("sql", examples::ALERT)])) { "write SQL or PromQL" } "."
        } });
    }
    page.begin("editing");
    let body = form::show(&draft.fields, &values, &receivers(&request), purpose);
    page.now(draft.form(&request, body, preview));
    page.begin("previews");
    let warned = missing.iter().flatten().filter(|it| purpose == Purpose::Alert || is_search(&it.key));
    page.now(html! { @for missing in warned { (missing.banner()) } });
    page.when_ready(names::missing_metric(request.clone(), form::keys(&draft.fields).unwrap_or_default()));
    match missing.and(read) {
        Ok((mut report, rule)) => {
            let rule = rule.filter(|_| purpose == Purpose::Alert);
            let has_chart = rule.as_ref().is_some_and(compared::has_past);
            if let Some(rule) = rule {
                let value = values.compared(rule.column.as_deref());
                request = as_rule(&request, &library, &draft).await;
                let preview = alert_preview(request.clone(), rule, value);
                page.card("Alert preview", block::extras("the alert"), preview);
            }
            choices::fill(&request, &mut report.parameters).await;
            match Input::new(&report.parameters, &[]).fill(&report) {
                Ok(_) if has_chart => {}
                Ok(query) => super::add_result(&mut page, "Preview", &report, &request, query, None),
                Err(error) => page.now(block::error(&error.into())),
            }
        }
        Err(problems) => page.now(html! { section.card #preview {
            div.card-head { h2 { "Preview" } }
            @if draft.fields.text("sql").is_none() && form::keys(&draft.fields).is_none() {
                p.note { "Enter a query, and press Preview." }
            }
            @else { ul { @for problem in problems { li { (visible(&problem)) } } } }
        } }),
    }
    page.end();
    page.end();
    draft.respond(page)
}

/// Renders whether the rule would fire now, its condition in words, and a chart of its past values.
async fn alert_preview(request: RequestContext, rule: Rule, value: Column) -> Result<Html, ViewError> {
    let Evaluation { breaches, worst } = evaluate(&request, &rule).await?;
    let chart = compared::chart(&request, &rule, &value).await.unwrap_or_else(|error| block::error(&error));
    Ok(html! {
        p {
            @if breaches.is_empty() { span.badge.good { "normal" } } @else { span.badge.bad { (counted(breaches.len() as u64, "alert")) } }
            " It fires when " (compared::condition(&rule, &value)) ". Now "
            @match worst {
                Some(worst) => { "the worst value is " strong { (visible(&value_in_unit(&rule, worst, &value.unit))) } "." }
                None => { "there is no value, so nothing fires." }
            }
        }
        (chart)
        @if let Some(loggers) = request.rights.loggers() {
            p.note { "The alert reads only these loggers: " @for logger in loggers { code { (visible(logger)) } " " } }
        }
    })
}
