//! What Iceberg records about one object, and reading that from its footer.
use crate::error::{Error, Result};
use crate::read::Object;
use crate::storage::Storage;
use object_store::{GetOptions, ObjectMeta};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use serde::{Deserialize, Serialize};

/// The first request reads this many bytes from the end of an object.
const TAIL_BYTES: u64 = 64 << 10;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct DataFile {
    pub(super) key: String,
    pub(super) size: u64,
    /// Changes when rows are erased from the object.
    e_tag: Option<String>,
    /// `None` in the unknown partition.
    pub(super) hour: Option<i64>,
    /// `None` if its footer cannot be decoded.
    pub(super) rows: Option<i64>,
    /// Its first and last time. They must be exact: Spark answers `min` and `max` with them.
    pub(super) times: Option<(i64, i64)>,
}

impl DataFile {
    pub(super) async fn read(storage: &Storage, object: &Object) -> Result<DataFile> {
        let footer = read_footer(storage, &object.meta).await?;
        Ok(DataFile {
            key: storage.key(&object.meta.location).to_owned(),
            size: object.meta.size,
            e_tag: object.meta.e_tag.clone(),
            hour: object.path.partition.hour().map(|hour| hour.0),
            rows: footer.as_ref().map(|footer| footer.file_metadata().num_rows()),
            times: footer.and_then(|footer| time_range(&footer, object.path.table.definition().time)),
        })
    }

    /// True if the object with its key is unchanged.
    pub(super) fn describes(&self, meta: &ObjectMeta) -> bool {
        self.size == meta.size && self.e_tag == meta.e_tag
    }
}

/// `None` if it cannot be decoded. An object that has gone or changed since it was listed is a conflict.
async fn read_footer(storage: &Storage, meta: &ObjectMeta) -> Result<Option<ParquetMetaData>> {
    let mut length = TAIL_BYTES;
    loop {
        let range = Some((meta.size.saturating_sub(length)..meta.size).into());
        let tail = match storage.store.get_opts(&meta.location, GetOptions { range, ..GetOptions::default() }).await {
            Ok(response) if response.meta.size == meta.size => response.bytes().await?,
            Ok(_) | Err(object_store::Error::NotFound { .. }) => return Err(Error::Conflict),
            Err(error) => return Err(error.into()),
        };
        // The decoder panics on some corrupt objects.
        let parsed = std::panic::catch_unwind(|| {
            let mut reader = ParquetMetaDataReader::new();
            reader.try_parse_sized(&tail, meta.size).and_then(|()| reader.finish())
        });
        match parsed {
            Ok(Err(ParquetError::NeedMoreData(needed))) if needed as u64 > length => length = needed as u64,
            other => return Ok(other.ok().and_then(std::result::Result::ok)),
        }
    }
}

fn time_range(footer: &ParquetMetaData, column: &str) -> Option<(i64, i64)> {
    let of_group = |group: &RowGroupMetaData| {
        let chunk = group.columns().iter().find(|chunk| chunk.column_path().parts() == [column])?;
        let Statistics::Int64(statistics) = chunk.statistics()? else { return None };
        Some((*statistics.min_opt()?, *statistics.max_opt()?))
    };
    let ranges: Vec<_> = footer.row_groups().iter().map(of_group).collect::<Option<_>>()?;
    ranges.into_iter().reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}
