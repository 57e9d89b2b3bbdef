//! Replaces a file so that a kill or a power cut leaves either the old content or the new, never a part.
//!
//! The content is written to a temporary file, which is synced and then renamed. The directory is synced last, because
//! until then a power cut could undo the rename. Likewise, a new directory lasts only once its parent is synced.
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

/// Who may read a new file.
#[derive(Debug, Clone, Copy)]
pub enum Readers {
    /// Whoever the process's umask allows.
    Default,
    /// Only the file's owner.
    Owner,
}

/// Replaces a file atomically, and syncs it. The temporary file has the extension `new` in place of the file's own.
///
/// # Errors
/// On a disk error. Either the old file or the complete new one remains, never a partial one.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, &path.with_extension("new"), Readers::Default, |file| file.write_all(bytes))
}

/// Like [`replace`], with the content that `write` puts into the file `temporary`. The temporary file must be in the
/// directory of `path`, and have only one writer at a time. A killed process's temporary file is replaced.
///
/// # Errors
/// On a disk error, or if `write` fails. The temporary file is then removed.
pub fn replace_with(
    path: &Path,
    temporary: &Path,
    readers: Readers,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mode = match readers {
        Readers::Default => 0o666,
        Readers::Owner => 0o600,
    };
    // Opening a leftover would keep its permissions, and would follow a symbolic link.
    if let Err(error) = fs::remove_file(temporary)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut file = File::options().write(true).create_new(true).mode(mode).open(temporary)?;
    let written = write(&mut file).and_then(|()| file.sync_all());
    drop(file);
    if let Err(error) = written.and_then(|()| fs::rename(temporary, path)) {
        let _ = fs::remove_file(temporary);
        return Err(error);
    }
    sync_directory(directory(path))
}

/// Syncs the names in a directory, so that a power cut cannot undo a creation or a rename there.
///
/// # Errors
/// On a disk error.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Creates a directory with its parents, and syncs the directories above it on the same file system. Those are synced
/// even if the directory exists, because its creator may have been killed before syncing.
///
/// # Errors
/// On a disk error.
pub fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let path = path.canonicalize()?;
    let device = path.metadata()?.dev();
    let is_on_device = |parent: &&Path| parent.metadata().is_ok_and(|parent| parent.dev() == device);
    for parent in path.ancestors().skip(1).take_while(is_on_device) {
        match sync_directory(parent) {
            // A parent may be closed to this user, or belong to a read-only mount, and so has not gained the entry.
            Err(error) if is_forbidden(&error) => (),
            synced => synced?,
        }
    }
    Ok(())
}

/// True if an error comes from a missing permission or a read-only mount, so that a retry would not help.
pub fn is_forbidden(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem)
}

/// The directory that holds a file. The parent of a bare name is the empty path, which cannot be opened.
fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn names(directory: &Path) -> Vec<String> {
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn a_file_is_created_and_replaced_despite_a_longer_leftover() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        replace(&path, b"first").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"first");

        fs::write(folder.path().join("state.new"), "left by a killed process").unwrap();
        replace(&path, b"second").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(names(folder.path()), ["state.json"]);
    }

    #[test]
    fn the_old_content_stays_during_a_write_and_after_its_failure() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        let temporary = folder.path().join(".state.part");
        fs::write(&path, "old").unwrap();
        let result = replace_with(&path, &temporary, Readers::Default, |file| {
            file.write_all(b"half")?;
            assert_eq!(fs::read(&temporary).unwrap(), b"half");
            assert_eq!(fs::read(&path).unwrap(), b"old");
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(names(folder.path()), ["state"]);
    }

    #[test]
    fn a_failed_rename_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        fs::create_dir(&path).unwrap();
        assert_eq!(replace(&path, b"new").unwrap_err().kind(), io::ErrorKind::IsADirectory);
        assert_eq!(names(folder.path()), ["state"]);
    }

    #[test]
    fn a_file_is_private_only_on_request() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        let mode = || path.metadata().unwrap().permissions().mode() & 0o777;
        fs::write(&path, "old").unwrap();
        let usual_mode = mode();

        fs::write(path.with_extension("new"), "a leftover that others may read").unwrap();
        replace_with(&path, &path.with_extension("new"), Readers::Owner, |file| file.write_all(b"secret")).unwrap();
        assert_eq!(mode(), 0o600);
        replace(&path, b"public").unwrap();
        assert_eq!(mode(), usual_mode);
    }

    #[test]
    fn a_link_with_the_temporary_name_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        let other = folder.path().join("other");
        fs::write(&other, "unrelated").unwrap();
        std::os::unix::fs::symlink(&other, path.with_extension("new")).unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read(&other).unwrap(), b"unrelated");
    }

    #[test]
    fn a_bare_name_is_in_the_working_directory() {
        assert_eq!(directory(Path::new("state")), Path::new("."));
        assert_eq!(directory(Path::new("data/state")), Path::new("data"));
    }
}
