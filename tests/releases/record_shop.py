"""Has a release keep the baselines of two incidents, and save a chart of each kind on a dashboard."""

import json
import tomllib
from pathlib import Path

import remote_write
import requests
from metlog_process import Metlog, all_stored, until
from record_stored import HOUR, message, post
from release_archives import MIDNIGHT, NO_COMPACTOR, listener
from saved_reports import NEW, dashboard, save
from shifted_clock import Clock

# In seconds after `MIDNIGHT`. From then on, `web` is slow and `vault` is silent.
ONSET = 2 * HOUR
# Each chart is titled after its kind.
CHARTS = {
    "measure": {"measure": "sum", "field": "ms", "filter": "type=pay", "by": "plan", "show": "top"},
    "ratio": {"part": "type=pay", "whole": "type=open", "show": "number"},
    "funnel": {"step": "type=open", "step.2": "type=pay", "user": "id", "within": "10m"},
    "retention": {"first": "type=open", "again": "type=pay", "user": "id", "every": "1d"},
    "list": {"filter": "type=pay", "columns": "fields.id,fields.ms"},
    "metric": {"type": "gauge", "name": "pool", "stat": "max"},
    "scraped": {"type": "gauge", "name": "heat", "stat": "sum"},
    "exceptions": {"service": "shop"},
    "incidents": {"cause": "web"},
}


def request(service: str, second: int, ms: int) -> dict[str, object]:
    trace = f"{service.encode().hex()}{second:x}".zfill(32)
    span = {"traceId": trace, "id": trace[-16:], "name": "get", "kind": "SERVER", "duration": ms * 1_000}
    return span | {"localEndpoint": {"serviceName": service}, "timestamp": (MIDNIGHT + second) * 10**6}


def send_rows(metlog: Metlog) -> None:
    # Requests that are stamped ahead keep `web` from falling silent on a slow machine.
    spans = [request("web", second, 90 if second >= ONSET else 30) for second in range(HOUR, ONSET + HOUR, 20)]
    spans += [request("vault", second, 5) for second in range(HOUR, ONSET, 20)]
    # Four users open the shop the day before. Ann pays at once, and Bob too late for the funnel.
    events = [message("open", -HOUR, "", fields={"id": user}) for user in ["ann", "bob", "cy", "di"]]
    events.append(message("pay", 60 - HOUR, "", fields={"id": "ann", "plan": "free", "ms": 20}))
    events.append(message("pay", ONSET, "", fields={"id": "bob", "plan": "pro", "ms": 700}))
    events.append(message("crash", ONSET, "no such key", severity=2, fields={"exception.type": "KeyError"}))
    post(metlog, events, spans)
    samples = [(MIDNIGHT + ONSET + second, 90) for second in range(0, 1_800, 60)]
    remote_write.write(metlog.intake, b"".join(remote_write.series("heat", samples, oven=oven) for oven in "ab"))
    metlog.send(metlog.statsd, [f"pool:{size}|g|T{MIDNIGHT + ONSET + size}" for size in [3, 8]])
    until("the gauges", lambda: metlog.one("select count(*) from metrics where name = 'pool'") == 2)
    all_stored(metlog)


def save_charts(metlog: Metlog) -> dict[str, str]:
    """Returns the path of each report by its kind, and that of the dashboard."""
    paths = {}
    for kind, keys in CHARTS.items():
        fields = {f"query.{key}": value for key, value in keys.items()}
        paths[kind] = save(metlog, NEW, {"title": kind, "query.kind": kind} | fields)
    saved = [tomllib.loads(file.read_text()) for file in metlog.folder.glob("warehouse/saved/reports/*.toml")]
    assert sorted(report["query"]["kind"] for report in saved) == sorted(CHARTS), saved
    path = dashboard(metlog, *paths.values())
    [file] = metlog.folder.glob("warehouse/saved/dashboards/*.toml")
    assert len(tomllib.loads(file.read_text())["panels"]) == len(CHARTS)
    return paths | {"dashboard": path}


def shop(binary: Path, directory: Path) -> dict[str, str]:
    """Leaves a server that was stopped 45 minutes into its incidents. Returns the paths of what was saved."""
    directory.mkdir()
    clock = Clock(directory)
    clock.set(MIDNIGHT + ONSET + 2_700)
    with listener(binary, directory, name="web", extra=NO_COMPACTOR, environment=clock.environment) as metlog:
        send_rows(metlog)
        paths = save_charts(metlog)
        requests.get(f"http://127.0.0.1:{metlog.http}/api/incidents", timeout=300).raise_for_status()
        metlog.stop()
    baselines = json.loads((directory / "data/alerts.incidents.json").read_text())
    assert sorted(kept["finding"]["service"] for kept in baselines["findings"]) == ["vault", "web"], baselines
    return paths
