"""Has a release keep owners, panels inside a dashboard, the results of recording rules, and the dates of losses."""

import json
import socket
from pathlib import Path

import chart_results
import remote_write
import requests
from metlog_process import Metlog, Receiver, all_stored, until
from record_teams import ALERT, BY_LOGGER, NOON, send_rows
from release_teams import promql, save, server
from shifted_clock import Clock

RULE_FILE = """groups:
  - name: queues
    interval: 1m
    rules:
      - record: job:depth:sum
        expr: sum by (job) (depth)
      - record: depth:doubled
        expr: 2 * sum(job:depth:sum)
        labels:
          job: shop
      - alert: Deep
        expr: job:depth:sum > 10
"""
DEPTHS = [("shop", "a", 3), ("shop", "b", 4), ("mail", "a", 20)]
# Each alert's creator, and the owner that the creator chooses.
ALERTS = {
    "for-user": ("admin", "user:ann"),
    "for-group": ("admin", "group:shop"),
    "of-both": ("both", "group:mail,shop"),
    "chosen": ("both", "group:mail"),
}
PANELS = [
    'title = "errors"\n[query]\nshow = "number"\n[chart]\ntype = "number"\ncritical = 30',
    'title = "by-logger"\n[query]\nshow = "top"\nby = "logger"',
    'title = "sql"\nsql = "select count(*) as n from messages where payload like \'%imeout%\'"',
    'title = "recorded"\npromql = "job:depth:sum"',
]
RESULTS = ['job:depth:sum{__recorded__="true"}[1h]', "depth:doubled[1h]", 'ALERTS{alertname="Deep"}[1h]']
END = NOON + 300


def send_samples(metlog: Metlog) -> None:
    # They are stamped ahead, so that the rules still have data when a test moves the clock.
    seconds = range(NOON - 600, NOON + 3_600, 60)
    for job, queue, depth in DEPTHS:
        samples = [(second, depth) for second in seconds]
        remote_write.write(metlog.intake, remote_write.series("depth", samples, job=job, queue=queue))
    all_stored(metlog)


def lose(metlog: Metlog) -> None:
    """Causes two kinds of loss: four datagrams between the sequence numbers 0 and 5, and an unreadable request."""
    with socket.socket(type=socket.SOCK_DGRAM) as out:
        for sequence in 0, 5:
            head = bytes([0xF5, 0x4D, 0x4C, 1, 0, 39, 0, 1, *bytes(7), sequence])
            out.sendto(head + bytes(23) + b"\x01\0\0\0\x01h\0", ("127.0.0.1", metlog.metlog))
    headers = {"Content-Encoding": "snappy"}
    refused = requests.post(
        f"http://127.0.0.1:{metlog.intake}/api/v1/write", b"no snappy", headers=headers, timeout=120
    )
    assert refused.status_code == 400
    until("the losses are counted", lambda: {"lost", "refused"} <= set(metlog.ledger()["recent_losses"]))


def save_all(metlog: Metlog) -> str:
    """Returns the dashboard's path."""
    for title, (user, owner) in ALERTS.items():
        form = {"title": title, "owner": owner, "query.filter": "severity=3"} | BY_LOGGER | ALERT
        save(metlog, user, "/alerts/new", form)
    layout = json.dumps([{"text": text} for text in PANELS])
    form = {"title": "Shop", "from": "-6h", "owner": "group:shop", "layout": layout}
    return save(metlog, "admin", "/dashboards/-/new", form)


def owners(binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a stopped server. Returns its dashboard's path, and its alerts, recorded results and losses."""
    (directory / "reports").mkdir(parents=True)
    (directory / "reports/queues.yml").write_text(RULE_FILE)
    clock = Clock(directory)
    clock.set(NOON)
    with server(binary, directory, clock, Receiver().url.split("submit")[0]) as metlog:
        send_rows(metlog)
        send_samples(metlog)
        dashboard = save_all(metlog)
        lose(metlog)

        # Each step has the group run again.
        for second in range(NOON + 60, END + 1, 60):
            clock.set(second + 30)
            newest = f"timestamp(depth:doubled) >= {second}"
            until("the group runs", lambda query=newest: promql(metlog, "admin", query, END + 30), 120)
        alerts = chart_results.alerts(metlog, [*ALERTS, "Deep"], END)
        results = {query: promql(metlog, "admin", query, END) for query in RESULTS}
        assert all(alerts.values()) and all(results.values()), (alerts, results)
        losses = metlog.ledger()["recent_losses"]
        metlog.stop()
    assert (directory / "data/losses.json").exists()
    return {"at": END, "dashboard": dashboard, "alerts": alerts, "results": results, "losses": losses}
