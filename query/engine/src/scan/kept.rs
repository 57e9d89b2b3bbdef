//! Provides the schema `kept`, whose tables have the results of scheduled reports.
use crate::error::nearest::nearest;
use crate::error::{Error, ErrorKind};
use crate::memory::batches::measured;
use crate::permissions::Permissions;
use crate::scan::forward::forward_scan;
use crate::scan::hot::plan::slices;
use crate::scan::store::Gaps;
use arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{MemTable, SchemaProvider, Session, TableProvider};
use datafusion::common::{DFSchema, TableReference};
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, LogicalPlanBuilder, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, future};
use metlog_kept::{DAY, Kept, PERIOD, Readers, SCHEMA, View};
use metlog_runtime::error::with_causes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Up to this size, a scan reads its rows while it is planned. A join then knows that they are its small side.
const LOADED_BYTES_MAX: u64 = 8 << 20;

/// The kept tables that one query's user may read.
#[derive(Debug)]
pub(crate) struct KeptTables {
    kept: Kept,
    permissions: Permissions,
    gaps: Gaps,
    /// A table has the same periods wherever the query uses it.
    opened: Mutex<BTreeMap<String, Arc<View>>>,
}

pub(crate) fn storage_error(error: &metlog_kept::Error) -> Error {
    Error::new(ErrorKind::Storage, with_causes(error))
}

impl KeptTables {
    pub(crate) fn new(kept: Kept, permissions: Permissions, gaps: Gaps) -> KeptTables {
        KeptTables { kept, permissions, gaps, opened: Mutex::default() }
    }

    /// Returns `None` if there is no such table, or the user may not read it.
    async fn open(&self, name: &str) -> Result<Option<Arc<View>>, Error> {
        if let Some(view) = self.opened.lock().get(name) {
            return Ok(Some(Arc::clone(view)));
        }

        let view = self.kept.open(name).await.map_err(|error| storage_error(&error))?;
        let view = view.filter(|view| may_read(&self.permissions, view.readers())).map(Arc::new);
        self.opened.lock().extend(view.clone().map(|view| (name.to_owned(), view)));
        Ok(view)
    }

    /// Opens the tables that the user may read, so that they are listed. A damaged one fails only the queries that use it.
    pub(crate) async fn open_all(&self) -> Result<(), Error> {
        let names = self.kept.names().await.map_err(|error| storage_error(&error))?;
        for name in names {
            _ = self.open(&name).await;
        }
        Ok(())
    }

    async fn no_table(&self, name: &str) -> Error {
        let mut visible = Vec::new();
        for other in self.kept.names().await.unwrap_or_default() {
            if !self.permissions.is_restricted() || self.open(&other).await.is_ok_and(|view| view.is_some()) {
                visible.push(other);
            }
        }

        let hint = match nearest(name, visible.iter().map(String::as_str)) {
            Some(nearest) => format!("did you mean `{SCHEMA}.{nearest}`?"),
            None if visible.is_empty() => {
                "a report whose [schedule] has `keep` gets one with its first result".to_owned()
            }
            None => format!("available: {SCHEMA}.{}", visible.join(&format!(", {SCHEMA}."))),
        };
        Error::new(ErrorKind::Sql, format!("no table `{SCHEMA}.{name}`; {hint}"))
    }
}

fn may_read(permissions: &Permissions, readers: &Readers) -> bool {
    match readers {
        Readers::Granted(loggers) => {
            !permissions.is_restricted() || loggers.iter().any(|logger| permissions.sees_logger(logger))
        }
        Readers::OfLoggers(loggers) => permissions.covers(loggers.as_ref()),
    }
}

#[async_trait]
impl SchemaProvider for KeptTables {
    /// Only the store knows the names, and this method cannot wait for it: see [`KeptTables::open_all`].
    fn table_names(&self) -> Vec<String> {
        self.opened.lock().keys().cloned().collect()
    }

    fn table_exist(&self, name: &str) -> bool {
        self.opened.lock().contains_key(name)
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        match self.open(name).await? {
            Some(view) => KeptTable::provider(view, self.gaps.clone()).map(Some),
            None => Err(self.no_table(name).await.into()),
        }
    }
}

