//! Scans objects with rows from many hours (`Partition::Unknown`), whose `dt` and `hour` must be computed from
//! `timestamp` instead of from the path. Filters on `dt` and `hour` cannot rule out such an object, but a filter on the
//! time still skips pages within it.
use crate::scan::partition::{dates, hours_of_day};
use arrow::array::{Array, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::{internal_datafusion_err, internal_err};
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use metlog_model::table::{PARTITION_COLUMNS, Table};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Returns a table's stored columns, followed by the partition columns that come from paths.
pub(crate) fn file_schema(table: Table) -> TableSchema {
    let partition = PARTITION_COLUMNS.map(|(name, kind)| Arc::new(Field::new(name, kind, false)));
    TableSchema::builder(table.schema()).with_table_partition_cols(partition.to_vec()).build()
}

/// Returns a plan with the same columns as a scan of partitioned objects, but with `dt` and `hour` computed from the
/// column `time`. `read` builds the plan that reads the given stored columns.
///
/// # Errors
/// If `projection` names a column that the table lacks, or `read` fails.
pub(crate) fn scan(
    whole: &TableSchema,
    time: &str,
    projection: Option<&[usize]>,
    read: impl FnOnce(TableSchema, Vec<usize>) -> Result<Arc<dyn ExecutionPlan>>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let schema = whole.table_schema();
    let own = Arc::clone(whole.file_schema());
    let wanted = projection.map_or_else(|| (0..schema.fields().len()).collect(), <[usize]>::to_vec);
    let time = own.index_of(time)?;
    let mut columns: Vec<usize> = wanted.iter().copied().filter(|at| *at < own.fields().len()).collect();
    if columns.len() < wanted.len() && !columns.contains(&time) {
        columns.push(time);
    }
    let column = |at: usize| -> Result<Arc<dyn PhysicalExpr>> {
        let place = columns.iter().position(|column| *column == at);
        let place = place.ok_or_else(|| internal_datafusion_err!("column {at} is not read"))?;
        Ok(Arc::new(Column::new(own.field(at).name(), place)))
    };
    let expressions = wanted.iter().map(|at| {
        let expression = match at.checked_sub(own.fields().len()) {
            None => column(*at)?,
            Some(part) => Arc::new(PartOf { part, time: column(time)? }),
        };
        Ok((expression, schema.field(*at).name().clone()))
    });
    let expressions = expressions.collect::<Result<Vec<_>>>()?;
    let files = read(TableSchema::from(own), columns)?;
    Ok(Arc::new(ProjectionExec::try_new(expressions, files)?))
}

/// An expression that computes `dt` or `hour` from a timestamp. `part` is the column's index in [`PARTITION_COLUMNS`].
#[derive(Debug, Clone, Eq)]
pub(crate) struct PartOf {
    pub(crate) part: usize,
    pub(crate) time: Arc<dyn PhysicalExpr>,
}

impl PartialEq for PartOf {
    fn eq(&self, other: &PartOf) -> bool {
        self.part == other.part && self.time.eq(&other.time)
    }
}

impl Hash for PartOf {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.part.hash(state);
        self.time.hash(state);
    }
}

impl fmt::Display for PartOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", PARTITION_COLUMNS.get(self.part).map_or("", |(name, _)| name), self.time)
    }
}

impl PhysicalExpr for PartOf {
    fn data_type(&self, _: &Schema) -> Result<DataType> {
        match PARTITION_COLUMNS.get(self.part) {
            Some((_, r#type)) => Ok(r#type.clone()),
            None => internal_err!("no partition column {}", self.part),
        }
    }

    fn nullable(&self, _: &Schema) -> Result<bool> {
        Ok(false)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let times = self.time.evaluate(batch)?.into_array(batch.num_rows())?;
        let times = times.as_any().downcast_ref::<TimestampMicrosecondArray>();
        let times = times.ok_or_else(|| internal_datafusion_err!("unexpected timestamp type"))?;
        Ok(ColumnarValue::Array(match self.part {
            0 => dates(times.values()),
            _ => hours_of_day(times.values()),
        }))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.time]
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        match children.as_slice() {
            [time] => Ok(Arc::new(PartOf { part: self.part, time: Arc::clone(time) })),
            _ => internal_err!("expected one timestamp"),
        }
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
