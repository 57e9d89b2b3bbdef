//! Scans messages that the program around the engine supplies through a [`MessageSource`], such as the lines of log
//! files. Each scan reads the source again.
use super::plan::{Columns, slices};
use crate::error::HotError;
use crate::memory::batches::measured;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::TryStreamExt;
use metlog_model::table::Table;
use regex::Regex;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// How many batches may wait for the query to take them.
const WAITING_BATCHES: usize = 2;

/// Rows for the table `messages` that metlog has neither received nor stored.
pub trait MessageSource: Send + Sync + 'static {
    /// Returns the rows, which must be the same at each call. Both the call and the iterator may block.
    ///
    /// - `columns` are the indices of the wanted columns, in ascending order.
    /// - If `keys` is given, the source may omit all other keys from `fields`.
    /// - If `texts` is given, the source may omit rows whose payload does not match. The pattern is an alternation of
    ///   literal strings.
    fn read(
        &self,
        columns: &[usize],
        keys: Option<&BTreeSet<String>>,
        texts: Option<&Regex>,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>>;
}

/// The session's message source, stored as an extension of the session configuration.
pub(crate) struct External(pub(crate) Arc<dyn MessageSource>);

impl External {
    /// Returns the plan that reads the source. See [`MessageSource::read`] for `keys` and `texts`. `schema` has the
    /// table's columns and the partition columns.
    pub(crate) fn scan(
        &self,
        schema: &SchemaRef,
        projection: Option<&Vec<usize>>,
        keys: Option<BTreeSet<String>>,
        texts: Option<Regex>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = Arc::new(Columns::new(Table::Messages, schema, projection)?);
        let schema = Arc::clone(&columns.schema);
        let partition = Arc::new(Partition { source: Arc::clone(&self.0), columns, keys, texts });
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![partition], None, None, false, None)?))
    }
}

#[derive(Clone)]
struct Partition {
    source: Arc<dyn MessageSource>,
    columns: Arc<Columns>,
    keys: Option<BTreeSet<String>>,
    texts: Option<Regex>,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("External").field(&self.keys).finish()
    }
}

impl PartitionStream for Partition {
    fn schema(&self) -> &SchemaRef {
        &self.columns.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let Partition { source, columns, keys, texts } = self.clone();
        let mut stream = RecordBatchReceiverStreamBuilder::new(Arc::clone(&columns.schema), WAITING_BATCHES);
        let sender = stream.tx();
        stream.spawn_blocking(move || {
            for batch in source.read(&columns.read, keys.as_ref(), texts.as_ref()) {
                if sender.blocking_send(columns.finish(&batch.map_err(HotError)?)).is_err() {
                    break;
                }
            }
            Ok(())
        });
        let rows_max = context.session_config().batch_size().max(1);
        let rows = stream.build().map_ok(move |batch| slices(batch, rows_max)).try_flatten();
        measured(Arc::clone(&self.columns.schema), rows, &context)
    }
}
