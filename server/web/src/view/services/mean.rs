//! Computes the mean duration of a service's requests in the time range.
use super::service::{ACCESSES, REQUESTS, Service, Source, filter};
use crate::query::ViewError;
use metlog_model::table::Table;
use metlog_read::sampling::span_weight;
use metlog_reports::window;

/// Returns the mean in ms, or `None` if no request has a duration.
pub(super) async fn request_time(service: &Service, source: &Source) -> Result<Option<f64>, ViewError> {
    let time = service.request.range.condition("timestamp");
    let sql = match source {
        Source::Spans => format!(
            "select sum({weight} * cast(duration_nanos as double)) / sum({weight}) / 1e6 as ms \
             from spans where {time} and duration_nanos is not null and ({})",
            filter(Table::Spans, &service.rows(Table::Spans, REQUESTS))?.to_sql(),
            weight = span_weight(true)
        ),
        Source::AccessLog => format!(
            "select avg({}) as ms from messages where {time} and ({})",
            metlog_incidents::requests::ACCESS_MS,
            filter(Table::Messages, &service.rows(Table::Messages, ACCESSES))?.to_sql()
        ),
        Source::Timer(name) => {
            let wanted = filter(Table::Metrics, &service.metric("timer", name))?.to_sql();
            let parts = window::over(&service.periods[..1], |time| {
                format!(
                    "select unit_ms(tags['unit']) as unit, sum(scaled(sum, count, samples)) as total, sum(count) as calls \
                     from metrics where {time} and ({wanted}) group by 1"
                )
            });
            format!("select sum(total * unit) / nullif(sum(calls), 0) as ms from ({parts}) where unit is not null")
        }
    };
    Ok(service.request.query(&sql).await?.number())
}
