"""Has a release remember a listener's former host name, and the former value of a constant field."""

from pathlib import Path

from metlog_process import Metlog, until
from record_teams import NOON
from release_archives import NO_COMPACTOR
from shifted_clock import Clock


def report(metlog: Metlog, pod: str) -> None:
    metlog.send(metlog.statsd, [f"logins:1|c\nqueue:5|g|#pod:{pod}"])
    until("the window closes", lambda: metlog.sql(f"select 1 from metrics where tags['pod'] = '{pod}'"))


def renamed(binary: Path, directory: Path) -> dict[str, float]:
    """Leaves a stopped server. It was `former` with the release `one`, and then `web` with the release `two`."""
    directory.mkdir()
    clock = Clock(directory)
    clock.set(NOON)
    for hostname, release, pod in [("former", "one", "old"), ("web", "two", "new")]:
        options = {"name": "web", "roll": "1h", "listener": f'hostname = "{hostname}"\n'}
        options["extra"] = f'{NO_COMPACTOR}[listener.fields]\nrelease = "{release}"\n'
        metlog = Metlog(binary, directory, environment=clock.environment, **options)
        try:
            report(metlog, pod)
        finally:
            metlog.stop()
    assert (directory / "data/hostnames.json").exists() and (directory / "data/constant_fields.json").exists()
    return {"at": clock.now()}
