//! Reads one Parquet object with few requests.
//!
//! A small object takes a single request. A large object takes one request for the footer, and one for each group of
//! nearby ranges. If the object has checksums, every byte is verified.
//!
//! Requests run as separate tasks, so that they make progress, and do not time out, while the scan is busy with another
//! object.
use super::metrics::BYTES_SCANNED;
use crate::scan::cached;
use crate::scan::store::QueryStore;
use bytes::Bytes;
use datafusion::common::runtime::SpawnedTask;
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::ParquetFileReaderFactory;
use datafusion::physical_plan::metrics::{Count, ExecutionPlanMetricsSet, MetricBuilder};
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_catalog::Object;
use metlog_model::table::Table;
use metlog_store::checksum::{Checksums, Tail, tail_start};
use object_store::ObjectMeta;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::async_reader::{AsyncFileReader, MetadataFetch};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::{Mutex, OnceCell, OwnedSemaphorePermit, Semaphore};

/// An object of up to this size is fetched whole, because a second request would take longer than downloading the
/// unwanted columns.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// The largest daily object that a scan fetches whole, which takes up to two requests.
const DAILY_BYTES_MAX: u64 = 8 << 20;

/// How many bytes are fetched from the end of a larger object, to get the footer and the page index.
const FOOTER_BYTES: u64 = 128 << 10;

/// Returns how many bytes are fetched to open an object of `size` bytes, not counting the checksums.
fn tail_bytes(size: u64) -> u64 {
    if size <= SMALL_BYTES_MAX { size } else { FOOTER_BYTES }
}

/// The state that all readers of one object share.
#[derive(Debug)]
pub(crate) struct OpenObject {
    store: Arc<QueryStore>,
    meta: ObjectMeta,
    /// The offset at which the first request starts. That request fetches the *tail*, which runs to the end of the
    /// object.
    tail_start: u64,
    tail: OnceCell<Bytes>,
    /// Set when the tail is fetched, or when the footer is found in the cache.
    checksums: OnceLock<Arc<Checksums>>,
    /// The footer that one of the readers has loaded, for the other readers to reuse. The footer cache alone is not
    /// enough, because some queries bypass it: those that use an old listing because the store could not be listed. The
    /// mutex is held during the load.
    loaded: Mutex<Weak<ParquetMetaData>>,
}

/// An entry in the footer cache.
struct CachedFooter {
    footer: Arc<ParquetMetaData>,
    checksums: Arc<Checksums>,
}

impl OpenObject {
    /// Prepares to read an object. No request is made until the first read.
    pub(crate) fn new(store: Arc<QueryStore>, meta: ObjectMeta) -> Arc<OpenObject> {
        OpenObject::with_tail(store, tail_bytes(meta.size), meta)
    }

    /// Opens an object for a scan. If it is a small daily object of messages or spans in a remote store, it is fetched
    /// whole, as the hourly objects that it replaces would be. Otherwise testing the query's conditions would make a
    /// request for each column of each row group.
    pub(super) fn for_scan(store: Arc<QueryStore>, object: &Object) -> Arc<OpenObject> {
        let size = object.meta.size;
        // Only daily objects with the rows of messages or spans are fetched whole, not those with summaries of such
        // rows. Both kinds name the same table, but they are in different directories, so check the directory in the
        // path.
        let is_of =
            |table: Table| object.meta.location.parts().rev().nth(2).is_some_and(|it| it.as_ref() == table.name());
        let is_by_time = is_of(Table::Messages) || is_of(Table::Spans);
        let is_whole = object.is_daily() && is_by_time && size <= DAILY_BYTES_MAX && !store.shared.is_local();
        OpenObject::with_tail(store, if is_whole { size } else { tail_bytes(size) }, object.meta.clone())
    }

    fn with_tail(store: Arc<QueryStore>, tail_bytes: u64, meta: ObjectMeta) -> Arc<OpenObject> {
        let tail_start = tail_start(meta.size, tail_bytes);
        Arc::new(OpenObject {
            store,
            meta,
            tail_start,
            tail: OnceCell::new(),
            checksums: OnceLock::new(),
            loaded: Mutex::default(),
        })
    }

    /// Returns how many bytes are fetched to open the object.
    pub(super) fn tail_bytes(&self) -> u64 {
        self.meta.size - self.tail_start
    }

    pub(super) fn store(&self) -> &Arc<QueryStore> {
        &self.store
    }

    /// Returns a reader for use outside a plan, which is not limited by an `Allowance` and reports no metrics.
    pub(crate) fn reader(self: &Arc<Self>) -> Box<dyn AsyncFileReader + Send> {
        let object = Arc::clone(self);
        Box::new(Reader { object, allowance: None, held: None, bytes_scanned: Count::new(), needs_page_index: false })
    }

    fn is_in_tail(&self, ranges: &[Range<u64>]) -> bool {
        let start = self.tail.get().map_or(self.tail_start, |tail| self.meta.size - tail.len() as u64);
        ranges.iter().all(|range| range.start >= start)
    }

