"""Has a release leave an erasure's request for a stopped listener, which still tracks an erased series."""

import subprocess
from pathlib import Path

from metlog_process import until
from record_teams import NOON
from release_archives import NO_COMPACTOR, listener
from shifted_clock import Clock

ERASE = ["delete", "--table", "metrics", "--where", "tags['user'] = 'erased-user'", "--yes"]


def request(binary: Path, directory: Path) -> dict[str, float]:
    """Leaves a stopped server with the series of `erased-user` and `other-user`."""
    directory.mkdir()
    clock = Clock(directory)
    clock.set(NOON)
    with listener(
        binary, directory, name="web", roll="1h", extra=NO_COMPACTOR, environment=clock.environment
    ) as metlog:
        metlog.send(metlog.statsd, ["carts:1|c|#user:erased-user\ncarts:1|c|#user:other-user"])
        until("the window closes", lambda: metlog.sql("select 1 from metrics where name = 'carts'"))
        metlog.stop()

    command = [binary, *ERASE, "--config", metlog.config]
    done = subprocess.run(command, env=metlog.environment, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 1 and "erased series: start it" in done.stderr, done
    assert (directory / "warehouse/listeners/flush-request").exists()
    return {"at": clock.now()}
