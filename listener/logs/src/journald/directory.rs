//! Lists the files of a journal, and reads each file's identity and entry counts from its header.
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The journal that lasts until the next boot. journald copies it to [`PERSISTENT`] once that directory is writable.
pub(crate) const VOLATILE: &str = "/run/log/journal";
const PERSISTENT: &str = "/var/log/journal";
/// The first bytes of every journal file.
const SIGNATURE: &[u8] = b"LPKSHHRH";
/// The size of the part of the header that all versions have.
const HEADER_BYTES: usize = 208;
/// The known feature flags: three kinds of compression, keyed hashes and compact offsets. With an unknown feature, the
/// header's counts might not be up to date.
const KNOWN_FEATURES: u32 = 0x1f;
/// The state of a file to which journald writes no more.
const ARCHIVED: u8 = 2;

/// The offsets of the header's fields, under systemd's names.
mod offset {
    pub(crate) const INCOMPATIBLE_FLAGS: usize = 12;
    pub(crate) const STATE: usize = 16;
    pub(crate) const FILE_ID: usize = 24;
    pub(crate) const TAIL_ENTRY_BOOT_ID: usize = 56;
    pub(crate) const SEQNUM_ID: usize = 72;
    pub(crate) const N_ENTRIES: usize = 152;
    pub(crate) const TAIL_ENTRY_SEQNUM: usize = 160;
    pub(crate) const HEAD_ENTRY_SEQNUM: usize = 168;
    pub(crate) const HEAD_ENTRY_REALTIME: usize = 184;
    pub(crate) const TAIL_ENTRY_REALTIME: usize = 192;
    pub(crate) const TAIL_ENTRY_MONOTONIC: usize = 200;
}

/// A file's header, as systemd's `JOURNAL_FILE_FORMAT.md` describes it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    /// Half of the file's random ID, which survives renaming and copying.
    pub id: u64,
    pub is_archived: bool,
    /// The ID of the sequence in which the file's entries are numbered.
    pub sequence: u128,
    /// How many entries the file has.
    pub entries: u64,
    /// The sequence numbers of the first and the last entry.
    pub first_number: u64,
    pub last_number: u64,
    /// The times of the first and the last entry, in µs since 1970 UTC.
    pub first_time: u64,
    pub last_time: u64,
    /// The ID of the last entry's boot, and that entry's time in µs since the boot.
    pub last_boot: u128,
    pub last_uptime: u64,
}

impl Header {
    /// Reads a file's header. Returns `None` while the file is still being created.
    pub(super) fn read(file: &File) -> io::Result<Option<Header>> {
        let mut bytes = [0; HEADER_BYTES];
        match file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        if !bytes.starts_with(SIGNATURE) {
            return Err(io::Error::new(ErrorKind::InvalidData, "it is damaged, or not a journal file"));
        }
        let features = u32::from_le_bytes(bytes_at(&bytes, offset::INCOMPATIBLE_FLAGS));
        if features & !KNOWN_FEATURES != 0 {
            return Err(io::Error::new(ErrorKind::Unsupported, "its format is newer than this release of metlog"));
        }
        Ok(Some(Header {
            id: number_at(&bytes, offset::FILE_ID),
            is_archived: bytes[offset::STATE] == ARCHIVED,
            last_boot: id_at(&bytes, offset::TAIL_ENTRY_BOOT_ID),
            sequence: id_at(&bytes, offset::SEQNUM_ID),
            entries: number_at(&bytes, offset::N_ENTRIES),
            last_number: number_at(&bytes, offset::TAIL_ENTRY_SEQNUM),
            first_number: number_at(&bytes, offset::HEAD_ENTRY_SEQNUM),
            first_time: number_at(&bytes, offset::HEAD_ENTRY_REALTIME),
            last_time: number_at(&bytes, offset::TAIL_ENTRY_REALTIME),
            last_uptime: number_at(&bytes, offset::TAIL_ENTRY_MONOTONIC),
        }))
    }
}

