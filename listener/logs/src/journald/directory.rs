//! Lists the files of a journal, and reads from their headers what they are and how many entries they have.
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The journal until the next boot. journald copies it to the other once that can be written.
pub const VOLATILE: &str = "/run/log/journal";
const PERSISTENT: &str = "/var/log/journal";
const SIGNATURE: &[u8] = b"LPKSHHRH";
/// The part of a header that all versions have.
const HEADER_BYTES: usize = 208;
/// Three kinds of compression, keyed hashes and compact offsets. Another feature might leave the header's counts behind.
const KNOWN_FEATURES: u8 = 0x1f;
const ARCHIVED: u8 = 2;

/// A file's header, as systemd's `JOURNAL_FILE_FORMAT.md` describes it.
#[derive(Debug, Clone, Copy)]
pub struct Header {
    /// Half of its random ID, which stays when it is renamed or copied.
    pub id: u64,
    pub is_archived: bool,
    /// The ID of the series that its entries' numbers belong to.
    pub sequence: u128,
    pub entries: u64,
    pub first_number: u64,
    pub last_number: u64,
    pub first_time: u64,
    pub last_time: u64,
    pub last_boot: u128,
    pub last_uptime: u64,
}

impl Header {
    /// `None` while the file is being created.
    pub fn read(file: &File) -> io::Result<Option<Header>> {
        let mut bytes = [0; HEADER_BYTES];
        match file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        if !bytes.starts_with(SIGNATURE) {
            return Err(io::Error::new(ErrorKind::InvalidData, "it is damaged, or not a journal file"));
        }
        if bytes[12] & !KNOWN_FEATURES != 0 || bytes[13..16] != [0; 3] {
            return Err(io::Error::new(ErrorKind::Unsupported, "its format is newer than this release of metlog"));
        }
        let number = |at: usize| u64::from_le_bytes(std::array::from_fn(|index| bytes[at + index]));
        let id = |at: usize| u128::from_be_bytes(std::array::from_fn(|index| bytes[at + index]));
        Ok(Some(Header {
            id: number(24),
            is_archived: bytes[16] == ARCHIVED,
            last_boot: id(56),
            sequence: id(72),
            entries: number(152),
            last_number: number(160),
            first_number: number(168),
            first_time: number(184),
            last_time: number(192),
            last_uptime: number(200),
        }))
    }
}

/// A file of the journal.
#[derive(Debug)]
pub struct JournalFile {
    pub path: PathBuf,
    pub header: Header,
    /// Set unless it is archived. If it is deleted, its header still tells whether it had unread entries.
    pub open: Option<File>,
}

impl JournalFile {
    pub fn of(path: PathBuf, file: File) -> io::Result<Option<JournalFile>> {
        let Some(mut header) = Header::read(&file)? else { return Ok(None) };
        // After a crash, journald only renames the file, to `system@….journal~`.
        header.is_archived |= path.file_name().is_some_and(|name| name.as_encoded_bytes().contains(&b'@'));
        Ok(Some(JournalFile { path, header, open: (!header.is_archived).then_some(file) }))
    }
}

/// The files in a directory, or else those of this host, and the paths that cannot be read.
pub fn list(directory: Option<&Path>) -> (Vec<JournalFile>, Vec<(PathBuf, io::Error)>) {
    let mut directories = directory.map_or_else(|| vec![VOLATILE.into(), PERSISTENT.into()], |it| vec![it.to_owned()]);
    let roots = directories.len();
    let mut files = Vec::new();
    let mut errors = Vec::new();
    let mut at = 0;
    while let Some(parent) = directories.get(at).cloned() {
        for path in children(&parent).unwrap_or_else(|error| {
            errors.push((parent, error));
            Vec::new()
        }) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.ends_with(".journal") || name.ends_with(".journal~") {
                match File::open(&path).and_then(|file| JournalFile::of(path.clone(), file)) {
                    Ok(found) => files.extend(found),
                    Err(error) => errors.push((path, error)),
                }
            } else if at < roots && holds_journals(&name) && path.is_dir() {
                directories.push(path);
            }
        }
        at += 1;
    }
    // A host may have only one of its two directories, and files are deleted at any time.
    errors.retain(|(path, error)| error.kind() != ErrorKind::NotFound || Some(path.as_path()) == directory);
    if directory.is_none() && files.is_empty() && errors.is_empty() {
        errors.push((PERSISTENT.into(), io::Error::other(format!("no journal files are there, nor in {VOLATILE}"))));
    }
    (files, errors)
}

fn children(directory: &Path) -> io::Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|child| child.map(|child| child.path())).collect()
}

/// True for `remote`, and for a machine's ID with or without a namespace.
fn holds_journals(name: &str) -> bool {
    let machine = name.split('.').next().unwrap_or(name);
    name == "remote" || (machine.len() == 32 && machine.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
