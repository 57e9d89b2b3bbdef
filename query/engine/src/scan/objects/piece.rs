//! Defines a *piece*, the part of an object that a scan reads as one unit, and decodes pieces with DataFusion's reader.
//!
//! Before decoding, a search may choose the piece's rows by testing the query's conditions on the object's search index
//! and pages; see [`super::search`].
use super::metrics::Rows;
use super::reader::{Allowance, OpenObject, ReaderFactory};
use super::{Object, ObjectScan};
use crate::memory::batches::BatchSize;
use arrow::datatypes::{DataType, Field};
use datafusion::common::{ScalarValue, internal_datafusion_err};
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::parquet::ParquetAccessPlan;
use datafusion::datasource::physical_plan::{FileScanConfigBuilder, FileSource, FileStreamBuilder, ParquetSource};
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::physical_expr::expressions::col;
use datafusion::physical_expr::projection::ProjectionExprs;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::SortOrderPushdownResult;
use datafusion::physical_plan::metrics::{Count, ExecutionPlanMetricsSet};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStore;
use parquet::arrow::RowNumber;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::file::metadata::ParquetMetaData;
use std::ops::Range;
use std::sync::Arc;

/// The state that all pieces in one partition of a scan share.
pub(super) struct Partition {
    pub(super) scan: ObjectScan,
    /// Unused: DataFusion requires a store, although all reads go through [`ReaderFactory`].
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) batch_rows: usize,
    /// Lowers `batch_rows` for objects with large rows. `None` in a scan that is not part of an SQL query.
    pub(super) batch_size: Option<Arc<BatchSize>>,
    /// Limits the bytes that the partition has fetched but not yet decoded.
    pub(super) allowance: Allowance,
}

/// The row groups that start in a byte range of an object.
pub(super) struct Piece {
    pub(super) object: Object,
    pub(super) open: Arc<OpenObject>,
    pub(super) bytes: Range<u64>,
}

/// The rows and columns that DataFusion's reader is to decode.
pub(super) struct Request {
    /// True if a search has chosen the rows. The piece's byte range then does not restrict the row groups.
    pub(super) has_chosen_rows: bool,
    /// The rows to decode, or `None` for all rows.
    pub(super) rows: Option<ParquetAccessPlan>,
    pub(super) filter: Option<Arc<dyn PhysicalExpr>>,
    /// The output. An expression may refer to one extra column after the table's columns: the row's number in the
    /// object.
    pub(super) columns: ProjectionExprs,
    pub(super) limit: Option<usize>,
    pub(super) needs_page_index: bool,
}

/// The name of the extra column that holds each row's number in the object.
pub(super) const ROW_NUMBER: &str = "row number";

impl Partition {
    /// Returns the scan's Parquet source, which has the filter and the columns that the optimiser has chosen.
    fn planned(&self) -> Result<&ParquetSource> {
        self.scan.config.file_source.downcast_ref().ok_or_else(|| internal_datafusion_err!("not Parquet"))
    }

    pub(super) fn readers(&self, piece: &Piece, needs_page_index: bool) -> ReaderFactory {
        ReaderFactory { object: Arc::clone(&piece.open), allowance: self.allowance.clone(), needs_page_index }
    }

    /// Decodes a piece with the scan's planned filter and columns, without a search.
    pub(super) fn read(self: Arc<Self>, piece: Piece) -> Rows {
        let rows = async move {
            let request = self.request(&piece)?;
            let mut reader = self.readers(&piece, request.needs_page_index).reader(Count::new());
            let footer = reader.get_metadata(Some(&ArrowReaderOptions::new())).await?;
            self.decode(&piece, request, &footer)
        };
        stream::once(rows).try_flatten().boxed()
    }

    /// Returns how many rows to decode at a time, given the columns for which `is_read` is true.
    pub(super) fn rows_to_decode(&self, footer: &ParquetMetaData, is_read: impl Fn(&str) -> bool) -> usize {
        self.batch_size.as_ref().map_or(self.batch_rows, |size| size.rows_to_decode(footer, is_read))
    }

