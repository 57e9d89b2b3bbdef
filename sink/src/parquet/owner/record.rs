//! The file `owner.json` in a data directory, which holds the directory's random ID and the name that it stores under.
use metlog_model::object_path::is_listener_name;
use metlog_runtime::atomic_file::{self, Readers};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

const FILE: &str = "owner.json";
/// The number of hexadecimal digits in an ID.
pub(super) const ID_DIGITS: usize = 12;

/// Whether the text has the form of the IDs that [`Record::new`] generates.
pub(crate) fn is_id(id: &str) -> bool {
    id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A data directory's ID, and its current and former names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub id: String,
    /// The name in the directory's object keys; empty until the name is settled.
    pub name: String,
    /// The warehouse that granted the name. `None` for a name that ends in the ID, or that is not claimed yet.
    pub warehouse: Option<String>,
    /// The directory's former names, oldest first. A name is added each time that the directory turns out to be a copy,
    /// or older than the warehouse.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Former>,
}

/// A record as it was read from a data directory.
#[derive(Debug)]
pub(super) struct FoundRecord {
    pub record: Record,
    /// Whether the file is a copy of the one that was written: both its inode and its creation time differ.
    pub is_copy: bool,
    /// Whether the inode or the creation time differs. A restored file often gets the inode of the deleted one.
    pub may_be_copy: bool,
}

/// A name that the data directory gave up, because a twin also used it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Former {
    pub name: String,
    /// The last segment that the twin may have too.
    pub last_segment: u64,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    #[serde(flatten)]
    record: Record,
    file: FileIdentity,
}

/// The properties in which a copy of a file differs from the original.
#[derive(PartialEq, Serialize, Deserialize)]
struct FileIdentity {
    inode: u64,
    created: Option<SystemTime>,
}

impl FileIdentity {
    fn new(metadata: &Metadata) -> FileIdentity {
        FileIdentity { inode: metadata.ino(), created: metadata.created().ok() }
    }

    /// Whether `other` is a different file. Some file systems renumber inodes at each mount and some have no creation
    /// time, so neither property is trusted alone.
    fn differs_from(&self, other: &FileIdentity) -> bool {
        let (Some(created), Some(other_created)) = (self.created, other.created) else { return false };
        self.inode != other.inode && created != other_created
    }
}

impl Record {
    /// A record with a new ID.
    pub(super) fn new(name: String) -> Record {
        // A hexadecimal digit has 4 bits, so the shift leaves exactly the bits of an ID.
        let id = format!("{:0ID_DIGITS$x}", rand::random::<u64>() >> (64 - 4 * ID_DIGITS));
        Record { id, name, warehouse: None, former: Vec::new() }
    }

    /// A record with a new ID and no name yet. Records that a twin may share the journal up to `last_segment`.
    pub(super) fn successor(&self, last_segment: Option<u64>) -> Record {
        let mut former = self.former.clone();
        if let Some(last_segment) = last_segment
            && is_listener_name(&self.name)
        {
            former.push(Former { name: self.name.clone(), last_segment });
        }
        Record { former, ..Record::new(String::new()) }
    }

    /// Reads the directory's record. A damaged record counts as none.
    pub(super) fn read(data: &Path) -> io::Result<Option<FoundRecord>> {
        let path = data.join(FILE);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let Some(saved) = serde_json::from_slice::<Saved>(&bytes).ok().filter(|saved| is_id(&saved.record.id)) else {
            tracing::error!("{} is damaged; the data directory gets a new ID", path.display());
            return Ok(None);
        };
        let file = FileIdentity::new(&fs::metadata(&path)?);
        let is_copy = saved.file.differs_from(&file);
        Ok(Some(FoundRecord { record: saved.record, is_copy, may_be_copy: saved.file != file }))
    }

    /// Updates the file's modification time. A restore that skips unchanged files then replaces this file, and so the
    /// directory is recognised as a copy.
    pub(crate) fn touch(data: &Path) -> io::Result<()> {
        File::options().write(true).open(data.join(FILE))?.set_modified(SystemTime::now())
    }

    /// Replaces the directory's record, durably.
    pub(super) fn write(&self, data: &Path) -> io::Result<()> {
        let unfinished = data.join(format!(".{FILE}.part"));
        atomic_file::replace_with(&data.join(FILE), &unfinished, Readers::Default, |file| {
            let saved = Saved { record: self.clone(), file: FileIdentity::new(&file.metadata()?) };
            file.write_all(&serde_json::to_vec_pretty(&saved)?)
        })
    }
}
