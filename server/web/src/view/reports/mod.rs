//! Reports: saved queries, with form fields for the parameters. This file has the list of reports and the page of one.
//!
//! | module | purpose |
//! |---|---|
//! | `fields`, `choices` | turn parameters into a form |
//! | `by_name` | serves reports to scripts |
//! | `draw`, `number` | show the result as a chart or as big numbers |
//! | `edit`, `form`, `pasted` | the report form, which also takes a pasted Prometheus rule |
//! | `trial` | tries a query before it is saved |
//! | `draft`, `changes`, `dashboard`, `owner` | the code that is shared with dashboards |
//! | `schedule` | shows a report's schedule, and has its fields |
//! | `alert`, `compared`, `threshold` | show a report's rule and its value, and suggest a threshold |
pub(super) mod alert;
mod annotations;
pub(crate) mod by_name;
mod changes;
pub(super) mod choices;
mod compared;
pub(super) mod dashboard;
pub(super) mod draft;
mod draw;
pub(super) mod edit;
pub(super) mod fields;
pub(super) mod form;
pub(super) mod import;
mod number;
pub(super) mod owner;
mod pasted;
mod schedule;
pub(super) mod threshold;
mod trial;

use crate::cell::Cell;
use crate::part::block;
use crate::part::chart::Shape;
use crate::part::chart_kinds::{self, Form, Look};
use crate::part::save::{self, described};
use crate::part::source::Origin;
use crate::part::style::Style;
use crate::part::suggest::{columns_of, is_text};
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::{RequestContext, segment};
use crate::text::{visible, visible_lines};
use crate::view::page::Page;
use crate::view::route::Route;
use axum::extract::{Path, RawQuery};
use axum::response::{IntoResponse, Redirect, Response};
use compared::Values;
use dashboard::{ADD_COPY, ADD_WITH};
use maud::{Html, html};
use metlog_alerts::{Details, Rule};
use metlog_reports::catalog::{Broken, ReportCatalog};
use metlog_reports::chart::{self, Column, Description};
use metlog_reports::dashboard::Panel;
use metlog_reports::exceptions;
use metlog_reports::number::counted;
use metlog_reports::report::{Chart, ChartKind, Input, Report, ReportQuery};
use metlog_reports::saved::{Kind, Library};
use metlog_reports::statement::{Language, Statement};
use metlog_reports::tables::table_name;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/reports", list),
        Route::get("/reports/{name}", show_or_download),
        Route::get("/alerts/rules/{name}", show),
        Route::get("/reports/-/new", edit::new),
        Route::post("/reports/-/new", edit::submit),
        Route::get("/reports/{name}/copy", edit::copy),
        Route::post("/reports/{name}/copy", edit::submit),
        Route::get("/reports/{name}/edit", edit::edit),
        Route::post("/reports/{name}/edit", edit::submit),
    ]
}

async fn list(library: Library, request: RequestContext) -> Page {
    let mut page = request.page("Reports");
    let catalog = ReportCatalog::all(request.site.reports.as_deref(), &library).await;
    let [service, environment] = ["service", "environment"].map(|name| request.get(name).unwrap_or_default());
    page.now(html! {
        p.actions.top {
            (save::link(&request, "New report", &[]))
            span.note {
                @if request.rights.can_edit() { "Or choose “Save as report” beside a search, a chart or a query." }
                @else { "Editors can save a query, a chart or a filter as a report." }
            }
        }
        @if !service.is_empty() { p.lead { "Reports with a service parameter are narrowed to " code { (visible(service)) } "." } }
        @if !environment.is_empty() { p.banner {
            "Only reports with an environment parameter are narrowed to " code { (visible(environment)) } ". The built-in ones cover all environments."
        } }
        @if let Some(error) = &catalog.error { p.banner.bad role="alert" { "Saved reports are missing. " (visible(&error.to_string())) } }
        (broken(&request, &catalog.broken))
        ul.reports { @for report in catalog.reports.iter().filter(|report| !alert::is_rule(report)) {
            li.card {
                h2 { a href=(request.link(&draft::path(Kind::Report, &report.name), &[("service", service), ("environment", environment)])) { (visible(&report.title)) } }
                p { (visible(&Details::in_general(&report.answers))) }
                @if let Some(item) = &report.saved { p.note { (draft::saved_by(item)) } }
                @else if let Some(file) = &report.file { p.note { "Custom: " code { (visible(file)) } } }
            }
        } }
        p.note {
            "Those with a threshold are under " a href=(request.link("/alerts", &[])) { "Alerts" } ". A report can also be a file with a title, SQL and its parameters. "
            @match &request.site.reports {
                Some(folder) => { "Yours are read from " code { (visible(&folder.display().to_string())) } " whenever this page is loaded." }
                None => { "To add files, set a directory in the configuration: " code { "[web] reports = \"reports\"" } }
            }
        }
    });
    page
}

