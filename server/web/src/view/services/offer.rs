//! The links "Alert on this" and "Add to dashboard" below a service's charts.
//!
//! Each link opens a form that is filled in with a *description* of the chart: keys and values such as `of=spans` and
//! `measure=rate`, from which the chart's query can be built again.
use super::service::{ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS, Service, Source};
use crate::part::save::{self, described};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::reports::threshold::{SUGGEST, Suggestion};
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_reports::chart::{Description, Keys};

/// The quantity that one of a service's charts shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Traffic,
    RequestTime,
    ErrorRate,
    ErrorMessages,
}

/// Renders both links, or nothing for users who cannot save. `panel` has the initial fields of the dashboard's form,
/// and `alert` those of the alert's form.
pub(super) fn links(request: &RequestContext, panel: &[(&str, &str)], alert: &[(&str, &str)]) -> Html {
    html! { @if request.rights.can_edit() { p.offers {
        (save::alert_link(request, alert))
        (save::panel_link(request, panel))
    } } }
}

/// Renders the links for one chart. `source` is the data in which the service's requests are counted: spans, an access
/// log or a timer metric. It is `None` if no requests were found.
pub(super) fn of_chart(
    service: &Service,
    source: Option<&Source>,
    subject: Subject,
    title: &str,
) -> Result<Html, ViewError> {
    // An error rate from a timer divides one metric by another. No description can express that, so offer no links.
    if subject == Subject::ErrorRate && matches!(source, Some(Source::Timer(_))) {
        return Ok(html! {});
    }
    let title = format!("{title} of {}", service.name);
    let fields = |percentiles: &str| {
        let keys = describe(service, source, subject, percentiles);
        Description::from_keys(&keys).map(|chart| described::fields(&chart.keys, &title))
    };
    let panel = fields("p50,p95,p99")?;
    let mut alert = fields("p95")?;
    // The alert form suggests a threshold: the usual value times `factor`, kept between `min` and `max`.
    let (comparison, suggestion) = match subject {
        Subject::Traffic => ("<=", Suggestion::new(0.25)),
        Subject::RequestTime => (">", Suggestion::new(2.0)),
        Subject::ErrorRate => (">", Suggestion { factor: 2.0, min: Some(5.0), max: Some(90.0) }),
        Subject::ErrorMessages => (">", Suggestion { factor: 2.0, min: Some(10.0), max: None }),
    };
    alert.push(("alert.comparison".to_owned(), comparison.to_owned()));
    alert.push((SUGGEST.to_owned(), suggestion.to_json()));
    Ok(links(&service.request, &described::borrowed(&panel), &described::borrowed(&alert)))
}

/// Returns the description of one chart. `percentiles` lists the lines of a chart of request time, as in `p50,p95`.
fn describe(service: &Service, source: Option<&Source>, subject: Subject, percentiles: &str) -> Keys {
    let rows = |more: &str| Keys::default().with("filter", &service.search(Table::Messages, more));
    let spans =
        || Keys::new([("filter", &*service.search(Table::Spans, REQUESTS)), ("of", "spans"), ("scaled", "true")]);
    let timer = |name: &str, statistics: &str| {
        let keys = Keys::new(statistics.split(',').map(|statistic| ("stat", statistic)));
        keys.with("kind", "metric")
            .with("type", "timer")
            .with("name", name)
            .with("find", &service.search(Table::Metrics, ""))
    };
    match (subject, source) {
        (Subject::ErrorMessages, _) => rows(ERRORS),
        (Subject::Traffic, None) => rows("").with("measure", "rate"),
        (Subject::Traffic, Some(Source::Spans)) => spans().with("measure", "rate"),
        (Subject::Traffic, Some(Source::AccessLog)) => rows(ACCESSES).with("measure", "rate"),
        (Subject::Traffic, Some(Source::Timer(name))) => timer(name, "rate"),
        (Subject::ErrorRate, Some(Source::Spans)) => spans().with("kind", "ratio").with("part", "status=error"),
        (Subject::ErrorRate, _) => rows(ACCESSES).with("kind", "ratio").with("part", FAILED_ACCESSES),
        (Subject::RequestTime, Some(Source::Spans)) => spans().with("measure", percentiles).with("field", "duration"),
        (Subject::RequestTime, Some(Source::Timer(name))) => timer(name, percentiles).with("milliseconds", "true"),
        (Subject::RequestTime, _) => {
            rows(&format!("{ACCESSES} fields.duration_ms>=0")).with("measure", percentiles).with("field", "duration_ms")
        }
    }
}
