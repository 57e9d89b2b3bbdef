"""Has a release keep restricted editors' alerts, a panel on two dashboards, `text=` filters and a rule file's state."""

import json
from pathlib import Path

import chart_results
import remote_write
import requests
from metlog_process import Metlog, Receiver, all_stored, until
from record_charts import stored
from release_archives import MIDNIGHT
from release_teams import save, server
from shifted_clock import Clock

NOON = MIDNIGHT + 12 * 3_600
RULE_FILE = """groups:
  - name: ovens
    rules:
      - record: oven:heat:max
        expr: max(heat)
      - alert: Hot
        expr: heat > 80
        labels:
          severity: page
        annotations:
          summary: "Oven {{ $labels.oven }} has {{ $value }} degrees"
      - alert: HotForLong
        expr: heat > 80
        for: 30m
"""
# Each logger, payload and fields, with the number of such errors. `text=timeout` finds a payload or an exception.
ERRORS = [
    ("shop", "Timeout of the bank", {}, 3),
    ("shop", "no answer", {"exception": "TimeoutError"}, 2),
    ("shop", "card refused", {"reason": "timeout"}, 7),
    ("mail", "timeout of the relay", {}, 20),
]
COUNT = {"query.kind": "measure", "query.measure": "count", "from": "-6h"}
BY_LOGGER = COUNT | {"query.by": "logger", "query.show": "top"}
TIMEOUTS = COUNT | {"query.filter": "text=timeout", "query.show": "number"}
ALERT = {"alert.comparison": ">", "alert.threshold": "0", "alert.window": "6h"}
# The creator and the form of each alert. The administrator then saves `edited` again.
ALERTS = {
    "of-user": ("ann", BY_LOGGER),
    "of-group": ("bob", BY_LOGGER),
    "edited": ("ann", BY_LOGGER),
    "of-admin": ("admin", BY_LOGGER),
    "text-alert": ("admin", TIMEOUTS),
}


def send_rows(metlog: Metlog) -> None:
    messages = []
    for logger, payload, fields, count in ERRORS:
        message = {"type": "log", "logger": logger, "severity": 3, "payload": payload, "fields": fields}
        messages += [message | {"timestamp": "2025-03-04T11:30:00Z"}] * count
    requests.post(f"http://127.0.0.1:{metlog.intake}/api/messages", json=messages, timeout=120).raise_for_status()
    # Samples that are stamped ahead keep the rules' series alive while the tests move the clock.
    samples = [(second, 90) for second in range(NOON - 600, NOON + 3_600, 60)]
    remote_write.write(metlog.intake, remote_write.series("heat", samples, oven="a"))
    all_stored(metlog)


def save_all(metlog: Metlog) -> dict[str, str]:
    """Returns the path of each saved item by its title."""
    for title, (user, form) in ALERTS.items():
        save(metlog, user, "/alerts/new", {"title": title} | form | ALERT)
    paths = {title: f"/reports/{name}" for title, (name, _) in stored(metlog.folder).items()}
    save(metlog, "admin", f"{paths['edited']}/edit", {"title": "edited", "version": "1"} | BY_LOGGER | ALERT)
    paths["timeouts"] = save(metlog, "ann", "/reports/-/new", {"title": "timeouts"} | TIMEOUTS)
    panel = {"from": "-6h", "panels.0.report": paths["timeouts"].rpartition("/")[2]}
    for title, user in [("first", "ann"), ("second", "admin")]:
        paths[title] = save(metlog, user, "/dashboards/-/new", {"title": title} | panel)
    return paths


def teams(binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a stopped server that has notified of its alerts. Returns the saved items' paths, and the alerts."""
    (directory / "reports").mkdir(parents=True)
    (directory / "reports/ovens.yml").write_text(RULE_FILE)
    clock = Clock(directory)
    clock.set(NOON)
    receiver = Receiver()
    with server(binary, directory, clock, receiver.url.split("submit")[0]) as metlog:
        send_rows(metlog)
        paths = save_all(metlog)
        clock.set(NOON + 120)
        alerts = chart_results.alerts(metlog, [*ALERTS, "Hot", "HotForLong"], NOON + 120)
        assert all(alerts.values()), alerts

        def notified() -> set[str]:
            return {json.loads(body)["alerts"][0]["labels"]["alertname"] for body in receiver.documents.get("/", [])}

        until("the notifications", lambda: notified() == {*ALERTS, "Hot"}, 120)
        metlog.stop()
    return {"at": NOON + 120, "paths": paths, "alerts": alerts}