fn broken<'b>(request: &RequestContext, all: impl IntoIterator<Item = &'b Broken>) -> Html {
    html! { @for Broken { file, problems, saved } in all {
        div.fault role="alert" {
            p { strong { "Invalid report: " code { (visible(file)) } } }
            ul { @for problem in problems { li { (visible(&problem.to_string())) } } }
            @if let Some(item) = saved { p { (draft::edit_link(request, Kind::Report, item, "Replace or delete")) } }
        }
    } }
}

/// Sends a request with a `format` on to the API, so that a script does not get a page in place of its rows.
async fn show_or_download(
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    library: Library,
    request: RequestContext,
) -> Response {
    if request.get("format").is_some() {
        let catalog = ReportCatalog::with(request.site.reports.as_deref(), &library, &[&name]).await;
        if catalog.find(&name).is_none_or(|report| report.parameters.iter().all(|it| it.name != "format")) {
            let url = format!("/api/reports/{}?{}", segment(&name), query.unwrap_or_default());
            return Redirect::to(&url).into_response();
        }
    }
    show(Path(name), library, request).await.into_response()
}

async fn show(Path(name): Path<String>, library: Library, mut request: RequestContext) -> Page {
    let catalog = ReportCatalog::with(request.site.reports.as_deref(), &library, &[&name]).await;
    let Some(report) = catalog.find(&name) else {
        if let Some(error) = &catalog.error {
            return draft::refusal(&request, error);
        }
        let deleted = library.deleted(Kind::Report, &name).await.ok().flatten();
        let last_text = deleted.as_ref().and_then(|item| item.text.as_ref().ok());
        if last_text.is_some_and(|text| Rule::read(&name, text) != Ok(None)) {
            request.path = format!("/alerts/rules/{}", segment(&name));
        }
        let reasons = html! {
            (broken(&request, catalog.broken.iter().filter(|broken| broken.name() == name)))
            @if let Some(item) = &deleted { (draft::deleted(&request, Kind::Report, item)) }
        };
        let Some(row) = alert::row(&request, &name).filter(|_| deleted.is_none()) else {
            return draft::not_found(&request, Kind::Report, reasons);
        };
        // A rule whose file is invalid has no report. But it has alerts, and their notifications lead here.
        let mut page = request.page(row.1.title.clone());
        page.now(reasons);
        page.when_ready(alert::status(request.clone(), name, String::new()));
        page.now(crate::part::alert::history(&request, &[row]));
        return page;
    };
    request.open_saved(report.from.as_deref(), report.to.as_deref());
    if alert::is_rule(report) {
        request.path = format!("/alerts/rules/{}", segment(&name));
    }
    let mut page = request.page(report.title.clone());
    let for_chart = owner::for_chart(&request, &library, report);
    let mut parameters = report.parameters.clone();
    choices::fill(&for_chart, &mut parameters).await;
    let typed = Input::new(&parameters, &request.parameters);
    // The report's alert rule, if any, and the value that the rule compares with its threshold.
    let mut watched = None;
    if let Some(rule) = alert::rule_of(report) {
        let mut value = Values::from_report(&request, report).await.compared(rule.column.as_deref());
        if let Some((_, state, _)) = alert::row(&request, &name).filter(|_| value.unit.is_empty()) {
            value.unit = state.unit;
        }
        watched = Some((rule, value));
    }
    page.now(html! {
        p.lead { (visible(&Details::in_general(&report.answers))) (alert::runbook(report)) }
        (origin(report, watched.as_ref()))
        @match report.saved.as_ref().filter(|_| alert::is_rule(report)) {
            Some(item) => (owner::counted(&request, &library, &item.origin)),
            None => (block::restricted(&request)),
        }
    });
    if alert::is_rule(report) {
        page.when_ready(alert::status(request.clone(), report.name.clone(), report.answers.clone()));
    }
    if let Some(schedule) = report.schedule.clone() {
        page.when_ready(schedule::card(request.clone(), report.name.clone(), schedule));
    }
    page.now(fields::form(&parameters, &request, &typed));
    match typed.fill(report) {
        Ok(query) => {
            // "Add to dashboard" gives the new panel the parameter values that the user has changed, so that it shows
            // the same result.
            let chosen = parameters.iter().zip(&typed.texts).filter(|(it, text)| it.default.trim() != text.trim());
            let own = chosen.map(|(parameter, text)| (parameter.name.clone(), text.clone())).collect();
            let panel = Panel { parameters: own, ..Panel::default() };
            page.now(actions(&request, report, &typed.texts, &panel, &query));
            let Statement { language, text } = &query.statement;
            let shown = html! { section.card { details.sql {
                summary { (language.title()) }
                pre { (visible_lines(text)) }
            } } };
            add_result(&mut page, "Result", report, &for_chart, query, watched);
            if report.description.is_none() {
                page.now(shown);
            }
            if !alert::is_rule(report) {
                page.now(html! { p.note { "In SQL, this is the table " code { (visible(&table_name(&name))) } "." } });
            }
        }
        Err(error) => page.now(block::error(&error.into())),
    }
    if let Some(row) = alert::row(&request, &name) {
        page.now(crate::part::alert::history(&request, &[row]));
    }
    page
}

