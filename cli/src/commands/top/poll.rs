//! Polls the server for `metlog top`: its health and counts twice a second, and the SQL queries that fill the tables
//! every five seconds. Keeps retrying while the server does not respond.
use super::grid::{Cell, Pane, Row};
use super::model::{Event, NoRows};
use super::sample::{Sample, parse};
use crate::client::ApiClient;
use crate::failure::Failure;
use metlog_engine::output::escape;
use metlog_runtime::backoff::Backoff;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

/// The interval between samples. A *sample* is one reading of the server's state.
pub(super) const SAMPLE_EVERY: Duration = Duration::from_millis(500);
/// The length of a *refresh*, in which each SQL query runs once while the sampling goes on.
const SQL_EVERY: Duration = Duration::from_secs(5);
/// The delay before retrying an unreachable server, which grows from the first value to the second.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// Maximum rows in an SQL-backed table.
const ROWS_MAX: usize = 1_000;

/// Returns the SQL query for a table, or `None` for the table of senders, whose rows come from the samples.
fn sql(pane: Pane) -> Option<String> {
    match pane {
        Pane::Senders => None,
        Pane::Types => Some(format!(
            "select type, logger, count(*) as n, count(*) / 60.0 as rate, count(*) filter (where severity <= 3) as errors \
             from messages where received_at > now() - interval '1 minute' and timestamp > now() - interval '1 hour' \
             group by type, logger order by n desc limit {ROWS_MAX}"
        )),
        Pane::Names => Some(format!(
            "select name, kind, round(count(*) / count(distinct timestamp)) as series, sum(n) as n, sum(n) / 600.0 as rate \
             from (select name, kind, timestamp, case kind when 'timer' then coalesce(samples, count) when 'counter' then count \
             else 1 end as n from metrics where timestamp > now() - interval '10 minutes') \
             group by name, kind order by n desc limit {ROWS_MAX}"
        )),
    }
}

/// Polls the server, and sends the results as events until the channel's receiver is gone.
pub(super) async fn follow(server: ApiClient, events: Sender<Event>) {
    let mut backoff = BACKOFF;
    let started = Instant::now();
    loop {
        match sample(&server, started).await {
            Ok(sample) => {
                backoff.reset();
                if events.send(Event::Sample(Box::new(sample))).is_err() {
                    return;
                }
                // Samples do not wait for queries; a query that outlasts its refresh is cancelled.
                let queries = tokio::time::timeout(SQL_EVERY, rows(&server, &events));
                let _ = tokio::join!(queries, samples(&server, started, &events));
            }
            Err(failure) => {
                if events.send(Event::Away(escape(&failure.to_string()))).is_err() {
                    return;
                }
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }
    }
}

/// Takes samples for the length of one refresh of SQL queries. Returns early if the server does not respond.
async fn samples(server: &ApiClient, started: Instant, events: &Sender<Event>) {
    let samples = SQL_EVERY.as_millis() / SAMPLE_EVERY.as_millis();
    for _ in 0..samples {
        tokio::time::sleep(SAMPLE_EVERY).await;
        let Ok(sample) = sample(server, started).await else { return };
        if events.send(Event::Sample(Box::new(sample))).is_err() {
            return;
        }
    }
}

/// Fetches the server's current state. The sample's time is measured from `started`.
///
/// # Errors
/// If the server does not respond.
pub(super) async fn sample(server: &ApiClient, started: Instant) -> Result<Sample, Failure> {
    let (health, ledger, senders) = tokio::try_join!(
        get(server, "/health", true),
        get(server, "/api/ledger", false),
        get(server, "/api/senders", false)
    )?;
    // A server of release 0.1 lacks this route.
    let sinks = get(server, "/api/sinks", false).await.unwrap_or_default();
    let clock = chrono::Utc::now().format("%H:%M:%SZ").to_string();
    Ok(Sample { at: started.elapsed().as_secs_f64(), clock, health, ledger, sinks, senders })
}

async fn get<T: DeserializeOwned>(server: &ApiClient, path: &str, even_if_failed: bool) -> Result<T, Failure> {
    let response = server.get_with_timeout(path, &[]).await?;
    let response = if even_if_failed { response } else { server.successful(response).await? };
    let invalid = |error: &dyn std::error::Error| Failure::failed(format!("{path}: {error}"));
    parse(response.json().await.map_err(|error| invalid(&error))?).map_err(|error| invalid(&error))
}

/// Runs the query of each SQL-backed table, and sends the result as an event.
pub(super) async fn rows(server: &ApiClient, events: &Sender<Event>) {
    for pane in Pane::ALL {
        let Some(sql) = sql(pane) else { continue };
        if events.send(Event::Rows(pane, query(server, pane, &sql).await)).is_err() {
            return;
        }
    }
}

async fn query(server: &ApiClient, pane: Pane, sql: &str) -> Result<Vec<Row>, NoRows> {
    let found = async {
        let response = server.post("/api/sql", &json!({ "query": sql, "strict": true }), "application/json").await?;
        if response.status() == reqwest::StatusCode::NOT_FOUND {
            return Err(Failure::failed("this server does not serve SQL: it was started with `metlog listen`"));
        }
        server.successful(response).await?.json::<Vec<Value>>().await.map_err(Failure::failed)
    };
    let found = found.await.map_err(|failure: Failure| NoRows::Failed(escape(&failure.to_string())))?;
    Ok(found.iter().map(|row| cells(pane, row)).collect())
}

fn cells(pane: Pane, row: &Value) -> Row {
    let text = |key: &str| Cell::Text(escape(row[key].as_str().unwrap_or_default()));
    let number = |key: &str| row[key].as_f64().map_or(Cell::Unknown, Cell::Number);
    match pane {
        Pane::Names => vec![text("name"), text("kind"), number("series"), number("n"), number("rate")],
        _ => vec![text("type"), text("logger"), number("n"), number("rate"), number("errors")],
    }
}
