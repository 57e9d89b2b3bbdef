"""A new version is a deploy, whoever names it."""

import html
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import clock
import pytest
from metlog_process import until
from saved_reports import minutes_ago, send
from web_pages import card, links, rows

CLIENTS = Path(__file__).parents[2] / "clients"
PYTHON = """import metlog
INIT
metlog.send(("a",), "plain")
for _ in range(2):
    metlog.message("with fields", fields={"n": 1})
    metlog.message("of another", fields={"service.version": "0"}, logger="relay")
with metlog.span("work", "server"):
    metlog.message("in a span")
"""
JAVASCRIPT = """const metlog = require('./js/lib/index.js')
INIT
metlog.send(['a'], 'plain')
for (const _ of [1, 2]) {
  metlog.message('with fields', { fields: { n: 1 } })
  metlog.message('of another', { fields: { 'service.version': '0' }, logger: 'relay' })
}
metlog.trace('work', { kind: 'server' }, () => metlog.message('in a span'))
"""


def deploys(metlog):
    return sorted(f"{it['service']} {it['label']}" for it in json.loads(metlog.get("/services/deploys")))


@pytest.mark.parametrize(
    ("client", "command", "program"), [("python", [sys.executable, "-c"], PYTHON), ("js", ["node", "-e"], JAVASCRIPT)]
)
def test_the_line_in_a_clients_readme_makes_deploys(start_metlog, client, command, program):
    metlog = start_metlog()
    [line] = re.findall(r"^metlog\.init\(.*1\.5\.0.*$", (CLIENTS / client / "README.md").read_text(), re.MULTILINE)
    environment = {
        "METLOG_DESTINATION": f"127.0.0.1:{metlog.metlog}",
        "METLOG_STATSD": "false",
        "PYTHONPATH": str(CLIENTS / "python/src"),
    }
    for version in ["1.4.0", "1.5.0"]:
        text = program.replace("INIT", line.replace("1.5.0", version))
        subprocess.run([*command, text], env=os.environ | environment, cwd=CLIENTS, check=True)
    until("the messages", lambda: metlog.one("select count(*) from messages") == 12)
    until("the spans", lambda: metlog.one("select count(*) from spans") == 2)

    sent = metlog.sql("select fields['service.version'] as version, count(*) as n from messages group by 1 order by 1")
    assert [(row["version"], row["n"]) for row in sent] == [("0", 4), ("1.4.0", 4), ("1.5.0", 4)]
    assert deploys(metlog) == ["sync 1.5.0"]
    versions = card(metlog, "/services?service=sync", "versions")
    assert [row.split()[:2] for row in rows(versions)] == [["1.5.0", "1"], ["1.4.0", "1"]]
    assert len(rows(card(metlog, links(versions)[0][1], "results"))) == 1


def test_charts_mark_the_deploys_of_all_chosen_services(start_metlog):
    metlog = start_metlog()
    for version, minutes in [("1", 20), ("2", 10)]:
        for service in "abc":
            send(metlog, [minutes_ago(minutes)], logger=service, fields={"service.version": version})

    cases = {"%0A": "abc", "%0A&service=b": "b", "a%0Ac": "ac", "%0A&service=a&service=b": "ab"}
    for chosen, expected in cases.items():
        address = re.search(r'data-deploys-at="([^"]*)"', metlog.get(f"/dashboards?service={chosen}").decode())[1]
        assert sorted(it["service"] for it in json.loads(metlog.get(html.unescape(address)))) == list(expected)


def test_labels_of_pods_by_namespace_and_without_their_v(start_metlog):
    metlog = start_metlog()
    label = "label.app.kubernetes.io/version"
    sent = [
        ("cart", {label: "v1.0", "namespace": "prod"}, range(1, 100, 2)),
        ("cart", {label: "v1.0", "namespace": "prod", "service.version": "1.0"}, range(1, 30, 2)),
        ("cart", {label: "v1.0", "namespace": "staging"}, range(41, 100, 2)),
        ("cart", {label: "v1.1", "namespace": "staging"}, range(31, 41)),
        ("search", {"label.version": "a"}, range(1, 100, 2)),
        ("search", {"label.version": "canary"}, range(12, 50, 6)),
    ]
    messages = [
        {"type": "line", "logger": logger, "fields": fields}
        | {"timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(clock.now() - 60 * minute))}
        for logger, fields, minutes in sent
        for minute in minutes
    ]
    metlog.send(metlog.metlog, map(json.dumps, messages))
    until("the messages", lambda: metlog.one("select count(*) from messages") == len(messages))
    assert deploys(metlog) == ["cart 1.1 in staging", "search canary"]