/// Renders who saved the report, and the condition of the report's alert.
fn origin(report: &Report, rule: Option<&(Rule, Column)>) -> Html {
    html! { @if report.saved.is_some() || rule.is_some() { p.note.origin {
        @if let Some(item) = &report.saved { (draft::saved_by(item)) @if rule.is_some() { " · " } }
        @if let Some((rule, value)) = rule { "Alert when " (compared::condition(rule, value)) }
    } } }
}

/// Renders the buttons for editing, copying and downloading a report. The link to Explore passes the time range
/// separately from the query. `texts` has the input for each parameter.
fn actions(request: &RequestContext, report: &Report, texts: &[String], panel: &Panel, query: &ReportQuery) -> Html {
    let chart = query.chart.as_ref();
    let read = chart.map(|chart| described::with_its_range(request, chart));
    let read = read.as_ref().unwrap_or(request);
    let query = match chart {
        Some(chart) => chart.statement(&read.range, read.now),
        None => alert::with_its_buckets(report, &query.statement, &request.range),
    };
    // The page of an alert has the buckets of its rule, which a run by name does not.
    let by_name = |format: &str| by_name::link(request, report, texts, format).filter(|_| !alert::is_rule(report));
    let file = |format: &str| {
        by_name(format).unwrap_or_else(|| match chart {
            Some(chart) => described::file(request, chart, format),
            None => request.link_with_range("/explore/export", &[("format", format), query.pair()]),
        })
    };
    let copy = request.moved_to(&format!("{}/copy", draft::path(Kind::Report, &report.name)), &[]);
    html! {
        p.actions {
            @if let Some(item) = &report.saved { (draft::edit_link(request, Kind::Report, item, "Edit")) }
            @if request.rights.can_edit() {
                a.button href=(copy) { "Save a copy" }
                a.button href=(request.link("/dashboards", &[(ADD_COPY, &report.name), (ADD_WITH, &panel.parameters_json())])) data-menu { "Add to dashboard" }
            }
            @let in_editor = read.link_with_range("/explore", &[query.pair()]);
            @if let Some(chart) = chart {
                a.button href=(described::address(request, &chart.keys)) { "Open the chart" }
                a.button href=(in_editor) { "Show " (query.language.title()) }
            } @else { a.button href=(in_editor) { "Open in Explore" } }
            a.button href=(file("spreadsheet")) download { "CSV" }
            a.button href=(file("json")) download { "JSON" }
            a.button href=(file("parquet")) download { "Parquet" }
        }
    }
}