    /// True if `ranges` are best taken from the tail. A remote request costs more than the tail's extra bytes, but a
    /// local file is read by range unless its tail is in memory already.
    fn uses_tail(&self, ranges: &[Range<u64>]) -> bool {
        self.is_in_tail(ranges) && (self.tail.initialized() || !self.store.shared.is_local())
    }

    /// Returns the object's last bytes, which hold the footer and the checksums.
    ///
    /// If the footer and checksums are intact, but earlier bytes of the tail are damaged, the result is empty. Each
    /// range is then fetched and checked separately, so that only reads of damaged ranges fail.
    async fn tail(&self) -> Result<&Bytes> {
        let size = self.meta.size;
        let fetch = || async {
            let mut start = self.tail_start;
            loop {
                // Holds the checksums if the tail as a whole fails its check, but the footer is intact.
                let despite_damage = OnceLock::new();
                let check = |tail: &[u8]| {
                    Checksums::of_tail(tail, size).inspect_err(|_| {
                        if let Ok(found) = Checksums::of_footer(tail, size) {
                            despite_damage.get_or_init(|| found);
                        }
                    })
                };
                let read = self.store.read(&self.meta, start..size, &check).await?;
                let read =
                    read.or_else(|damage| despite_damage.into_inner().map(|it| (Bytes::new(), it)).ok_or(damage));
                match read.map_err(|damage| self.store.damaged(&self.meta, &damage))? {
                    // More bytes are needed to check the tail, so fetch again from an earlier offset.
                    (_, Tail::StartsAt(earlier)) => start = earlier,
                    (tail, Tail::Checked(checksums)) => {
                        self.checksums.get_or_init(|| Arc::new(checksums));
                        return Result::Ok(tail);
                    }
                }
            }
        };
        self.tail.get_or_try_init(fetch).await
    }

    async fn checksums(&self) -> Result<&Arc<Checksums>> {
        if self.checksums.get().is_none() {
            self.tail().await?;
        }
        self.checksums.get().ok_or_else(|| ParquetError::General("a tail without checksums".to_owned()))
    }

    /// Checks that `ranges` lie within the object. Ranges come from the footer, and a footer without a checksum may be
    /// damaged.
    fn check_within(&self, ranges: &[Range<u64>]) -> Result<()> {
        if ranges.iter().any(|range| range.start > range.end || range.end > self.meta.size) {
            return Err(ParquetError::EOF(format!("{} is shorter than its footer says", self.meta.location)));
        }
        Ok(())
    }

    /// Reads parts of the object's embedded search index, or of its directory of series. Each part has its own checksum,
    /// so damage makes only that part unusable.
    pub(super) async fn read_index(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        if self.uses_tail(ranges) {
            return self.read(ranges).await;
        }
        self.check_within(ranges)?;
        self.store.read_ranges(&self.meta, ranges, &Checksums::default()).await
    }

    async fn read(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.check_within(ranges)?;
        let checksums = self.checksums().await?;
        let tail = if self.uses_tail(ranges) { Some(self.tail().await?) } else { None };
        let Some(tail) = tail.filter(|_| self.is_in_tail(ranges)) else {
            return self.store.read_ranges(&self.meta, ranges, checksums).await;
        };
        let start = self.meta.size - tail.len() as u64;
        Ok(ranges
            .iter()
            .map(|range| tail.slice((range.start - start) as usize..(range.end - start) as usize))
            .collect())
    }

    pub(super) fn cached_footer(&self) -> Option<Arc<ParquetMetaData>> {
        let entry = self.store.cached_footer(&self.meta)?;
        let cached = entry.file_metadata.as_any().downcast_ref::<CachedFooter>()?;
        self.checksums.get_or_init(|| Arc::clone(&cached.checksums));
        Some(Arc::clone(&cached.footer))
    }

    async fn footer(&self, page_index: PageIndexPolicy) -> Result<Arc<ParquetMetaData>> {
        let mut last_loaded = self.loaded.lock().await;
        let is_enough = |footer: &Arc<ParquetMetaData>| {
            page_index == PageIndexPolicy::Skip || footer.offset_index().is_some() || !has_page_index(footer)
        };
        if let Some(footer) = self.cached_footer().into_iter().chain(last_loaded.upgrade()).find(is_enough) {
            return Ok(footer);
        }
        let load =
            |policy| ParquetMetaDataReader::new().with_page_index_policy(policy).load_and_finish(self, self.meta.size);
        let checksums = Arc::clone(self.checksums().await?);
        let loaded = match load(page_index).await {
            // If the page index is damaged, the rows can still be read without the index.
            Err(ParquetError::General(_)) if page_index == PageIndexPolicy::Optional => {
                load(PageIndexPolicy::Skip).await
            }
            other => other,
        };
        let footer = Arc::new(loaded.map_err(|error| match error {
            ParquetError::External(_) => error,
            other => self.store.damaged(&self.meta, &other),
        })?);
        *last_loaded = Arc::downgrade(&footer);
        let bytes = footer.memory_size() + checksums.memory_bytes();
        let entry = cached::entry(self.meta.clone(), CachedFooter { footer: Arc::clone(&footer), checksums }, bytes);
        self.store.shared.footers.put(&self.meta.location, entry);
        Ok(footer)
    }
}

