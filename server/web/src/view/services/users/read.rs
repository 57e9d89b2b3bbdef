//! Counts a service's users, and finds the field that identifies a user.
use crate::query::ViewError;
use crate::view::services::service::{Service, filter};
use metlog_model::table::Table;
use metlog_reports::calendar::DAY_SECONDS;
use metlog_reports::range::{Micros, Range};
use metlog_reports::user::{self, USER_KEYS};
use serde::Deserialize;

/// How many of the newest messages are searched for one of these fields.
const SAMPLE: usize = 1_000;

/// The number of distinct users on one day, and of their messages.
#[derive(Deserialize)]
pub(super) struct Day {
    pub(super) day: Micros,
    pub(super) users: f64,
    pub(super) messages: f64,
}

/// Returns `messages where …` for the service's messages in a range.
fn messages(service: &Service, range: &Range) -> Result<String, ViewError> {
    let own = filter(Table::Messages, &service.rows(Table::Messages, ""))?.to_sql();
    Ok(format!("messages where {} and {own}", range.condition("timestamp")))
}

pub(super) async fn by_day(service: &Service, range: &Range, field: &str) -> Result<Vec<Day>, ViewError> {
    let messages = messages(service, range)?;
    let sql = format!(
        "select day, count(id) as users, sum(n) as messages from (select {} as day, \
           {} as id, count(*) as n from {messages} group by 1, 2) where id is not null group by 1",
        service.request.calendar().bucket_sql(DAY_SECONDS, "timestamp"),
        user::in_field_sql("fields", field)
    );
    service.request.query(&sql).await?.parse()
}

/// Returns the first of [`USER_KEYS`] that occurs in the newest messages. Looking up all candidates in every message would
/// take several times as long.
pub(super) async fn user_field(service: &Service, range: &Range) -> Result<Option<&'static str>, ViewError> {
    let newest = format!("select fields from {} order by timestamp desc limit {SAMPLE}", messages(service, range)?);
    let sql = format!("select distinct unnest(map_keys(fields)) as name from ({newest})");
    let keys = service.request.query(&sql).await?.texts();
    Ok(USER_KEYS.into_iter().find(|field| keys.iter().any(|key| key == field)))
}
