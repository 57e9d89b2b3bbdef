//! The page of one service. Lays out the cards, and holds the queries that several cards share.
//!
//! Totals are read for two periods, the time range and the previous period, so that each number can be shown with its
//! change.
use super::health::Health;
use super::service::{REQUESTS, Service, Source};
use super::summary::{Requests, Summary, TITLES};
use super::totals::{ByName, Groups, Rows, Totals};
use super::{alerts, dependencies, environments, errors, losses, runtime, tables, trends, users, versions};
use crate::part::block;
use crate::part::measure::Periods;
use crate::partial::SharedQuery;
use crate::query::ViewError;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::reports::edit::NEW_ALERT;
use futures::try_join;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::service::OF_MESSAGE;

const USERS: &str = "Unique users per day";
/// The title and the path of each view that the page has a button for.
const VIEWS: [(&str, &str); 6] = [
    ("Logs", "/messages"),
    ("Chart", "/messages/chart"),
    ("Live", "/live"),
    ("Metrics", "/series"),
    ("Traces", "/traces"),
    ("Exceptions", "/exceptions"),
];

fn shared_totals(service: &Service, rows: Rows, by: &str) -> SharedQuery<Groups> {
    let service = service.clone();
    let by = by.to_owned();
    SharedQuery::new(async move { rows.totals(&service.request, &service.periods, &by).await })
}

/// A service, and the totals that the service's cards share.
#[derive(Clone)]
pub(super) struct Data {
    pub(super) service: Service,
    /// Log messages, grouped by the time buckets of the charts.
    pub(super) messages: SharedQuery<Groups>,
    /// All spans, in one group.
    pub(super) spans: SharedQuery<Groups>,
    /// Counters and timers by name.
    metrics: SharedQuery<Groups>,
    /// The spans that serve a request, in one group.
    request_spans: SharedQuery<Groups>,
    /// The lines of access logs, in one group.
    access_log: SharedQuery<Groups>,
}

impl Data {
    /// Returns the totals of the service's requests, counted in the first of these that exists:
    ///
    /// - the timer metric that the URL names;
    /// - the spans that serve a request, unless they are only a sample and a timer has counted far more requests;
    /// - the lines of an access log;
    /// - the timer that most likely measures requests.
    pub(super) async fn requests(&self) -> Result<Option<Requests>, ViewError> {
        let (metrics, has_spans) = try_join!(self.metrics.get(), self.has_spans())?;
        let mut timers = metrics.of_kind("timer");
        let counters = metrics.of_kind("counter");
        if let Some(name) = self.service.request.get("timer") {
            return Ok(Some(Requests::from_timer(name, timers.remove(name).unwrap_or_default(), &counters)));
        }
        let timed = Requests::from_timers(&timers, &counters);
        if has_spans && let Some((_, totals)) = self.request_spans.get().await?.by_name().pop_first() {
            return Ok(Some(Requests::new(Source::Spans, totals).or_more_complete(timed)));
        }
        if let Some((_, totals)) = self.access_log.get().await?.by_name().pop_first() {
            return Ok(Some(Requests::new(Source::AccessLog, totals)));
        }
        Ok(timed)
    }

    pub(super) async fn metrics(&self, kind: &str) -> Result<ByName, ViewError> {
        Ok(self.metrics.get().await?.of_kind(kind))
    }

    pub(super) async fn has_spans(&self) -> Result<bool, ViewError> {
        Ok(!self.spans.get().await?.rows.is_empty())
    }
}

pub(super) fn page(service: Service) -> Page {
    let mut page = service.request.page(service.name.clone());
    page.now(links(&service));
    let bucket = trends::bucket(&service.request, "timestamp");
    let data = Data {
        messages: shared_totals(&service, Rows::Messages(service.rows(Table::Messages, "")), &bucket),
        spans: shared_totals(&service, Rows::Spans(service.rows(Table::Spans, "")), "service"),
        metrics: shared_totals(
            &service,
            Rows::Metrics(service.rows(Table::Metrics, "(kind=counter or kind=timer)")),
            "name",
        ),
        request_spans: shared_totals(&service, Rows::Spans(service.rows(Table::Spans, REQUESTS)), "service"),
        access_log: shared_totals(&service, Rows::AccessLog(service.rows(Table::Messages, "")), OF_MESSAGE),
        service: service.clone(),
    };
    page.when_ready(block::build(environment_tabs(data.clone())));
    let note = html! { span.note { "Compared with the previous period. Percentiles are estimates." } };
    page.card("Summary", note, summary(data.clone()));
    // The card of users comes first for a service without spans, and after the requests for a traced service.
    page.if_any(USERS, users_if(data.clone(), false));
    trends::cards(&mut page, &data);
    page.when_ready(versions::card(service.clone()));
    page.if_any("Most frequent errors", errors::card(data.clone()));
    page.if_any("Runtime", runtime::charts(service.clone()));
    page.if_any("Routes", tables::routes(data.clone()));
    page.if_any(USERS, users_if(data.clone(), true));
    page.begin("grid pairs");
    page.if_any("Dependencies", dependencies::card(data.clone()));
    page.if_any("Counters", tables::counters(data.clone()));
    page.if_any("Timers", tables::timers(data.clone()));
    page.if_any("Alerts", alerts::card(service.clone()));
    page.if_any("Lost on the way", losses::card(data));
    page.end();
    // Finding incidents reads the data of all services, which is slow. The page is streamed in order, so send the
    // incidents last, where they hold up no card. The style sheet moves them up.
    page.begin("moved-up");
    page.when_ready(Health::new(&service.request).incidents(Some(service.clone())));
    page.end();
    page.now(left_out(&service));
    page
}

