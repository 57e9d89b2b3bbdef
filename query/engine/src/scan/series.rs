//! Reads the rows of chosen time series without SQL. A chart makes many small scans, and planning each scan as a query
//! would take several times as long as reading the rows.
//!
//! A series scan sees the same rows as an SQL query by the same user: those in stored objects, and the hot rows of this
//! server and its peers.
use crate::error::{Error, ErrorKind};
use crate::permissions::{Permissions, columns_of};
use crate::scan::hot;
use crate::scan::objects::series::{SeriesFilter, as_dictionary, keys};
use crate::scan::objects::{Reading, summary_of};
use crate::scan::partition::Pruning;
use crate::scan::snapshot::Sources;
use crate::scan::tag_condition::TagCondition;
use crate::scan::text_condition::TextCondition;
use crate::scan::time_range::Times;
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Int32Type, Schema, SchemaRef};
use datafusion::catalog::Session;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::execute_stream;
use futures::stream::{BoxStream, select_all};
use futures::{StreamExt, TryStreamExt};
use metlog_catalog::Side;
use metlog_catalog::rollup::{self, KEYS, Resolution};
use metlog_catalog::series::{COLUMN, SeriesKey};
use metlog_model::table::Table;
use std::ops::Range;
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
    /// Further conditions for `metrics`, which every row must meet too.
    pub tags: Vec<TagCondition>,
    /// Whether fewer rows may stand for the stored ones.
    pub detail: Detail,
}

/// How much a scan needs of a merged object whose whole hour is in the time range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Every row.
    Rows,
    /// One row per series is enough, which allows reading the object's summary.
    Listing,
    /// The object's [rollup](metlog_catalog::rollup) is read if there is one. Such batches have those of the wanted
    /// columns that a rollup has, and all others have those of `metrics`.
    Rollup(Resolution),
}

/// Returns the *runs* of a batch from [`SeriesScan::of_metrics`]: the adjacent rows of one series, with its key. A series
/// may have many runs.
///
/// # Errors
/// If the batch is from another scan.
pub fn series_runs(rows: &RecordBatch) -> Result<impl Iterator<Item = (SeriesKey<'_>, Range<usize>)>, Error> {
    let column = rows.column_by_name(COLUMN).and_then(|column| column.as_dictionary_opt::<Int32Type>());
    let found = column.and_then(|column| Some((column.keys(), column.values().as_binary_opt::<i32>()?)));
    let (indexes, keys) = found.ok_or_else(|| Error::new(ErrorKind::Internal, "these rows have no keys of series"))?;

    let mut end = 0;
    Ok(indexes.values().chunk_by(|a, b| a == b).map(move |run| {
        end += run.len();
        (SeriesKey::new(keys.value(run[0] as usize)), end - run.len()..end)
    }))
}

impl SeriesScan {
    /// Returns a scan of all rows of `metrics` in a time range, for [`series_runs`]. The keys have the name, kind, host
    /// name and tags, so `columns` need not.
    pub fn of_metrics(columns: &[&'static str], times: (i64, i64)) -> SeriesScan {
        SeriesScan {
            table: Table::Metrics,
            columns: [columns, &[COLUMN]].concat(),
            dictionary: None,
            times,
            conditions: Vec::new(),
            tags: Vec::new(),
            detail: Detail::Rows,
        }
    }

    /// Returns the columns of `stored`, with the types that the scan returns, and then the keys if they are wanted.
    fn schema(&self, stored: &Schema) -> SchemaRef {
        let fields = stored.fields().iter().map(|field| match Some(field.name().as_str()) == self.dictionary {
            true => as_dictionary(field),
            false => Arc::clone(field),
        });
        Arc::new(Schema::new(Vec::from_iter(fields.chain(self.columns.contains(&COLUMN).then(keys::field)))))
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
        let schema = self.schema(&plain);
        let time = definition.time;
        // `returned` has the wanted columns, the time and, for a user who may see only some rows, the columns that
        // decide who may see a row. `tested` also has the columns that the conditions read.
        let owner = definition.owner.filter(|_| permissions.is_restricted()).map(|owner| columns_of(table, owner));
        let names = [&self.columns[..], &[time], &owner.unwrap_or_default()].concat();
        let places = |schema: &Schema, names: &[&str]| -> Vec<usize> {
            (0..schema.fields().len()).filter(|at| names.contains(&schema.field(*at).name().as_str())).collect()
        };
        let returned = places(&schema, &names);
        let mut tested = names.clone();
        tested.extend(self.conditions.iter().map(|condition| condition.column));
        tested.extend(self.tags.iter().flat_map(TagCondition::columns));
        tested.extend(KEYS.into_iter().filter(|_| names.contains(&COLUMN)));
        let tested = places(&plain, &tested);
        let conditions = self.conditions.clone();
        let filter = Arc::new(SeriesFilter { time, times: self.times, conditions, tags: self.tags.clone() });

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
            inputs.push(rows.map(move |batch| filter.select(&batch?, &output)).boxed());
        }

        let side = match self.detail {
            Detail::Rows => None,
            Detail::Listing => Some(Side::Summary),
            Detail::Rollup(resolution) => Some(Side::Rollup(resolution)),
        };
        let mut objects = Vec::new();
        let mut rollups = Vec::new();
        for object in warehouse.list(table, &Pruning::between(self.times)).await? {
            let side = side.filter(|_| times.hold_throughout(object.path.partition));
            match side.and_then(|side| summary_of(&object, object.side(side), warehouse.gaps())) {
                Some(rollup) if side != Some(Side::Summary) => rollups.push(rollup),
                summary => objects.push(summary.unwrap_or(object)),
            }
        }
        for (schema, objects) in [(schema, objects), (self.schema(&rollup::schema()), rollups)] {
            if !objects.is_empty() {
                let projection = Some(places(&schema, &names));
                let reading = Reading { projection, series: Some(Arc::clone(&filter)), ..Reading::default() };
                let plan = warehouse.read(state, TableSchema::from(schema), objects, reading)?;
                inputs.push(execute_stream(plan, Arc::clone(context))?.boxed());
            }
        }
        let permissions = permissions.clone();
        let visible = move |batch| std::future::ready(permissions.filter(table, &batch).map_err(Into::into));
        Ok(select_all(inputs).and_then(visible).boxed())
    }
}
