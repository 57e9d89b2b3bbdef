"""Takes the store away from a running metlog, and gives it back."""
import ctypes, os

AT_FDCWD, RENAME_EXCHANGE = -100, 2
LIBC = ctypes.CDLL(None, use_errno=True)


def store_fails(metlog, fails):
    """The warehouse is a folder; a file in its place fails every write.

    They are exchanged in one step: if the name were free for a moment, metlog could make a new folder there."""
    warehouse, other = metlog.folder / "warehouse", metlog.folder / "warehouse.away"
    if warehouse.is_file() != fails:
        other.touch()
        if LIBC.renameat2(AT_FDCWD, bytes(warehouse), AT_FDCWD, bytes(other), RENAME_EXCHANGE):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(warehouse))
