//! Detects whether a mesh of network probers is running, which decides whether the navigation has a Mesh entry.
use crate::request::RequestContext;
use metlog_engine::output::MaybePartial;
use metlog_engine::{Permissions, Query};
use metlog_model::time::HOUR;
use metlog_reports::range::timestamp;
use std::time::Duration;

/// How long a page waits for the check. An answer that comes later is used for the next page.
const MESH_TIMEOUT: Duration = Duration::from_millis(250);

/// Checks whether probers have reported in the last day, and stores the answer in `site.watch`, which all requests
/// share. Does nothing if a check began recently, or if the user may read only some loggers.
pub(super) async fn look_for_mesh(request: &RequestContext) {
    let watch = request.site.watch.clone();
    let Some(pool) = request.site.pool.clone() else { return };
    if request.rights.is_restricted() || !watch.begin_looking_for_mesh(request.now) {
        return;
    }
    let now = request.now;
    // If an earlier check found no probes, search only from an hour before that check. The shorter range is cheaper: in
    // an object store, a recent range takes two listing requests, and any other range takes six.
    let since = watch.mesh_absent_at().map_or(i64::MIN, |at| at - HOUR).max(now - 24 * HOUR);
    let sql = format!(
        "select timestamp from pings where timestamp between {} and {} limit 1",
        timestamp(since),
        timestamp(now)
    );
    let looking = tokio::spawn(async move {
        let found = pool.query(Query::batches(sql, &Permissions::everything())).await;
        // If the store cannot be read, keep the previous answer.
        if let Ok(found) = found.and_then(MaybePartial::complete) {
            watch.set_has_mesh(found.batches.iter().any(|batch| batch.num_rows() > 0), now);
        }
    });
    let _ = tokio::time::timeout(MESH_TIMEOUT, looking).await;
}