fn bytes_at<const N: usize>(header: &[u8; HEADER_BYTES], offset: usize) -> [u8; N] {
    std::array::from_fn(|index| header[offset + index])
}

fn number_at(header: &[u8; HEADER_BYTES], offset: usize) -> u64 {
    u64::from_le_bytes(bytes_at(header, offset))
}

fn id_at(header: &[u8; HEADER_BYTES], offset: usize) -> u128 {
    u128::from_be_bytes(bytes_at(header, offset))
}

/// A file of the journal.
#[derive(Debug)]
pub(super) struct JournalFile {
    pub path: PathBuf,
    pub header: Header,
    /// The open file, unless it is archived. If the file is deleted, its header still shows whether it had unread
    /// entries.
    pub open: Option<File>,
}

impl JournalFile {
    pub(super) fn from_file(path: PathBuf, file: File) -> io::Result<Option<JournalFile>> {
        let Some(mut header) = Header::read(&file)? else { return Ok(None) };
        // After a crash, journald does not mark the header, and only renames the file to `system@….journal~`.
        header.is_archived |= path.file_name().is_some_and(|name| name.as_encoded_bytes().contains(&b'@'));
        Ok(Some(JournalFile { path, header, open: (!header.is_archived).then_some(file) }))
    }
}

/// Lists the journal files in `directory`, or else in this host's journal. Also returns the paths that cannot be read.
pub(super) fn list(directory: Option<&Path>) -> (Vec<JournalFile>, Vec<(PathBuf, io::Error)>) {
    let roots = match directory {
        Some(directory) => vec![directory],
        None => vec![Path::new(VOLATILE), Path::new(PERSISTENT)],
    };
    let mut listing = Listing::default();
    let mut subdirectories = Vec::new();
    for root in roots {
        subdirectories.extend(listing.add_directory(root));
    }
    for subdirectory in subdirectories {
        listing.add_directory(&subdirectory);
    }
    let Listing { files, mut errors } = listing;
    // A host may have only one of its two directories, and files are deleted at any time.
    errors.retain(|(path, error)| error.kind() != ErrorKind::NotFound || Some(path.as_path()) == directory);
    if directory.is_none() && files.is_empty() && errors.is_empty() {
        errors.push((PERSISTENT.into(), io::Error::other(format!("no journal files are there, nor in {VOLATILE}"))));
    }
    (files, errors)
}

/// The journal files found so far, and the paths that cannot be read.
#[derive(Default)]
struct Listing {
    files: Vec<JournalFile>,
    errors: Vec<(PathBuf, io::Error)>,
}

impl Listing {
    /// Adds the journal files that are directly in a directory. Returns the subdirectories that may hold more.
    fn add_directory(&mut self, directory: &Path) -> Vec<PathBuf> {
        let paths = match children(directory) {
            Ok(paths) => paths,
            Err(error) => {
                self.errors.push((directory.to_owned(), error));
                return Vec::new();
            }
        };
        let mut subdirectories = Vec::new();
        for path in paths {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.ends_with(".journal") || name.ends_with(".journal~") {
                self.add_file(path);
            } else if holds_journals(&name) && path.is_dir() {
                subdirectories.push(path);
            }
        }
        subdirectories
    }

    fn add_file(&mut self, path: PathBuf) {
        match File::open(&path).and_then(|file| JournalFile::from_file(path.clone(), file)) {
            Ok(found) => self.files.extend(found),
            Err(error) => self.errors.push((path, error)),
        }
    }
}

fn children(directory: &Path) -> io::Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|child| child.map(|child| child.path())).collect()
}

/// Whether a subdirectory holds journal files: `remote`, or a machine's ID of 32 hex digits with or without
/// `.NAMESPACE` after it.
fn holds_journals(name: &str) -> bool {
    let machine = name.split('.').next().unwrap_or(name);
    name == "remote" || (machine.len() == 32 && machine.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
