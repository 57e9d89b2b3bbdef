//! "Alert on this" and "Add to dashboard" below a service's charts, and the queries that they fill into their forms.
use super::access_log;
use super::service::{ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS, Service, Source, filter};
use crate::part::save::Forms;
use crate::part::{durations, save};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::reports::threshold::{SUGGEST, Suggestion};
use maud::{Markup, html};
use metlog_engine::trace::find::span_weight;
use metlog_model::sql::string;
use metlog_model::table::Table;

const RANGE: &str = "timestamp >= :from and timestamp < :to";
const BUCKET: &str = "calendar_bucket(:bucket, timestamp, :time_zone)";

/// What a chart shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Traffic,
    RequestTime,
    ErrorRate,
    ErrorMessages,
}

/// Both links; nothing for users who cannot save.
pub(super) fn links(request: &RequestContext, Forms { panel, alert }: Forms<'_>) -> Markup {
    html! { @if request.rights.can_edit() { p.offers {
        (save::alert_link(request, alert))
        (save::link(request, "Add to dashboard", panel))
    } } }
}

/// The links for a chart. `source` is that of the service's requests, if it has any.
pub(super) fn of_chart(
    service: &Service,
    source: Option<&Source>,
    subject: Subject,
    [title, unit]: [&str; 2],
) -> Result<Markup, ViewError> {
    let title = format!("{title} of {}", service.name);
    let panel = sql(service, source, subject, false)?;
    let alert = sql(service, source, subject, true)?;
    let (comparison, suggestion) = match subject {
        Subject::Traffic => ("<=", Suggestion::new(0.25)),
        Subject::RequestTime => (">", Suggestion::new(2.0)),
        Subject::ErrorRate => (">", Suggestion { factor: 2.0, min: Some(5.0), max: Some(90.0) }),
        Subject::ErrorMessages => (">", Suggestion { factor: 2.0, min: Some(10.0), max: None }),
    };
    let forms = Forms {
        panel: &[
            ("title", &title),
            ("sql", &panel),
            ("chart.type", "line"),
            ("chart.time", "time"),
            ("chart.unit", unit),
        ],
        alert: &[
            ("title", &title),
            ("sql", &alert),
            ("alert.comparison", comparison),
            (SUGGEST, &suggestion.to_json()),
        ],
    };
    Ok(links(&service.request, forms))
}

/// The query of a panel, which has a row for each bucket, or that of an alert, which has one for its whole window.
fn sql(service: &Service, source: Option<&Source>, subject: Subject, is_alert: bool) -> Result<String, ViewError> {
    let (table, rows, count) = match source {
        _ if subject == Subject::ErrorMessages => (Table::Messages, service.rows(ERRORS), "1"),
        None => (Table::Messages, service.rows(""), "1"),
        Some(Source::Spans) => (Table::Spans, service.rows(REQUESTS), span_weight(true)),
        Some(Source::AccessLog) => (Table::Messages, service.rows(ACCESSES), "1"),
        Some(Source::Timer(name)) => (Table::Metrics, service.metric("timer", name), "count"),
    };
    let condition = format!("{RANGE}\n  and ({})", filter(table, &rows)?.to_sql());
    let name = string(&service.name);
    let (key, column, grouped) =
        if is_alert { (&*name, "service", "") } else { (BUCKET, "time", "\ngroup by 1\norder by 1") };
    let percentiles = &durations::PERCENTILES[if is_alert { 1..2 } else { 0..3 }];
    let values = match (subject, source) {
        (Subject::Traffic, _) => {
            let seconds =
                if is_alert { "(to_unixtime(:to) - to_unixtime(:from))" } else { "date_part('epoch', :bucket)" };
            format!("cast(coalesce(sum({count}), 0) as double) / {seconds} as per_second")
        }
        (Subject::ErrorMessages, _) => "count(*) as errors".to_owned(),
        (Subject::ErrorRate, _) => {
            let failed = filter(table, if table == Table::Spans { "status=error" } else { FAILED_ACCESSES })?.to_sql();
            format!("100.0 * sum(case when {failed} then {count} else 0 end) / sum({count}) as error_percent")
        }
        (Subject::RequestTime, Some(Source::Timer(_))) => {
            let each = percentiles.iter().map(|(name, rank)| {
                format!("sketch_quantile(sketch_merge(sketch), {rank}) * max(unit_ms(tags['unit'])) as {name}")
            });
            Vec::from_iter(each).join(", ")
        }
        (Subject::RequestTime, _) => {
            let totals = match source {
                Some(Source::Spans) => durations::of_spans(&[(key, "subject")], &condition),
                _ => access_log::totals(key)?(&format!("{RANGE} and {}", filter(table, &service.rows(""))?.to_sql())),
            };
            let names = Vec::from_iter(percentiles.iter().map(|(name, _)| *name)).join(", ");
            return Ok(format!("select subject as {column}, {names}\nfrom ({totals})\norder by 1"));
        }
    };
    Ok(format!("select {key} as {column}, {values}\nfrom {}\nwhere {condition}{grouped}", table.name()))
}
