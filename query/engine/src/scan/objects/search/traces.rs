//! Looks up trace IDs in the search index that is embedded in an object of spans.
use super::index::Index;
use super::selection::groups;
use crate::scan::objects::Object;
use crate::scan::objects::reader::OpenObject;
use arrow::buffer::BooleanBuffer;
use datafusion::physical_plan::metrics::Count;
use futures::future::join_all;
use metlog_catalog::search::embedded::{self, Place, TRACE_ID};
use metlog_catalog::search::keys::Keys;
use parquet::file::metadata::ParquetMetaData;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// With more traces than this, most of the index's blocks of rows would match, so the index is not used.
const TRACES_MAX: usize = 32;
/// The fewest row groups for which a remote object's index is used. With fewer, reading the ID column takes no more
/// round trips than reading the index first.
const REMOTE_GROUPS_MIN: usize = 5;

/// Returns, for each row group, the rows that may belong to the traces `ids`, or `None` if no row can be ruled out.
pub(crate) async fn rows_of_traces(
    object: &Object,
    open: &Arc<OpenObject>,
    footer: &ParquetMetaData,
    ids: &BTreeSet<String>,
) -> Vec<Option<BooleanBuffer>> {
    if ids.len() > TRACES_MAX || (!open.store().shared.is_local() && footer.num_row_groups() < REMOTE_GROUPS_MIN) {
        return vec![None; footer.num_row_groups()];
    }
    let index = Index { object: Arc::clone(object), open: Arc::clone(open), bytes_scanned: Count::new() };
    let keys = Keys::of(TRACE_ID);
    let keys: Vec<u64> = ids.iter().map(|id| keys.item(id)).collect();
    let mut lookups = Vec::new();
    for ((_, rows), place) in groups(footer).zip(embedded::places(footer)) {
        lookups.push(in_group(&index, place, rows, &keys));
    }
    join_all(lookups).await
}

async fn in_group(index: &Index, place: Option<Place>, rows: Range<usize>, keys: &[u64]) -> Option<BooleanBuffer> {
    let directory = index.embedded(&place?, rows.clone()).await?;
    let section = directory.sections.first().filter(|_| directory.indexed.iter().any(|name| name == TRACE_ID))?;
    let any_key = Vec::from_iter(keys.iter().map(|key| vec![*key]));
    let found = index.candidates(section, &[any_key]).await?;
    Some(found.padded_to(&rows))
}
