"""With the packaged configurations, every local user may send to a Unix socket, whatever the service's umask."""

import os
import socket
import stat
import tomllib
from pathlib import Path

from metlog_process import until

DOCKER = Path(__file__).parents[2] / "docker"


def test_packaged_mode_lets_other_users_send(start_metlog, tmp_path):
    path = tmp_path / "s"
    packaged = tomllib.loads((DOCKER / "debian/metlog.toml").read_text())
    listener = f'statsd_unix = "{path}"\nunix_mode = "{packaged["listener"]["unix_mode"]}"\n'
    metlog = start_metlog(listener=listener, before_exec=lambda: os.umask(0o022))

    assert stat.S_IMODE(path.stat().st_mode) == 0o666
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.sendto(b"hits:1|c", str(path))
    until("it is stored", lambda: metlog.ledger()["stored"] == 1)
