//! [`DataFile`]: what the Iceberg export records about one Parquet object, taken from the object's footer.
//!
//! The export lets other query engines read the warehouse. Its *manifests* are files that list the objects.
use super::schema::RECEIVED_AT;
use crate::catalog::{Contents, time_range};
use crate::error::Result;
use crate::read::Object;
use crate::storage::Storage;
use object_store::ObjectMeta;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct DataFile {
    pub(crate) key: String,
    /// The key of the object's [link](super::links), if it has one: a second name that outlives the object, for queries
    /// that are still running. The manifest then names the link instead of the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) link: Option<String>,
    pub(super) size: u64,
    /// The object's ETag, which changes when a damaged object is repaired or restored.
    e_tag: Option<String>,
    /// The hour of the object's partition, or `None` in the unknown partition.
    pub(crate) hour: Option<i64>,
    /// The number of rows, or `None` if the footer cannot be read.
    pub(super) rows: Option<i64>,
    /// The first and the last time of the rows. Both must be exact, because the query engine Spark answers `min` and
    /// `max` from these bounds, without reading the rows.
    pub(super) times: Option<(i64, i64)>,
    /// The first and the last value of [`RECEIVED_AT`]. The other fields are stored as JSON in the manifest's header.
    /// These bounds are instead read back from the object's entry in the manifest.
    #[serde(skip)]
    pub(super) received: Option<(i64, i64)>,
}

impl DataFile {
    /// Creates an entry from what the catalog knows about an object's rows. The export falls back to such an entry if
    /// the store refuses to deliver the footer.
    pub(super) fn from_contents(storage: &Storage, object: &Object, contents: Option<Contents>) -> DataFile {
        DataFile {
            key: storage.key(&object.meta.location).to_owned(),
            link: None,
            size: object.meta.size,
            e_tag: object.meta.e_tag.clone(),
            hour: object.path.partition.hour().map(|hour| hour.0),
            rows: contents.map(|contents| contents.rows.cast_signed()),
            received: None,
            times: contents.and_then(|contents| contents.times),
        }
    }

    pub(super) async fn read(storage: &Storage, object: &Object) -> Result<DataFile> {
        let footer = storage.footer(&object.meta).await?;
        Ok(DataFile {
            rows: footer.as_ref().map(|footer| footer.file_metadata().num_rows()),
            received: footer.as_ref().and_then(|footer| time_range(footer, RECEIVED_AT)),
            times: footer.and_then(|footer| time_range(&footer, object.path.table.definition().time)),
            ..DataFile::from_contents(storage, object, None)
        })
    }

    /// Returns the key of the file that other engines open: the link if there is one, or else the object.
    pub(crate) fn exported_key(&self) -> &str {
        self.link.as_deref().unwrap_or(&self.key)
    }

    /// True if the stored object `meta` has not changed since this entry was made.
    pub(super) fn describes(&self, meta: &ObjectMeta) -> bool {
        self.size == meta.size && self.e_tag == meta.e_tag
    }
}
