//! Footers as a selective scan sees them: with the page index, and without row groups that lack a wanted map value.
//!
//! DataFusion loads the page index anew for each query, and only when a filter can use it; but it is also what lets the
//! reader skip the pages between a few selected rows. Asked for here, it is cached with the footer.
use crate::scan::map_values::Wanted;
use bytes::Bytes;
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::ParquetFileReaderFactory;
use datafusion::physical_plan::metrics::{Count, ExecutionPlanMetricsSet, MetricBuilder};
use futures::FutureExt;
use futures::future::BoxFuture;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::errors::Result;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataBuilder, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use std::ops::Range;
use std::sync::Arc;

/// The plan's counter of row groups that were skipped here.
pub(crate) const PRUNED: &str = "row_groups_pruned_map_values";

/// Minimum and maximum of a 64-bit column, if the footer has them.
pub(crate) fn bounds(group: &RowGroupMetaData, column: &str) -> Option<(i64, i64)> {
    match group.columns().iter().find(|chunk| chunk.column_path().parts() == [column])?.statistics()? {
        Statistics::Int64(values) => Some((*values.min_opt()?, *values.max_opt()?)),
        _ => None,
    }
}

/// Makes readers with such footers.
#[derive(Debug)]
pub(crate) struct Selective {
    pub(crate) inner: Arc<dyn ParquetFileReaderFactory>,
    pub(crate) wanted: Option<Arc<Wanted>>,
}

impl ParquetFileReaderFactory for Selective {
    fn create_reader(
        &self,
        partition: usize,
        file: PartitionedFile,
        footer_bytes: Option<usize>,
        metrics: &ExecutionPlanMetricsSet,
    ) -> datafusion::error::Result<Box<dyn AsyncFileReader + Send>> {
        let (from, to) = file.range();
        let inner = self.inner.create_reader(partition, file, footer_bytes, metrics)?;
        let pruned = MetricBuilder::new(metrics).counter(PRUNED, partition);
        Ok(Box::new(Reader { inner, wanted: self.wanted.clone(), share: from..to, pruned }))
    }
}

struct Reader {
    inner: Box<dyn AsyncFileReader>,
    wanted: Option<Arc<Wanted>>,
    /// Row groups that begin outside these bytes belong to another partition of the scan.
    share: Range<u64>,
    pruned: Count,
}

impl AsyncFileReader for Reader {
    fn get_bytes(&mut self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes>> {
        self.inner.get_bytes(range)
    }

    fn get_byte_ranges(&mut self, ranges: Vec<Range<u64>>) -> BoxFuture<'_, Result<Vec<Bytes>>> {
        self.inner.get_byte_ranges(ranges)
    }

    fn get_metadata<'a>(
        &'a mut self,
        options: Option<&'a ArrowReaderOptions>,
    ) -> BoxFuture<'a, Result<Arc<ParquetMetaData>>> {
        async move {
            let Some(wanted) = &self.wanted else { return self.inner.get_metadata(None).await };
            // Most objects end here, and never need their page index.
            let footer = self.inner.get_metadata(options).await?;
            let mut kept = Vec::new();
            for (at, group) in footer.row_groups().iter().enumerate() {
                let is_ours = group.columns().first().is_some_and(|first| self.share.contains(&first.byte_range().0));
                if !is_ours || wanted.may_be_in(group, &mut self.inner).await? {
                    kept.push(at);
                }
            }
            self.pruned.add(footer.num_row_groups() - kept.len());
            Ok(Arc::new(only(&footer, &kept)))
        }
        .boxed()
    }
}

fn only(footer: &ParquetMetaData, groups: &[usize]) -> ParquetMetaData {
    fn pick<T: Clone>(all: &[T], places: &[usize]) -> Vec<T> {
        places.iter().filter_map(|at| all.get(*at).cloned()).collect()
    }
    ParquetMetaDataBuilder::new(footer.file_metadata().clone())
        .set_row_groups(pick(footer.row_groups(), groups))
        .set_column_index(footer.column_index().map(|index| pick(index, groups)))
        .set_offset_index(footer.offset_index().map(|index| pick(index, groups)))
        .build()
}
