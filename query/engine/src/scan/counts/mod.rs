//! Answers counting queries for busy hours from stored counts, without reading the hours' objects.
//!
//! The catalog has the number of rows of a busy hour and of each of its objects. For counts by columns such as the
//! logger, there are [tallies](tally).
//!
//! For example, a count from 10:30 to 13:00 takes the stored counts of hours 11 and 12. In hour 10, the objects that
//! lie wholly before or after 10:30 need not be read either. Only those that span 10:30 are.
//!
//! **Invariant.** Each row of the query's time range is in exactly one of [`Counted::counts`] and [`Counted::rest`].
//! The catalog gives counts only for a sealed hour whose recorded objects are exactly what a scan would read. So an
//! hour is read normally if some of its rows have arrived since the seal, are not stored yet, or are in a missing
//! object.
use crate::scan::forward::forward_scan;
use crate::scan::objects::{Object, Reading};
use crate::scan::partition::Pruning;
use crate::scan::snapshot::Sources;
use crate::scan::table::FactTable;
use crate::scan::time_range::Times;
use crate::scan::unpartitioned::{self, file_schema};
use arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use metlog_catalog::BusyHours;
use metlog_catalog::tally::{self, Grouping};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::collections::BTreeSet;
use std::sync::Arc;

const TIME: &str = "timestamp";

/// A table, divided into the part that has precomputed counts and the part that must be read.
pub(crate) struct Counted {
    pub(crate) counts: Counts,
    pub(crate) rest: FactTable,
}

/// The rows that a query counts.
pub(crate) struct Wanted {
    pub(crate) table: Table,
    pub(crate) pruning: Pruning,
    pub(crate) times: Times,
    /// Which of the tallies' groupings to use. A grouping counts rows by a fixed set of columns, and this one has every
    /// column that the query groups or filters by. `None` if the query only distinguishes hours.
    pub(crate) grouping: Option<Grouping>,
}

impl Wanted {
    /// Looks for precomputed counts of the wanted rows. Returns `None` if there are none.
    pub(crate) async fn find(&self, sources: &Arc<Sources>) -> Result<Option<Counted>> {
        let (_, warehouse) = sources.get().await?;
        let hours = warehouse.hours_to_read(self.table, &self.pruning).await?.unwrap_or_default();
        let busy = warehouse.busy_hours(self.table, &hours).await?;
        if busy.totals.is_empty() || (self.grouping.is_some() && busy.tallies.is_empty()) {
            return Ok(None);
        }
        match self.grouping {
            Some(grouping) => Ok(self.find_in_tallies(sources, &busy, grouping)),
            None => self.find_in_catalog(sources, &busy).await,
        }
    }

    /// Takes counts from tallies. A tally is used only if all its hours lie wholly within the time range, no tally
    /// chosen before covers any of them, and failed reads of precomputed objects have not made the query give the tally
    /// up.
    fn find_in_tallies(&self, sources: &Arc<Sources>, busy: &BusyHours, grouping: Grouping) -> Option<Counted> {
        let mut counted = BTreeSet::new();
        let mut objects = Vec::new();
        for tally in &busy.tallies {
            let is_wanted = |hour: &Hour| self.times.hold_throughout(Partition::Hour(*hour)) && !counted.contains(hour);
            if tally.groupings.contains(&grouping)
                && tally.hours.iter().all(is_wanted)
                && sources.gaps().sides.allows(&tally.object.meta.location)
            {
                counted.extend(tally.hours.iter().copied());
                objects.push(Arc::clone(&tally.object));
            }
        }
        objects.sort_by(|a, b| a.path.cmp(&b.path));
        (!objects.is_empty()).then(|| Counted {
            counts: Counts::new(tally::schema(), Rows::Tallies(objects), sources),
            rest: FactTable::new(self.table, Arc::clone(sources)).without_hours(counted),
        })
    }

