//! The page of one service: its cards, and the queries that several of them need.
use super::service::{ERRORS, REQUESTS, Service, filter};
use super::summary::{Requests, Summary, TITLES};
use super::totals::{ByName, Groups, Rows, Totals};
use super::{alerts, dependencies, losses, tables, trends, users};
use crate::part::measure::Periods;
use crate::part::{block, patterns};
use crate::query::ViewError;
use crate::view::page::Page;
use futures::future::{BoxFuture, FutureExt, Shared};
use futures::try_join;
use maud::{Markup, html};
use metlog_schemas::table::Table;

/// Maximum error patterns listed.
const ERRORS_MAX: usize = 10;

/// A query that runs once, when a card first needs it.
#[derive(Clone)]
pub(super) struct SharedQuery(Shared<BoxFuture<'static, Result<Groups, ViewError>>>);

impl SharedQuery {
    fn new(service: &Service, rows: Rows, by: &str) -> SharedQuery {
        let (service, by) = (service.clone(), by.to_owned());
        SharedQuery(async move { rows.totals(&service.request, &service.periods, &by).await }.boxed().shared())
    }

    pub(super) async fn get(&self) -> Result<Groups, ViewError> {
        let groups = self.0.clone().await?;
        // The query itself tells only the card that happened to run it.
        crate::partial::note(groups.0.partial.as_deref());
        Ok(groups)
    }
}

/// A service, and the totals that its cards share.
#[derive(Clone)]
pub(super) struct Data {
    pub(super) service: Service,
    /// Messages by the bucket of the charts.
    pub(super) messages: SharedQuery,
    /// All spans by operation.
    pub(super) operations: SharedQuery,
    /// Counters and timers by name.
    metrics: SharedQuery,
    request_spans: SharedQuery,
}

impl Data {
    /// The timer in the URL, or else the request spans, or else the likeliest timer.
    pub(super) async fn requests(&self) -> Result<Option<Requests>, ViewError> {
        if let Some(name) = self.service.request.get("timer") {
            let totals = self.metrics("timer").await?.remove(name).unwrap_or_default();
            return Ok(Some(Requests { timer: Some(name.to_owned()), totals }));
        }
        if self.has_spans().await?
            && let Some((_, totals)) = self.request_spans.get().await?.by_name().pop_first()
        {
            return Ok(Some(Requests::of_spans(totals)));
        }
        Ok(Requests::of_timers(&self.metrics("timer").await?))
    }

    pub(super) async fn metrics(&self, kind: &str) -> Result<ByName, ViewError> {
        Ok(self.metrics.get().await?.of_kind(kind))
    }

    pub(super) async fn has_spans(&self) -> Result<bool, ViewError> {
        Ok(!self.operations.get().await?.0.is_empty())
    }
}

pub(super) fn page(service: Service) -> Page {
    let mut page = service.request.page(service.name.clone());
    page.now(links(&service));
    let data = Data {
        messages: SharedQuery::new(&service, Rows::Messages(service.messages("")), &trends::bucket(&service.request)),
        operations: SharedQuery::new(&service, Rows::Spans(service.spans("")), "name"),
        metrics: SharedQuery::new(&service, Rows::Metrics(service.series()), "name"),
        request_spans: SharedQuery::new(&service, Rows::Spans(service.spans(REQUESTS)), "service"),
        service: service.clone(),
    };
    page.card(
        "Summary",
        html! { span.note { "Compared with the previous period of the same length." } },
        summary(data.clone()),
    );
    trends::cards(&mut page, &data);
    let all_errors = service.request.link("/messages/patterns", &[("filter", &service.messages(ERRORS))]);
    page.card("Most frequent errors", html! { a href=(all_errors) { "All errors" } }, errors(service.clone()));
    page.begin("grid pairs");
    page.later("Slowest operations", tables::operations(data.clone()));
    page.later("Dependencies", dependencies::card(data.clone()));
    page.later("Counters", tables::counters(data.clone()));
    page.later("Timers", tables::timers(data.clone()));
    page.later("Alerts", std::future::ready(Ok(alerts::card(&service))));
    page.later("Lost on the way", losses::card(data));
    page.end();
    // Last, since it reads a week of messages whatever the range, and cards are sent in order.
    page.later("Unique users per day", users::card(service));
    page
}

/// The other views, narrowed to the service.
fn links(service: &Service) -> Markup {
    let (request, messages) = (&service.request, service.messages(""));
    html! {
        p.actions {
            a.button href=(request.link("/messages", &[("filter", &messages)])) { "Messages" }
            a.button href=(request.link("/live", &[("filter", &messages)])) { "Live" }
            a.button href=(service.chart_link("")) { "Metrics" }
            a.button href=(request.link("/traces", &[("filter", &service.spans(""))])) { "Traces" }
            a.button href=(request.link("/reports", &[("service", &service.name)])) { "Reports" }
        }
        @if !request.rights.sees_logger(&service.name) {
            p.banner.warn { "You may not read this service's messages and spans, so they are not counted here." }
        }
    }
}

async fn summary(data: Data) -> Result<Markup, ViewError> {
    let (requests, buckets) = try_join!(data.requests(), data.messages.get())?;
    let add = |sum: Periods<Totals>, bucket: Periods<Totals>| {
        [0, 1].map(|at| Totals {
            count: sum[at].count + bucket[at].count,
            errors: sum[at].errors + bucket[at].errors,
            ..sum[at]
        })
    };
    let summary = Summary { requests, messages: buckets.by_time().into_values().reduce(add) };
    if summary.requests.is_none() && summary.messages.is_none() {
        return Ok(block::empty("No messages or requests in this time range.", "Choose a longer range."));
    }
    let requests = summary.requests.as_ref().map(Requests::source).unwrap_or_default();
    let sources =
        [requests, html! {}, html! {}, html! {}, html! { "severity error or worse" }, html! { "of all messages" }];
    Ok(html! {
        div.tiles { @for ((measure, title), source) in summary.measures(&data.service).iter().zip(TITLES).zip(sources) {
            @if let Some(measure) = measure { (measure.tile(title, source)) }
        } }
    })
}

async fn errors(service: Service) -> Result<Markup, ViewError> {
    let errors = filter(Table::Messages, &service.messages(ERRORS))?;
    let table = patterns::table(&service.request, &errors, ERRORS_MAX).await?;
    Ok(table.unwrap_or_else(|| block::empty("No error messages in this time range.", "")))
}
