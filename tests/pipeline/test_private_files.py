"""Other accounts can read nothing that metlog writes, and keep what is meant for them."""

import os
import pathlib
import re
import socket
import stat
import subprocess

import pytest
from metlog_process import Metlog, all_stored, until

NOBODY = 65534
ARCHITECTURE = pathlib.Path(__file__).parents[2] / "docs/internals/architecture.md"


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def store_a_message(metlog):
    before = metlog.ledger()["stored"]
    metlog.send(metlog.metlog, [b'{"type":"login","payload":"s3cret"}'])
    until("it is stored", lambda: metlog.ledger()["stored"] > before)
    all_stored(metlog)


def written(metlog):
    return [
        path for name in ("data", "warehouse") for path in [metlog.folder / name, *(metlog.folder / name).rglob("*")]
    ]


def open_to_others(directory):
    """The files below a directory that other accounts can reach and read."""
    if not mode(directory) & stat.S_IXOTH:
        return []
    files = [path for path in directory.iterdir() if path.is_file() and mode(path) & stat.S_IROTH]
    return files + [file for path in directory.iterdir() if path.is_dir() for file in open_to_others(path)]


def as_an_earlier_release_left_it(metlog):
    store_a_message(metlog)
    metlog.stop()
    for path in written(metlog):
        path.chmod(0o755 if path.is_dir() else 0o644)


@pytest.mark.parametrize("umask", [0o000, 0o022, 0o077], ids=oct)
def test_new_files_are_private_whatever_the_umask(start_metlog, umask):
    metlog = start_metlog(before_exec=lambda: os.umask(umask))
    store_a_message(metlog)
    store_a_message(metlog)
    metlog.stop()
    subprocess.run([metlog.binary, "compact", "--config", metlog.config], check=True, umask=umask, timeout=120)

    paths = written(metlog)
    assert {".parquet", ".mlj"} <= {path.suffix for path in paths}
    assert [path for path in paths if mode(path) & 0o007] == []
    objects = [path for path in paths if path.suffix == ".parquet"]
    assert {bool(mode(path) & stat.S_IRGRP) for path in objects} == {umask != 0o077}


@pytest.mark.parametrize("command", ["up", "listen", "serve"])
def test_a_start_closes_the_directories_of_an_earlier_release(start_metlog, command):
    metlog = start_metlog()
    as_an_earlier_release_left_it(metlog)

    metlog.command = command
    metlog.start()
    metlog.stop()
    assert [mode(metlog.folder / name) for name in ("data", "warehouse")] == [0o750, 0o750]


def test_a_start_closes_every_name_that_the_manual_lists_for_the_data_directory(start_metlog):
    table = ARCHITECTURE.read_text().split("## Files on disk")[1].split("\n## ")[0]
    cells = [line.split("|")[1] for line in table.splitlines() if line.startswith("| `")]
    names = {re.split("[/.]", path)[0] for cell in cells for path in re.findall("`(.+?)`", cell)}
    metlog = start_metlog()
    data = metlog.folder / "data"
    assert {path.name.split(".")[0] for path in data.iterdir()} <= names

    for name in names:
        (data / f"{name}.restored").touch()
    as_an_earlier_release_left_it(metlog)
    metlog.start()
    assert mode(data) == 0o750


def test_a_directory_with_other_files_loses_only_metlog_s(start_metlog):
    metlog = start_metlog()
    directories = [metlog.folder / name for name in ("data", "warehouse")]
    for directory in directories:
        (directory / "notes.txt").write_text("for everybody")
    as_an_earlier_release_left_it(metlog)

    metlog.start()
    metlog.stop()
    assert [open_to_others(directory) for directory in directories] == [[it / "notes.txt"] for it in directories]


def test_a_socket_in_the_data_directory_stays_within_reach(binary, tmp_path_factory):
    folder = tmp_path_factory.mktemp("s")
    path = folder / "data/s"
    metlog = Metlog(binary, folder, listener=f'statsd_unix = "{path}"\n', before_exec=lambda: os.umask(0))
    try:
        assert mode(path) == 0o777 and mode(path.parent) & stat.S_IXOTH
        as_an_earlier_release_left_it(metlog)

        metlog.start()
        assert mode(path) == 0o777 and mode(path.parent) & stat.S_IXOTH
        assert open_to_others(path.parent) == []
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.sendto(b"hits:1|c", str(path))
        until("it is stored", lambda: metlog.ledger()["stored"] == 2)
    finally:
        metlog.kill()


def test_manual_pages_are_for_everybody(binary, tmp_path):
    subprocess.run([binary, "man", tmp_path / "man"], check=True, umask=0o022, timeout=60)
    assert (mode(tmp_path / "man"), mode(tmp_path / "man/metlog.1")) == (0o755, 0o644)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_does_not_recover_into_another_user_s_directory(start_metlog):
    metlog = start_metlog()
    metlog.stop()
    os.chown(metlog.folder / "data", NOBODY, NOBODY)

    command = [metlog.binary, "recover", "--config", metlog.config]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 1 and f"sudo -u '#{NOBODY}'" in done.stderr