/// Adds the card with a report's chart and table. `watched` is the report's alert rule, with the value that it
/// compares. If the report's chart does not show the rule's threshold, a second card follows with a chart of that
/// value.
fn add_result(
    page: &mut Page,
    title: &str,
    report: &Report,
    request: &RequestContext,
    query: ReportQuery,
    watched: Option<(Rule, Column)>,
) {
    // Whether the second card is needed is known only after the query has run, so the first card signals it.
    let (unmarked, is_unmarked) = tokio::sync::oneshot::channel();
    let shown = report.clone();
    let asking = request.clone();
    page.card(title, block::extras(title), async move {
        let found = run(&shown, &asking, &query).await.map_err(|error| trial::with_advice(error, &shown))?;
        if !found.is_marked {
            // Sending fails if the report has no alert, since nothing then waits for the signal.
            let _ = unmarked.send(());
        }
        Ok(html! {
            (found.notes) @if let Some(chart) = found.chart { (chart) } (found.table)
            @if found.is_source && !shown.name.is_empty() { p.actions {
                a.button href=(described::address(&asking, &chart::Keys::from_report(&shown.name))) { "Chart these rows" }
            } }
        })
    });
    let Some((rule, value)) = watched else { return };
    let request = request.clone();
    page.when_ready(async move {
        let Ok(()) = is_unmarked.await else { return html! {} };
        let chart = block::build(compared::chart(&request, &rule, &value)).await;
        html! { section.card #alert-values {
            div.card-head { h2 { "What the alert compares" } (block::extras("the alert")) }
            (chart)
        } }
    });
}

/// Renders a report for a dashboard panel.
///
/// If the chart omits rows or columns, the table is folded below it. If that chart was chosen automatically and marks
/// no alert, the table replaces it instead.
pub(super) async fn panel(report: &Report, request: &RequestContext, query: &ReportQuery) -> Result<Html, ViewError> {
    let ResultParts { notes, chart, table, left_out, is_marked, .. } = run(report, request, query).await?;
    Ok(html! {
        (notes)
        @match (chart, left_out) {
            (Some(chart), None) => (chart),
            (Some(chart), Some(left_out)) if report.chart.as_ref().is_some_and(|it| it.kind != ChartKind::Auto) || is_marked => {
                (chart)
                details.rest { summary { (left_out) } (table) }
            }
            _ => (table),
        }
    })
}

/// The rendered parts of a report's result.
struct ResultParts {
    notes: Html,
    chart: Option<Html>,
    table: Html,
    /// A description of the rows and columns that only the table shows.
    left_out: Option<Html>,
    /// True if an alert needs no separate chart, because this chart shows its threshold or there are no rows.
    is_marked: bool,
    /// True if a chart can take the rows as its source.
    is_source: bool,
}

/// Returns the appearance of a chart that is defined by settings instead of SQL. Returns `None` if the report asks for
/// a chart type that `chart_kinds` cannot draw for it. The rows are then drawn like the result of any query.
fn look(chart: &Description, settings: &Chart) -> Option<Look> {
    let has_groups = matches!(chart.kind, chart::Kind::Grouped(_) | chart::Kind::Metric(_) | chart::Kind::Scraped(_));
    let form = match if chart.is_heat_map() { ChartKind::Auto } else { settings.kind } {
        ChartKind::Auto => return Some(Look { style: Style::from_chart(settings), ..Look::default() }),
        ChartKind::Line => Form::OverTime(Shape::Line),
        ChartKind::Columns => Form::OverTime(Shape::Stack),
        ChartKind::Bars => Form::Bars,
        ChartKind::Number => Form::Number(settings.summary),
        ChartKind::Heat | ChartKind::None => return None,
    };
    has_groups.then(|| Look { style: Style::from_chart(settings), form, columns: settings.values.clone() })
}

