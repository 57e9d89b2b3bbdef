//! Reads the rows of chosen time series without SQL. A chart makes many small scans, and planning each scan as a query
//! would take several times as long as reading the rows.
//!
//! A series scan sees the same rows as an SQL query by the same user: those in stored objects, and the hot rows of this
//! server and its peers.
use crate::permissions::{Permissions, columns_of};
use crate::scan::hot;
use crate::scan::objects::series::{SeriesFilter, as_dictionary};
use crate::scan::objects::{Reading, summary_of};
use crate::scan::partition::Pruning;
use crate::scan::snapshot::Sources;
use crate::scan::text_condition::TextCondition;
use crate::scan::time_range::Times;
use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::Session;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::execute_stream;
use futures::stream::{BoxStream, select_all};
use futures::{StreamExt, TryStreamExt};
use metlog_catalog::Side;
use metlog_model::table::Table;
use std::sync::Arc;

/// What to read from `samples` or `metrics`.
#[derive(Debug, Clone)]
pub struct SeriesScan {
    /// The table to read, which is `samples` or `metrics`.
    pub table: Table,
    /// The wanted columns. The result also has the time column, and may have other columns.
    pub columns: Vec<&'static str>,
    /// A column in `columns` that is to be returned as a dictionary with 32-bit keys.
    pub dictionary: Option<&'static str>,
    /// The inclusive time range, in µs since 1970.
    pub times: (i64, i64),
    /// The conditions that every row must meet.
    pub conditions: Vec<TextCondition>,
    /// False if one row per series and hour is enough, which allows reading an object's summary instead of the object.
    pub needs_all_rows: bool,
}

impl SeriesScan {
    /// Returns the table's columns, with the types that the scan returns.
    fn schema(&self) -> SchemaRef {
        let schema = self.table.schema();
        let fields = schema.fields().iter().map(|field| match Some(field.name().as_str()) == self.dictionary {
            true => as_dictionary(field),
            false => Arc::clone(field),
        });
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    /// Streams the matching rows that the user may see, in no particular order.
    pub(crate) async fn rows(
        &self,
        state: &dyn Session,
        sources: &Sources,
        permissions: &Permissions,
        context: &Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let table = self.table;
        let definition = self.table.definition();
        let (first, last) = self.times;
        if !permissions.sees_table(table) || first > last {
            return Ok(futures::stream::empty().boxed());
        }
        let plain = table.schema();
        let schema = self.schema();
        let time = definition.time;
        // `returned` has the wanted columns, the time and, for a user who may see only some rows, the columns that
        // decide who may see a row. `tested` also has the columns that the conditions read.
        let owner = definition.owner.filter(|_| permissions.is_restricted()).map(|owner| columns_of(table, owner));
        let mut names = [&self.columns[..], &[time], &owner.unwrap_or_default()].concat();
        let places = |names: &[&str]| -> Vec<usize> {
            (0..plain.fields().len()).filter(|at| names.contains(&plain.field(*at).name().as_str())).collect()
        };
        let returned = places(&names);
        names.extend(self.conditions.iter().map(|condition| condition.column));
        let tested = places(&names);
        let filter = Arc::new(SeriesFilter { time, times: self.times, conditions: self.conditions.clone() });

        let (hot, warehouse) = sources.get().await?;
        let times = Times::between(time, self.times);
        let of_texts = self.conditions.iter().filter_map(TextCondition::predicate);
        let predicates: Vec<_> = times.predicate().into_iter().chain(of_texts).collect();
        // The servers that hold hot rows may return more than the predicates ask for, so these rows are filtered again.
        let mut unstored = Vec::new();
        if let Some(hot) = hot {
            let partitions = state.config().target_partitions();
            unstored.extend(hot::plan::scan(hot, table, &plain, Some(&tested), &predicates, None, partitions).await?);
        }
        if let Some(peers) = sources.peers().await? {
            unstored.extend(peers.scan(table, &plain, Some(&tested), &times, &predicates, None)?);
        }
        let mut inputs = Vec::new();
        for plan in unstored {
            let filter = Arc::clone(&filter);
            let output = Arc::new(schema.project(&returned)?);
            let rows = execute_stream(plan, Arc::clone(context))?;
            inputs.push(rows.map(move |batch| filter.select(&batch?, &filter.conditions, &output)).boxed());
        }

        let mut objects = warehouse.list(table, &Pruning::between(self.times)).await?;
        for object in objects.iter_mut().filter(|it| !self.needs_all_rows && times.hold_throughout(it.path.partition)) {
            if let Some(summary) = summary_of(object, object.side(Side::Summary), warehouse.gaps()) {
                *object = summary;
            }
        }
        if !objects.is_empty() {
            let reading = Reading { projection: Some(returned), series: Some(filter), ..Reading::default() };
            let plan = warehouse.read(state, TableSchema::from(schema), objects, reading)?;
            inputs.push(execute_stream(plan, Arc::clone(context))?.boxed());
        }
        let permissions = permissions.clone();
        let visible = move |batch| std::future::ready(permissions.filter(table, &batch).map_err(Into::into));
        Ok(select_all(inputs).and_then(visible).boxed())
    }
}