#[derive(Debug)]
struct KeptTable {
    view: Arc<View>,
    schema: SchemaRef,
    gaps: Gaps,
}

impl KeptTable {
    /// Rewrites of plans know a table by the last part of its name. So the scan is wrapped in a view and gets a name with
    /// one part, lest `kept.metrics` be taken for `metrics`.
    fn provider(view: Arc<View>, gaps: Gaps) -> Result<Arc<dyn TableProvider>> {
        let name = TableReference::bare(format!("{SCHEMA}.{}", view.name()));
        let table = provider_as_source(Arc::new(KeptTable { schema: view.schema(), view, gaps }));
        Ok(Arc::new(ViewTable::new(LogicalPlanBuilder::scan(name, table, None)?.build()?, None)))
    }

    /// Returns the starts of the periods that pass the filters.
    fn choose_periods(&self, state: &dyn Session, filters: &[Expr]) -> Result<BTreeSet<i64>> {
        let starts = TimestampMicrosecondArray::from_iter_values(self.view.periods().map(|(period, _)| period.start));
        let starts = starts.with_data_type(self.schema.field_with_name(PERIOD)?.data_type().clone());
        let days: ArrayRef =
            Arc::new(StringArray::from_iter_values(Vec::from_iter(self.view.periods().map(|it| it.1))));
        let periods = RecordBatch::try_from_iter([(PERIOD, Arc::new(starts.clone()) as ArrayRef), (DAY, days)])?;
        let columns = DFSchema::try_from(periods.schema())?;

        let mut chosen = BTreeSet::from_iter(starts.values().iter().copied());
        for filter in filters {
            // A filter that fails here is applied to the rows all the same, where it may not.
            let passes = state.create_physical_expr(filter.clone(), &columns).and_then(|it| it.evaluate(&periods));
            let Ok(passes) = passes.and_then(|passes| passes.into_array(periods.num_rows())) else { continue };
            for (passes, start) in passes.as_boolean_opt().into_iter().flatten().zip(starts.values()) {
                if passes != Some(true) {
                    chosen.remove(start);
                }
            }
        }
        Ok(chosen)
    }

    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = match projection {
            Some(projection) => Arc::new(self.schema.project(projection)?),
            None => Arc::clone(&self.schema),
        };
        let starts = self.choose_periods(state, filters)?;
        let is_small = self.view.bytes(&starts) <= LOADED_BYTES_MAX;
        let scan = Scan { view: Arc::clone(&self.view), starts, schema: Arc::clone(&schema), gaps: self.gaps.clone() };
        if !is_small {
            return Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(scan)], None, None, false, limit)?));
        }
        let batches = scan.rows(state.config().batch_size()).try_collect().await?;
        MemTable::try_new(schema, vec![batches])?.scan(state, None, &[], limit).await
    }
}

impl TableProvider for KeptTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let support = |filter: &&Expr| match filter
            .column_refs()
            .iter()
            .all(|column| [PERIOD, DAY].contains(&column.name.as_str()))
        {
            true => TableProviderFilterPushDown::Inexact,
            false => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(support).collect())
    }

    forward_scan!(KeptTable::plan_scan);
}

/// Reads some columns of some periods.
#[derive(Debug)]
struct Scan {
    view: Arc<View>,
    starts: BTreeSet<i64>,
    schema: SchemaRef,
    gaps: Gaps,
}

impl Scan {
    fn rows(&self, batch_rows: usize) -> BoxStream<'static, Result<RecordBatch>> {
        let gaps = self.gaps.clone();
        let unless_skipped = move |rows: Result<RecordBatch, metlog_kept::Error>| {
            future::ready(match rows.map_err(|error| storage_error(&error)) {
                Err(error) if !gaps.is_strict() => {
                    gaps.skip_object(&error.message);
                    None
                }
                rows => Some(rows.map_err(DataFusionError::from)),
            })
        };
        let rows = Arc::clone(&self.view).rows(self.starts.clone(), Arc::clone(&self.schema));
        rows.filter_map(unless_skipped).map_ok(move |batch| slices(batch, batch_rows.max(1))).try_flatten().boxed()
    }
}

impl PartitionStream for Scan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        measured(Arc::clone(&self.schema), self.rows(context.session_config().batch_size()), &context)
    }
}