/// Runs a report's query with the user's permissions, and renders the result. The report's parameters must already be
/// filled in.
async fn run(report: &Report, request: &RequestContext, query: &ReportQuery) -> Result<ResultParts, ViewError> {
    let settings = report.chart.clone().unwrap_or_default();
    let description = query.chart.as_ref();
    if let Some(chart) = description
        && let Some(look) = look(chart, &settings)
    {
        let chart = Some(chart_kinds::draw(request, chart, &look).await?);
        return Ok(ResultParts {
            notes: html! {},
            chart,
            table: html! {},
            left_out: None,
            is_marked: false,
            is_source: false,
        });
    }
    let is_over_time = query.is_over_time;
    let query = &query.statement;
    // For a report with an alert, run the query as the rule does, so that the chart can show the rule's threshold.
    let charted = alert::charted(report, query, &request.range).filter(|_| is_over_time);
    let query =
        &charted.as_ref().map_or_else(|| alert::with_its_buckets(report, query, &request.range), |it| it.0.clone());
    let mut rows = match description.filter(|_| query.language == Language::Sql) {
        Some(chart) => chart_kinds::rows(request, chart).await?,
        None if is_over_time => request.run(&query.over(&request.range)).await?,
        None => request.run(&query.at_end_of(&request.range)).await?,
    };
    let notes = html! { (block::partial(rows.partial.take().as_deref())) (block::notes(&rows)) };
    if rows.is_empty() {
        let advice = match request.rights.is_restricted() {
            true => "The report may be about loggers that you cannot read.",
            false => "Choose a longer time range, or change the parameters.",
        };
        let table = block::empty("No data in this time range.", advice);
        return Ok(ResultParts { notes, chart: None, table, left_out: None, is_marked: true, is_source: false });
    }
    let mut origin = Origin::new(request, query);
    origin.rule = charted.as_ref().map(|(_, rule)| rule);
    origin.style = Style::from_chart(&settings);
    let notes = html! { (notes) (origin.incomplete(&rows)) };
    let drawn = match settings.kind == ChartKind::Number || (settings.kind == ChartKind::Auto && number::is_one(&rows))
    {
        true => Some(number::draw(&settings, &rows, &origin).await?),
        false => draw::chart(report, &rows, &origin)?,
    };
    let left_out = drawn.as_ref().and_then(|drawn| match drawn.left_out(&rows).join(", ").as_str() {
        "" if drawn.has_all_rows => None,
        "" => Some(html! { "All " (counted(rows.len() as u64, "row")) }),
        columns => Some(html! { "All " (counted(rows.len() as u64, "row")) ", with " (visible(columns)) }),
    });
    // If the query reads the list of exceptions, link each cell of the column `exception` to the exception's page.
    let has_exceptions = query.language.names(&query.text).contains(&exceptions::PARAMETER);
    let link = |column: &str, row: &[Cell]| {
        let value = |name: &str| Some(row.get(rows.column(name)?)?.text());
        let id = value("id").or_else(|| value("exception")).filter(|_| has_exceptions && column == "exception")?;
        Some(request.link_with_range(exceptions::PAGE, &[("service", &value("service")?), ("id", &id)]))
    };
    let table = Table::new(&rows, report.title.clone()).unit(&settings.unit, &settings.values).link(link).show();
    let is_marked = drawn.as_ref().is_some_and(|drawn| drawn.is_marked);
    let is_ungrouped = settings.name.is_none() && settings.legend.is_empty() && columns_of(&rows, is_text).is_empty();
    let chart = drawn.map(|drawn| html! { div.picture.ungrouped[is_ungrouped] { (drawn.markup) } });
    Ok(ResultParts { notes, chart, table, left_out, is_marked, is_source: rows.column("timestamp").is_some() })
}