/// Renders the card of users at one of its two possible positions on the page. With `has_spans`, the card is rendered
/// only for a service that has spans, and otherwise only for a service that has none.
///
/// The page is laid out before any query has run, so it calls this function at both positions, once with each value.
async fn users_if(data: Data, has_spans: bool) -> Result<Html, ViewError> {
    // A card is shown if it has an error or a warning of missing rows. Discard both for this check, because they would
    // make the card appear at both positions. Other cards report unreadable spans.
    let (found, _) = crate::partial::collect(data.has_spans()).await;
    if found.unwrap_or(false) != has_spans {
        return Ok(html! {});
    }
    let messages = data.messages.get().await?.by_time().values().map(|[totals, _]| totals.count).sum();
    users::card(data.service, messages).await
}

/// Renders the choice of an environment, if there is one to make.
async fn environment_tabs(data: Data) -> Result<Html, ViewError> {
    let service = &data.service;
    let mut names = environments::names(service, data.has_spans().await?).await?;
    names.extend(service.environment.clone().filter(|chosen| !names.contains(chosen)));
    let tab = |name: &str, words: Html| {
        let is_chosen = service.environment.as_deref().unwrap_or_default() == name;
        html! { a href=(service.request.here_with(&[("environment", name)])) aria-current=[is_chosen.then_some("true")] { (words) } }
    };
    Ok(html! { @if names.len() > 1 || service.environment.is_some() { nav.tabs aria-label="Environment" {
        (tab("", html! { "All environments" }))
        @for name in &names { (tab(name, html! { (visible(name)) })) }
    } } })
}

/// Renders a note on what a service must send to get more cards.
fn left_out(service: &Service) -> Html {
    let name = visible(&service.name);
    html! { p.note {
        @if service.environment.is_some() { "Rows that name no environment are left out. " }
        "Cards without data are left out. Routes and dependencies come from spans, and losses from metlog's clients. "
        "A metric belongs here if its name starts with " code { (name) "." } " or it has the tag "
        code { "service:" (name) } ". Users are counted by "
        a href={ (service.request.here_with(&[("user", "user")])) "#unique-users-per-day" } { "a field that you choose" }
        "."
    } }
}

/// Renders links to the other views, narrowed to the service.
fn links(service: &Service) -> Html {
    let request = &service.request;
    let new_alert = request.link(NEW_ALERT, &[("query.filter", &service.search(Table::Messages, "severity<=error"))]);
    html! {
        p.actions {
            @for (title, path) in VIEWS { a.button href=(request.link(path, &[])) { (title) } }
            a.button href=(request.link("/reports", &[("service", &service.name), ("environment", service.environment.as_deref().unwrap_or_default())])) { "Reports" }
            @if request.rights.can_edit() { a.button href=(new_alert) { "New alert" } }
        }
        @if !request.rights.sees_logger(&service.name) {
            p.banner.warn { "You may not read all of this service, so only the rows of your loggers are counted here." }
        }
    }
}

async fn summary(data: Data) -> Result<Html, ViewError> {
    let (requests, buckets) = try_join!(data.requests(), data.messages.get())?;
    let add = |sum: Periods<Totals>, bucket: Periods<Totals>| {
        [0, 1].map(|at| Totals {
            count: sum[at].count + bucket[at].count,
            errors: sum[at].errors + bucket[at].errors,
            ..sum[at]
        })
    };
    let summary = Summary { requests, messages: buckets.by_time().into_values().reduce(add), ..Summary::default() };
    if summary.requests.is_none() && summary.messages.is_none() {
        return Ok(block::empty("No messages or requests in this time range.", "Choose a longer range."));
    }
    let source = |title: &str| match title {
        "requests" => summary.requests.as_ref().map(Requests::source).unwrap_or_default(),
        "error rate" => html! { "requests that failed" },
        "error messages" => html! { "severity error or worse" },
        _ => html! {},
    };
    Ok(html! {
        div.tiles { @for (measure, title) in summary.measures(&data.service).iter().zip(TITLES) {
            @if let Some(measure) = measure { (measure.tile(title, source(title))) }
        } }
    })
}
