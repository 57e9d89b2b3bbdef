//! `metlog keep`: makes a server run finished periods of a scheduled report, to fill in or correct its history.
use super::print;
use crate::arguments::KeepOptions;
use crate::failure::Failure;
use metlog_alerts::{KeepRequest, KeepResponse, PeriodRun};
use metlog_daemon::client::{ApiClient, runtime};
use metlog_read::escape;
use metlog_reports::number::counted;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::StatusCode;
use serde_json::json;

/// Prints a line for each period.
///
/// # Errors
/// Exit code 2 if the server refuses the report or the range, and 1 if a period fails.
pub(crate) fn run(options: &KeepOptions) -> Result<(), Failure> {
    let runtime = runtime()?;
    let server = ApiClient::new(&options.server)?;
    let path = format!("/api/reports/{}/keep", utf8_percent_encode(&options.report, NON_ALPHANUMERIC));
    let mut request = KeepRequest { from: options.from.clone(), to: options.to.clone(), send: options.send };
    let mut failed = 0;

    loop {
        let KeepResponse { periods, next, stopped } = runtime.block_on(post(&server, &path, &request))?;
        for run in &periods {
            // A closed pipe must not end the work as if it were done.
            print(&format!("{}\n", escape(&line(run))))
                .or_else(|failure| if failure.is_silent() { Ok(()) } else { Err(failure) })?;
            failed += u64::from(!run.errors.is_empty());
        }

        match (next, periods.last()) {
            (Some(_), Some(last)) if stopped => {
                return Err(Failure::failed(format!("stopped at {}; go on with --from {}", last.period, last.from)));
            }
            (Some(next), _) => request.from = Some(next),
            (None, _) if failed > 0 => return Err(Failure::failed(format!("{} failed", counted(failed, "period")))),
            (None, _) => return Ok(()),
        }
    }
}

async fn post(server: &ApiClient, path: &str, request: &KeepRequest) -> Result<KeepResponse, Failure> {
    let response = server.post(path, &json!(request), "application/json").await?;
    if matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND) {
        return Err(Failure::usage(server.error(response).await));
    }
    server.decode(path, server.successful(response).await?).await
}

fn line(PeriodRun { period, rows, table, sent, errors, .. }: &PeriodRun) -> String {
    let rows =
        rows.map(|rows| if table.is_some() { format!("kept {}", counted(rows, "row")) } else { counted(rows, "row") });
    let sent = (!sent.is_empty()).then(|| format!("sent to {}", sent.join(", ")));
    let errors = errors.iter().map(|error| format!("failed: {error}"));
    format!("{period}: {}", Vec::from_iter(rows.into_iter().chain(sent).chain(errors)).join(", "))
}
