//! Finds the time from which on a logger's shorter retention also covers the service of that name: see
//! [`SERVICES_COVERED_SINCE_KEY`].
use super::settings::Mode;
use crate::error::Result;
use crate::storage::Storage;
use metlog_model::time::rfc3339;
use metlog_store::SERVICES_COVERED_SINCE_KEY;

/// Returns the time in µs, and stores `now` as that time if the warehouse has none. `None` if the time is unknown, in
/// which case the rows must be kept. A failure is only logged, because other retention must go on, above all on a full
/// disk.
pub(super) async fn find(storage: &Storage, now: i64, mode: Mode) -> Option<i64> {
    let problem = match read_or_create(storage, now, mode).await {
        Ok(None) => return None,
        Ok(Some(text)) => match chrono::DateTime::parse_from_rfc3339(text.trim()) {
            Ok(time) => return Some(time.timestamp_micros()),
            Err(error) => format!("it has no valid time: {error}"),
        },
        Err(error) => error.to_string(),
    };
    tracing::warn!(
        "warehouse.logger_retention: shorter times do not cover services in this pass, because \
         {SERVICES_COVERED_SINCE_KEY} cannot be used: {problem}"
    );
    None
}

async fn read_or_create(storage: &Storage, now: i64, mode: Mode) -> Result<Option<String>> {
    let stored = storage.get(&storage.path(SERVICES_COVERED_SINCE_KEY)).await?;
    if stored.is_none() && mode != Mode::DryRun {
        storage.create(SERVICES_COVERED_SINCE_KEY, rfc3339(now).into()).await?;
    }
    Ok(stored.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}