    /// Builds the request for a piece from the scan's planned filter, columns and limit.
    fn request(&self, piece: &Piece) -> Result<Request> {
        let planned = self.planned()?;
        let reading = &self.scan.reading;
        Ok(Request {
            has_chosen_rows: false,
            rows: reading.rows.get(&piece.object.path).cloned(),
            filter: planned.filter(),
            columns: planned.projection().cloned().ok_or_else(|| internal_datafusion_err!("a scan without columns"))?,
            limit: self.scan.config.limit,
            needs_page_index: reading.is_selective,
        })
    }

    /// Decodes the rows of the piece's object that `request` asks for.
    pub(super) fn decode(&self, piece: &Piece, request: Request, footer: &ParquetMetaData) -> Result<Rows> {
        let object = &piece.object;
        let expressions = request.columns.expr_iter().chain(request.filter.clone());
        let columns: Vec<_> = expressions.flat_map(|expression| collect_columns(&expression)).collect();
        let is_read = |name: &str| columns.iter().any(|column| column.name() == name);
        let batch_rows = self.rows_to_decode(footer, is_read);
        let source = self.source(piece, &request)?.with_batch_size(batch_rows);
        let mut file = PartitionedFile::new_from_meta(object.meta.clone());
        if !request.has_chosen_rows && piece.bytes != (0..object.meta.size) {
            file = file.with_range(piece.bytes.start.cast_signed(), piece.bytes.end.cast_signed());
        }
        if let Some(rows) = request.rows {
            file = file.with_extension(rows);
        }
        if let Some(hour) = object.path.partition.hour()
            && !source.table_schema().table_partition_cols().is_empty()
        {
            file.partition_values = vec![ScalarValue::from(hour.date()), ScalarValue::from(hour.of_day() as i32)];
        }
        let config = FileScanConfigBuilder::new(self.scan.config.object_store_url.clone(), Arc::clone(&source))
            .with_file(file)
            .with_limit(request.limit)
            .build();
        // A search counts output rows itself, after applying all conditions, so the reader's count is discarded.
        let uncounted = ExecutionPlanMetricsSet::new();
        let rows = FileStreamBuilder::new(&config)
            .with_partition(0)
            .with_morselizer(source.create_morselizer(Arc::clone(&self.store), &config, 0)?)
            .with_metrics(if request.has_chosen_rows { &uncounted } else { source.metrics() })
            .build()?;
        Ok(self.scan.metrics.track(source.metrics().clone()).during(rows))
    }

    /// Builds a new Parquet source for one object, so that the object has metrics of its own. A clone of the scan's
    /// source would share the scan's metrics.
    fn source(&self, piece: &Piece, request: &Request) -> Result<Arc<dyn FileSource>> {
        let planned = self.planned()?;
        let mut schema = planned.table_schema().clone();
        if request.columns.column_indices().contains(&schema.table_schema().fields().len()) {
            let row_number = Field::new(ROW_NUMBER, DataType::Int64, false).with_extension_type(RowNumber);
            schema = TableSchema::builder(Arc::clone(schema.file_schema()))
                .with_table_partition_cols(schema.table_partition_cols().clone())
                .with_virtual_columns(vec![row_number])
                .build();
        }
        let mut source = ParquetSource::new(schema.clone())
            .with_table_parquet_options(planned.table_parquet_options().clone())
            .with_parquet_file_reader_factory(Arc::new(self.readers(piece, request.needs_page_index)));
        if let Some(filter) = request.filter.clone() {
            source = source.with_predicate(filter);
        }
        let projected = source.try_pushdown_projection(&request.columns)?;
        let mut source = projected.ok_or_else(|| internal_datafusion_err!("Parquet takes no projection"))?;
        if let Some(time) = self.scan.reading.newest_first_by {
            let schema = schema.table_schema();
            let order = [PhysicalSortExpr::new_default(col(time, schema)?).desc()];
            let sorted = source.try_pushdown_sort(&order, &EquivalenceProperties::new(Arc::clone(schema)))?;
            if let SortOrderPushdownResult::Inexact { inner } = sorted {
                source = inner;
            }
        }
        Ok(source)
    }
}