fn has_page_index(footer: &ParquetMetaData) -> bool {
    footer.row_groups().iter().flat_map(|group| group.columns()).any(|chunk| chunk.offset_index_offset().is_some())
}

impl MetadataFetch for &OpenObject {
    fn fetch(&mut self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes>> {
        async move { Ok(self.read(&[range]).await?.swap_remove(0)) }.boxed()
    }
}

/// Limits the bytes that the readers of one scan partition have fetched but not yet decoded.
#[derive(Debug, Clone)]
pub(super) struct Allowance {
    left: Arc<Semaphore>,
    bytes_max: u32,
}

impl Allowance {
    pub(super) fn new(bytes_max: u64) -> Allowance {
        let bytes_max = bytes_max.clamp(1, 1 << 28) as u32;
        Allowance { left: Arc::new(Semaphore::new(bytes_max as usize)), bytes_max }
    }

    /// Waits until `bytes` are available. A read that is larger than the whole allowance waits until no other read
    /// holds any.
    async fn take(self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.left.acquire_many_owned(bytes.min(self.bytes_max.into()) as u32).await.ok()
    }
}

/// Gives DataFusion readers of one object.
#[derive(Debug)]
pub(super) struct ReaderFactory {
    pub(super) object: Arc<OpenObject>,
    pub(super) allowance: Allowance,
    /// Whether to load the page index together with the footer, so that both are cached. The page index lets the reader
    /// skip the pages between a few selected rows. DataFusion would load the index again for each query, and only when
    /// a filter can use it.
    pub(super) needs_page_index: bool,
}

impl ReaderFactory {
    pub(super) fn reader(&self, bytes_scanned: Count) -> Box<dyn AsyncFileReader + Send> {
        let object = Arc::clone(&self.object);
        let allowance = Some(self.allowance.clone());
        Box::new(Reader { object, allowance, held: None, bytes_scanned, needs_page_index: self.needs_page_index })
    }
}

impl ParquetFileReaderFactory for ReaderFactory {
    fn create_reader(
        &self,
        partition: usize,
        _: PartitionedFile,
        _: Option<usize>,
        metrics: &ExecutionPlanMetricsSet,
    ) -> datafusion::error::Result<Box<dyn AsyncFileReader + Send>> {
        Ok(self.reader(MetricBuilder::new(metrics).counter(BYTES_SCANNED, partition)))
    }
}

struct Reader {
    object: Arc<OpenObject>,
    allowance: Option<Allowance>,
    /// The share of the allowance for the last read, whose bytes are being decoded.
    held: Option<OwnedSemaphorePermit>,
    bytes_scanned: Count,
    needs_page_index: bool,
}

/// Runs `work` inline if no waiting is needed, and otherwise in a separate task. The task keeps making progress while
/// the scan decodes another object and does not poll this future.
pub(super) async fn spawn_if_pending<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let mut work = Box::pin(work);
    if let Some(result) = work.as_mut().now_or_never() {
        return result;
    }
    SpawnedTask::spawn(work).join_unwind().await.map_err(|error| ParquetError::External(Box::new(error)))?
}

impl AsyncFileReader for Reader {
    fn get_bytes(&mut self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes>> {
        async move { Ok(self.get_byte_ranges(vec![range]).await?.swap_remove(0)) }.boxed()
    }

    fn get_byte_ranges(&mut self, ranges: Vec<Range<u64>>) -> BoxFuture<'_, Result<Vec<Bytes>>> {
        let bytes = ranges.iter().map(|range| range.end.saturating_sub(range.start)).fold(0, u64::saturating_add);
        // Release the allowance first. Readers that waited while holding a share could deadlock.
        self.held = None;
        async move {
            let is_in_tail = self.object.is_in_tail(&ranges);
            if is_in_tail && self.object.tail.initialized() {
                self.bytes_scanned.add(bytes as usize);
                return self.object.read(&ranges).await;
            }
            let object = Arc::clone(&self.object);
            let allowance = self.allowance.clone().filter(|_| !is_in_tail);
            let read = spawn_if_pending(async move {
                let held = match allowance {
                    Some(allowance) => allowance.take(bytes).await,
                    None => None,
                };
                Ok((object.read(&ranges).await?, held))
            });
            let (fetched, held) = read.await?;
            // Count bytes only once they arrive. A distributed query uses this count to find servers that fall behind,
            // and a server whose reads hang must not seem to keep up.
            self.bytes_scanned.add(bytes as usize);
            self.held = held;
            Ok(fetched)
        }
        .boxed()
    }

    /// Returns the footer. If `options` is `None`, the page index is loaded too.
    fn get_metadata<'a>(
        &'a mut self,
        options: Option<&'a ArrowReaderOptions>,
    ) -> BoxFuture<'a, Result<Arc<ParquetMetaData>>> {
        let options = options.filter(|_| !self.needs_page_index);
        let page_index = options.map_or(PageIndexPolicy::Optional, ArrowReaderOptions::column_index_policy);
        let object = Arc::clone(&self.object);
        spawn_if_pending(async move { object.footer(page_index).await }).boxed()
    }
}
