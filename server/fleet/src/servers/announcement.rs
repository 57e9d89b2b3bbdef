//! Reads and writes `servers/<id>.json`, which tells other servers how to reach a server.
//!
//! The content never changes. The server rewrites the object periodically, so the object's age shows whether the server
//! still runs. Later releases may add fields, which readers must ignore.
use metlog_model::fleet::ServerRow;
use metlog_store::Store;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;

pub(super) const DIRECTORY: &str = "servers";
const BYTES_MAX: u64 = 4 << 10;
const ID_DIGITS: usize = 32;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Announcement {
    /// A random ID of the process. The name cannot serve as the ID, since replicas may share a name.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: SocketAddr,
    /// The ID of the server's host; see [`crate::trust::HOST`].
    pub(super) host: String,
    pub(super) version: String,
    pub(super) build: String,
}

impl Announcement {
    pub(super) async fn read(store: &Store, id: &str) -> io::Result<Announcement> {
        let bytes = store.objects.get(&path(store, id)).await?.bytes().await?;
        let announcement: Announcement = decode_json(&bytes).map_err(io::Error::other)?;
        if announcement.id != id {
            return Err(io::Error::other("it is that of another server"));
        }
        Ok(announcement)
    }

    pub(super) async fn write(&self, store: &Store) -> io::Result<()> {
        store.objects.put(&path(store, &self.id), encode_json(self).into()).await?;
        Ok(())
    }

    pub(super) async fn withdraw(&self, store: &Store) -> io::Result<()> {
        Ok(store.objects.delete(&path(store, &self.id)).await?)
    }

    /// True if both processes were started with the same name on the same host.
    pub(super) fn replaces(&self, other: &Announcement) -> bool {
        self.name == other.name && self.host == other.host
    }

    /// The server's row in the status, without counts or a problem.
    pub(super) fn row(&self) -> ServerRow {
        let mut row = ServerRow::default();
        row.name.clone_from(&self.name);
        row.address = self.address.to_string();
        row.version.clone_from(&self.version);
        row
    }
}

fn path(store: &Store, id: &str) -> Path {
    store.path(&format!("{DIRECTORY}/{id}.json"))
}

/// Returns the ID of the server that `object` announces, or `None` if the object is not an announcement.
pub(super) fn id_of<'o>(store: &Store, object: &'o ObjectMeta) -> Option<&'o str> {
    let id = object.location.filename()?.strip_suffix(".json")?;
    let is_id = id.len() == ID_DIGITS && id.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    (is_id && object.size <= BYTES_MAX && object.location == path(store, id)).then_some(id)
}
