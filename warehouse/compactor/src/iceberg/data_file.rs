//! What Iceberg records about one object, taken from its footer.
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
    /// The key of its [link](super::links), which the manifest then names instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) link: Option<String>,
    pub(super) size: u64,
    /// Changes when a damaged object is repaired or restored.
    e_tag: Option<String>,
    /// The hour of its partition; `None` in the unknown partition.
    pub(crate) hour: Option<i64>,
    /// The number of its rows; `None` if its footer cannot be decoded.
    pub(super) rows: Option<i64>,
    /// Its first and last time. They must be exact: Spark answers `min` and `max` with them.
    pub(super) times: Option<(i64, i64)>,
    /// The same for [`RECEIVED_AT`]. It is read back from the manifest's entry.
    #[serde(skip)]
    pub(super) received: Option<(i64, i64)>,
}

impl DataFile {
    /// The entry of an object whose footer the store refuses, with what the catalog knows of its rows.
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

    /// The key of the file that engines open.
    pub(crate) fn exported_key(&self) -> &str {
        self.link.as_deref().unwrap_or(&self.key)
    }

    /// True if the object with its key is unchanged.
    pub(super) fn describes(&self, meta: &ObjectMeta) -> bool {
        self.size == meta.size && self.e_tag == meta.e_tag
    }
}
