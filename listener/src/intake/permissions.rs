//! Who may send to a Unix socket: the mode and group of its file.
use crate::config::UnixPermissions;
use nix::sys::stat::{Mode, fchmod};
use socket2::{SockAddr, Socket};
use std::ffi::CString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::Path;

/// The mode if only a group is configured.
const GROUP_MODE: u32 = 0o660;
/// The buffer size for a group's entry, which lists all its members.
const GROUP_BYTES_MAX: usize = 1 << 20;

/// Binds a socket to a path and gives the file its group and mode.
pub(super) fn bind(socket: &Socket, path: &Path, permissions: &UnixPermissions) -> io::Result<()> {
    let group = match permissions.group.as_deref() {
        Some(name) => Some((name, group_id(name)?)),
        None => None,
    };
    let mode = match (permissions.mode, group) {
        (Some(mode), _) => mode,
        (None, Some(_)) => GROUP_MODE,
        (None, None) => return socket.bind(&SockAddr::unix(path)?),
    };
    // Linux creates the file with the socket's mode, so nobody else can connect before the permissions are set.
    let _ = fchmod(socket, Mode::S_IRUSR | Mode::S_IWUSR);
    socket.bind(&SockAddr::unix(path)?)?;
    if let Some((name, id)) = group {
        lchown(path, None, Some(id)).map_err(|error| {
            let advice = "metlog's user must be a member of it";
            io::Error::new(error.kind(), format!("cannot set the group `{name}`: {error}; {advice}"))
        })?;
    }
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// The id of a group, given as a number or a name.
#[expect(unsafe_code, reason = "std cannot look up groups; see `resolves_groups_by_name_or_number`")]
fn group_id(group: &str) -> io::Result<u32> {
    if let Ok(id) = group.parse() {
        return Ok(id);
    }
    let name = CString::new(group)?;
    let mut buffer = vec![0; GROUP_BYTES_MAX];
    let mut entry = std::mem::MaybeUninit::<libc::group>::uninit();
    let mut found = std::ptr::null_mut();
    // SAFETY: every pointer is to a local that outlives the call, and the length is the buffer's. Afterwards `found` is
    // null or points to `entry`, which the call has filled in.
    let (error, id) = unsafe {
        let error =
            libc::getgrnam_r(name.as_ptr(), entry.as_mut_ptr(), buffer.as_mut_ptr(), buffer.len(), &raw mut found);
        (error, found.as_ref().map(|entry| entry.gr_gid))
    };
    id.ok_or_else(|| {
        let cause =
            if error == 0 { "no such group".to_owned() } else { io::Error::from_raw_os_error(error).to_string() };
        io::Error::new(io::ErrorKind::NotFound, format!("cannot find the group `{group}`: {cause}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_groups_by_name_or_number() {
        assert_eq!((group_id("root").unwrap(), group_id("4321").unwrap()), (0, 4321));
        let error = group_id("metlog-no-such-group").unwrap_err().to_string();
        assert!(error.starts_with("cannot find the group `metlog-no-such-group`"), "{error}");
    }
}