    /// Takes counts from the catalog. An hour that lies within the time range is counted whole. In an hour that the
    /// range covers only partly, each object is judged alone. An object wholly inside the range adds its row count, one
    /// wholly outside adds 0, and any other is left to be read.
    async fn find_in_catalog(&self, sources: &Arc<Sources>, busy: &BusyHours) -> Result<Option<Counted>> {
        let Some((first, last)) = self.times.range() else { return Ok(None) };
        let (_, warehouse) = sources.get().await?;
        let rows_within = |rows: u64, (earliest, latest): (i64, i64)| match latest < first || last < earliest {
            true => Some(0),
            false => (first <= earliest && latest <= last).then_some(rows),
        };
        let mut counts: Vec<(Hour, u64)> = Vec::new();
        let mut counted_hours = BTreeSet::new();
        let mut counted_objects: Vec<ObjectPath> = Vec::new();
        for totals in &busy.totals {
            let hour = totals.hour;
            let whole = (hour.start(), Hour(hour.0 + 1).start() - 1);
            let of_hour = |rows| rows_within(rows, whole).or_else(|| rows_within(rows, totals.times?));
            if let Some(rows) = totals.rows.and_then(of_hour) {
                counts.push((hour, rows));
                counted_hours.insert(hour);
            } else if totals.times.is_some() {
                let objects = warehouse.list(self.table, &Pruning::between(whole)).await?;
                for object in objects.iter().filter(|object| object.path.partition == Partition::Hour(hour)) {
                    if let Some(rows) = warehouse.contents(object).and_then(|it| rows_within(it.rows, it.times?)) {
                        counts.push((hour, rows));
                        counted_objects.push(object.path.clone());
                    }
                }
            }
        }
        if counts.is_empty() {
            return Ok(None);
        }
        // An hour without rows must not become a group.
        counts.retain(|(_, rows)| *rows > 0);
        let batch = batch_of(&counts)?;
        let rest = FactTable::new(self.table, Arc::clone(sources));
        Ok(Some(Counted {
            counts: Counts::new(batch.schema(), Rows::Totals(batch), sources),
            rest: rest.without_hours(counted_hours).without(counted_objects.into_iter()),
        }))
    }
}

fn batch_of(counts: &[(Hour, u64)]) -> Result<RecordBatch> {
    let starts = TimestampMicrosecondArray::from_iter_values(counts.iter().map(|(hour, _)| hour.start()));
    let starts: ArrayRef = Arc::new(starts.with_timezone("UTC"));
    let rows: ArrayRef = Arc::new(Int64Array::from_iter_values(counts.iter().map(|(_, rows)| rows.cast_signed())));
    Ok(RecordBatch::try_from_iter_with_nullable([(TIME, starts, false), (tally::ROWS, rows, false)])?)
}

#[derive(Debug)]
enum Rows {
    /// One row per counted hour or object, with only the hour's start and the number of rows.
    Totals(RecordBatch),
    Tallies(Vec<Object>),
}

/// A table of counts. Each row stands for the number of original rows given in the column [`tally::ROWS`].
#[derive(Debug)]
pub(crate) struct Counts {
    schema: TableSchema,
    rows: Rows,
    sources: Arc<Sources>,
}

impl Counts {
    fn new(columns: SchemaRef, rows: Rows, sources: &Arc<Sources>) -> Counts {
        let partition = file_schema(Table::Messages).table_partition_cols().to_vec();
        let schema = TableSchema::builder(columns).with_table_partition_cols(partition).build();
        Counts { schema, rows, sources: Arc::clone(sources) }
    }

    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (_, warehouse) = self.sources.get().await?;
        unpartitioned::scan(&self.schema, TIME, projection.map(Vec::as_slice), |schema, columns| match &self.rows {
            Rows::Totals(batch) => {
                let plan = MemorySourceConfig::try_new_exec(&[vec![batch.clone()]], batch.schema(), Some(columns))?;
                Ok(plan as Arc<dyn ExecutionPlan>)
            }
            Rows::Tallies(objects) => {
                let reading = Reading { projection: Some(columns), ..Reading::default() };
                warehouse.read(state, schema, objects.clone(), reading)
            }
        })
    }
}

impl TableProvider for Counts {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.schema.table_schema())
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    forward_scan!(Counts::plan_scan);
}
