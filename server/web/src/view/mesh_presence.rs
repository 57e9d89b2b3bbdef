//! Whether there is a mesh, which decides whether the navigation has an entry for it.
use crate::request::RequestContext;
use metlog_engine::output::MaybePartial;
use metlog_engine::{Permissions, Query};
use metlog_model::time::HOUR;
use metlog_reports::range::timestamp;
use std::time::Duration;

/// How long a page waits to learn whether there is a mesh. A later answer serves the next page.
const MESH_TIMEOUT: Duration = Duration::from_millis(250);

/// Finds out whether probers have reported in the last day, unless that was done a moment ago.
pub(super) async fn look_for_mesh(request: &RequestContext) {
    let watch = request.site.watch.clone();
    let Some(pool) = request.site.pool.clone() else { return };
    if request.rights.is_restricted() || !watch.begin_looking_for_mesh(request.now) {
        return;
    }
    let now = request.now;
    // Hours that had no probes are not read again. On a bucket, a recent range takes two listings, and any other six.
    let since = watch.mesh_absent_at().map_or(i64::MIN, |at| at - HOUR).max(now - 24 * HOUR);
    let sql = format!(
        "select timestamp from pings where timestamp between {} and {} limit 1",
        timestamp(since),
        timestamp(now)
    );
    let looking = tokio::spawn(async move {
        let found = pool.query(Query::batches(sql, &Permissions::everything())).await;
        // While the store cannot be read, the entry stays as it is.
        if let Ok(found) = found.and_then(MaybePartial::complete) {
            watch.set_has_mesh(found.batches.iter().any(|batch| batch.num_rows() > 0), now);
        }
    });
    let _ = tokio::time::timeout(MESH_TIMEOUT, looking).await;
}
