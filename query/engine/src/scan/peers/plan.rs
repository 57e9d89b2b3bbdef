//! Plans and runs the scan of the rows that peers have received but not stored yet.
//!
//! A peer that fails during the scan is recorded as a gap. A gap marks the result as partial, or fails the query if the
//! query is strict.
use super::newest::PeerPortion;
use super::{Coverage, PeerRows, PeerSnapshot, Piece, Portion, Selection};
use crate::error::HotError;
use crate::memory::batches::measured;
use crate::scan::hot::plan::Columns;
use crate::scan::predicate::{Predicate, hot};
use crate::scan::store::Gaps;
use crate::scan::time_range::Times;
use arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use arrow::datatypes::{Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow_flight::utils::flight_data_to_arrow_batch;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::future::ready;
use futures::{Stream, StreamExt, TryStreamExt};
use metlog_model::table::Table;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

/// One query's reader of the peers' rows.
pub(crate) struct PeerReader {
    /// Which peers have responded, and which tables they have rows of.
    pub(crate) coverage: Coverage,
    rows: Arc<dyn PeerRows>,
    gaps: Gaps,
    /// The keys of `fields` that the query reads, or `None` if the query may need all keys.
    keys: Option<BTreeSet<String>>,
}

impl PeerReader {
    /// Creates the reader from a snapshot. Peers that are missing from the snapshot are recorded as gaps.
    ///
    /// # Errors
    /// If a peer is missing and the query is strict.
    pub(crate) fn new(
        PeerSnapshot { coverage, rows }: PeerSnapshot,
        gaps: Gaps,
        keys: Option<BTreeSet<String>>,
    ) -> Result<Arc<PeerReader>> {
        gaps.miss_listeners(coverage.missing.clone(), coverage.discovery_error.clone())?;
        Ok(Arc::new(PeerReader { coverage, rows, gaps, keys }))
    }

    /// Returns a plan that reads the peers' rows of `table`, or `None` if no peer has any.
    ///
    /// The plan yields every row that satisfies `predicates`, and may yield other rows too. `times` repeats the
    /// predicates on the time column. `schema` has the table's columns and the partition columns.
    pub(crate) fn scan(
        self: &Arc<Self>,
        table: Table,
        schema: &SchemaRef,
        projection: Option<&Vec<usize>>,
        times: &Times,
        predicates: &[Predicate],
        portion: Option<Arc<PeerPortion>>,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        if !self.coverage.tables.contains(table.name()) {
            return Ok(None);
        }
        let columns = Arc::new(Columns::new(table, schema, projection)?);
        let (first, last) = times.range().unwrap_or((i64::MIN, i64::MAX));
        let first = portion.as_ref().map_or(first, |portion| first.max(portion.since));
        let selection =
            Selection { table: table.name().to_owned(), times: Some((first, last)), ..Selection::default() };
        let selection = selection.with_pushdown(&hot::pushdown(predicates, self.keys.as_ref()));
        let read = Arc::new(table.schema().project(&columns.read)?);
        let schema = Arc::clone(&columns.schema);
        let partition = Arc::new(Partition { reader: Arc::clone(self), selection, portion, read, columns });
        Ok(Some(Arc::new(StreamingTableExec::try_new(schema, vec![partition], None, None, false, None)?)))
    }

    /// Streams the selected rows from all peers, with the columns of `schema`.
    pub(crate) fn read(
        &self,
        selection: Selection,
        portion: Portion,
        schema: SchemaRef,
    ) -> impl Stream<Item = Result<RecordBatch>> + use<> {
        let columns = schema.fields().iter().map(|field| field.name().clone()).collect();
        let gaps = self.gaps.clone();
        let mut schemas = HashMap::new();
        let pieces =
            self.rows.read_portion(Selection { columns, ..selection }, portion).map_err(|error| HotError(error).into());
        pieces.try_filter_map(move |piece| {
            ready(decode(&piece, &mut schemas, &schema).or_else(|error| {
                let why = if piece.data.is_none() { piece.failure } else { format!("its rows are invalid: {error}") };
                gaps.miss_listeners([(piece.listener, why)], None).map(|()| None)
            }))
        })
    }
}

/// Decodes one message of Arrow Flight, the protocol in which peers send rows. A peer's first message is the schema,
/// which is stored in `schemas` and gives `None`.
fn decode(
    piece: &Piece,
    schemas: &mut HashMap<String, SchemaRef>,
    wanted: &SchemaRef,
) -> Result<Option<RecordBatch>, ArrowError> {
    let data = piece.data.as_ref().ok_or_else(|| ArrowError::IpcError("no data".to_owned()))?;
    let Some(schema) = schemas.get(&piece.listener) else {
        schemas.insert(piece.listener.clone(), Arc::new(Schema::try_from(data)?));
        return Ok(None);
    };
    let batch = flight_data_to_arrow_batch(data, Arc::clone(schema), &HashMap::new())?;
    let columns = wanted.fields().iter().map(|field| {
        let column = batch.column_by_name(field.name()).cloned();
        column.unwrap_or_else(|| new_null_array(field.data_type(), batch.num_rows()))
    });
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(Arc::clone(wanted), columns.collect(), &options).map(Some)
}

/// The scan's only output stream, which has the rows of all peers.
struct Partition {
    reader: Arc<PeerReader>,
    selection: Selection,
    portion: Option<Arc<PeerPortion>>,
    /// The columns that are fetched.
    read: SchemaRef,
    columns: Arc<Columns>,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Peers").field(&self.selection).finish()
    }
}

impl PartitionStream for Partition {
    fn schema(&self) -> &SchemaRef {
        &self.columns.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let columns = Arc::clone(&self.columns);
        let portion = self.portion.clone();
        let wanted = portion.as_ref().map_or(Portion::All, |it| it.portion);
        let rows = self.reader.read(self.selection.clone(), wanted, Arc::clone(&self.read));
        let rows = rows.inspect_ok(move |batch| portion.iter().for_each(|it| it.receive(batch)));
        let rows = rows.map(move |batch| columns.finish(&batch?));
        measured(Arc::clone(&self.columns.schema), rows, &context)
    }
}
