//! Finds the environments that a service's rows name in the time range.
use super::service::Service;
use crate::query::ViewError;
use metlog_incidents::version::environment_of;
use metlog_model::table::Table;

/// The most environments that are offered.
const LISTED_MAX: usize = 30;

pub(super) async fn names(service: &Service, has_spans: bool) -> Result<Vec<String>, ViewError> {
    let service = Service { environment: None, ..service.clone() };
    let of = |table: Table| service.distinct(table, &environment_of(table), "place");
    // The messages would have to be read one by one, so the spans stand in for them.
    let all = [of(if has_spans { Table::Spans } else { Table::Messages })?, of(Table::Metrics)?].join(" union ");
    let sql = format!("select place from ({all}) where place != '' order by 1 limit {LISTED_MAX}");
    Ok(service.request.query(&sql).await?.texts())
}
