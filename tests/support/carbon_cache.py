"""What tests of the Graphite sink share: the real carbon, and the windows that metlog has or doubts."""

import datetime
import functools
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
from pathlib import Path

from metlog_process import Metlog, free_port, until

SHIPPED = Path(__file__).parents[2] / "docker/carbon"


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class CarbonCache:
    """carbon-cache with a directory of its own. It runs within a `with` statement.

    Its limits are Debian's, except that `MAX_CREATES_PER_MINUTE` is lifted as the manual advises. Debian's is 50.
    It keeps one archive of `step`. Without a step, it has the files of `docker/carbon`.
    """

    program = "cache"

    def __init__(self, directory: Path, step: str | None = None, creates_per_minute: str = "inf") -> None:
        self.programs = Path(os.environ["METLOG_CACHE"]) / "python/graphite/bin"
        self.directory = directory
        self.ports = {"plaintext": free_port(), "pickle": free_port()}
        # Tags need a graphite-web to register them with.
        settings: dict[str, object] = {"ENABLE_TAGS": False, "MAX_CREATES_PER_MINUTE": creates_per_minute}
        settings |= {"MAX_CACHE_SIZE": "inf", "MAX_UPDATES_PER_SECOND": 500, "USE_FLOW_CONTROL": True}
        settings |= {"WHISPER_SPARSE_CREATE": True}
        settings |= {f"{name}_DIR": directory for name in ["STORAGE", "LOCAL_DATA", "CONF", "LOG", "PID"]}
        receivers = {"LINE_RECEIVER": self.ports["plaintext"], "PICKLE_RECEIVER": self.ports["pickle"]}
        for name, port in (receivers | {"CACHE_QUERY": free_port()}).items():
            settings |= {f"{name}_INTERFACE": "127.0.0.1", f"{name}_PORT": port}
        directory.mkdir()
        lines = "".join(f"{key} = {value}\n" for key, value in settings.items())
        (directory / "carbon.conf").write_text(f"[cache]\n{lines}")
        if step:
            (directory / "storage-schemas.conf").write_text(f"[all]\npattern = .*\nretentions = {step}:1h\n")
        else:
            shutil.copytree(SHIPPED, directory, dirs_exist_ok=True)

    def start(self) -> None:
        (self.directory / f"carbon-{self.program}-a.pid").unlink(missing_ok=True)
        program = f"{self.programs}/carbon-{self.program}.py"
        command = [program, f"--config={self.directory}/carbon.conf", "--nodaemon", "start"]
        with open(self.directory / "output.log", "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        until("carbon listens", lambda: all(map(is_listening, self.ports.values())), 120)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def points(self, path: str) -> dict[int, float]:
        """The values other than zero in a whisper file, by time."""
        command = [f"{self.programs}/whisper-fetch.py", "--json", f"{self.directory}/{path.replace('.', '/')}.wsp"]
        output = subprocess.run(command, capture_output=True, check=False).stdout
        found = json.loads(output) if output else {"values": []}
        return {found["start"] + nth * found["step"]: value for nth, value in enumerate(found["values"]) if value}

    def __enter__(self) -> "CarbonCache":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


class CarbonAggregator(CarbonCache):
    """carbon-aggregator, which sums the equal paths of each second, and passes the sums on to `cache`."""

    program = "aggregator"

    def __init__(self, directory: Path, cache: CarbonCache) -> None:
        super().__init__(directory, "1s")
        settings = directory / "carbon.conf"
        destination = f"DESTINATIONS = 127.0.0.1:{cache.ports['pickle']}\n"
        settings.write_text(settings.read_text().replace("[cache]", "[aggregator]") + destination)
        (directory / "aggregation-rules.conf").write_text("stats.<path> (1) = sum stats.<<path>>\n")


def windows(metlog: Metlog, counter: str, total: int) -> dict[int, float]:
    """A counter's values in SQL by time, once they add up to a total."""
    time = "cast(extract(epoch from timestamp) as bigint)"
    query = f"select {time} as t, sum(count) as n from metrics where name = '{counter}' group by 1"
    until(f"SQL has {total} of {counter}", lambda: sum(row["n"] for row in metlog.sql(query)) == total, 120)
    return {row["t"]: row["n"] for row in metlog.sql(query)}


def in_doubt(status: str) -> set[int]:
    """The seconds of the windows that a status names as being in doubt."""
    return named_seconds(status, "are in doubt")


def given_up(status: str) -> set[int]:
    """The seconds of the windows that a status names as having been dropped unsent."""
    return named_seconds(status, "were given up")


def named_seconds(status: str, verdict: str) -> set[int]:
    seconds: set[int] = set()
    for times in re.findall(rf"windows from (\S+) to (\S+) {verdict}", status):
        first, last = (int(datetime.datetime.fromisoformat(time).timestamp()) for time in times)
        seconds.update(range(first, last + 1))
    return seconds


def status_of(metlog: Metlog) -> subprocess.CompletedProcess[str]:
    command = [metlog.binary, "status", "--server", f"127.0.0.1:{metlog.http}"]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)


def run_printed_commands(metlog: Metlog, status: str) -> None:
    """Runs each `metlog resend` that a status suggests. A command that asks to be run again later is repeated."""

    def has_finished(arguments: list[str]) -> bool:
        done = subprocess.run([metlog.binary, *arguments], capture_output=True, text=True, check=False, timeout=120)
        assert done.returncode == 0 or "run this again" in done.stderr, done
        return done.returncode == 0

    for printed in re.findall(r"`metlog (resend [^`]*)`", status):
        until(printed, functools.partial(has_finished, shlex.split(printed)), 120)


def has_left_queue(metlog: Metlog, at: int) -> bool:
    """True if the Graphite queue has finished with a window after the time `at`, and so with all earlier windows."""
    parts = [file.name.split("_") for file in metlog.folder.glob("data/graphite/*.v1.zst") if "_" in file.name]
    times = [(stage, int(first)) for stage, _, _, first, *_ in parts]
    has_later = any(stage == "read" and first > at for stage, first in times)
    return has_later and all(stage == "read" for stage, first in times if first <= at)
