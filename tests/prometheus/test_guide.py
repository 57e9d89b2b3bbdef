"""The guide to moving from Prometheus, followed from its text with Debian's Prometheus."""

import contextlib
import json
import subprocess
import sys

import clock
import pytest
import requests
from http_stub import Stub
from manual_reader import ROOT, Reader
from metlog_process import until
from remote_write import api

pytestmark = pytest.mark.real_clock(reason="Prometheus is a Go program, and goes by the real clock")


def write_history(folder, start):
    """Two days, of which one metric is too large for one request."""
    lines = [f'old{{n="{n}"}} {step / 8} {start + step * 20}\n' for n in range(60) for step in range(8_640)]
    (folder / "history.txt").write_text("".join(lines) + "# EOF\n")
    blocks = ["tsdb", "create-blocks-from", "openmetrics", "--max-block-duration=72h", "history.txt", "tsdb"]
    subprocess.run(["promtool", *blocks], cwd=folder, check=True, capture_output=True)


def test_a_team_moves_and_is_notified_by_one_program_at_a_time(binary, tmp_path):
    start = int(clock.now()) - 3 * 86_400
    write_history(tmp_path, start)
    with contextlib.ExitStack() as stack:
        exporter = stack.enter_context(Stub(lambda _: (200, {"content-type": "text/plain"}, b"node_load1 1\n")))
        alertmanager = stack.enter_context(Stub())
        running = []

        def start_prometheus(arguments):
            command = ["prometheus", "--storage.tsdb.path=tsdb", "--rules.alert.resend-delay=1s", *arguments]
            running.append(stack.enter_context(subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.DEVNULL)))
            stack.callback(running[0].kill)
            return ""

        def told():
            """Who sent each alert, and its labels."""
            alerts = [alert["labels"] for request in alertmanager.requests for alert in json.loads(request.body)]
            return [("metlog" if "rule" in it else "Prometheus", it["alertname"], it.get("env")) for it in alerts]

        options = {
            "stand_ins": {"prometheus": start_prometheus},
            "paths": {"python3 docs": f"{sys.executable} {ROOT}/docs"},
            "ports": {9100: exporter.server_port, 9093: alertmanager.server_port},
        }
        reader = stack.enter_context(Reader(binary, "guides/prometheus.md", tmp_path, **options))
        ours, theirs = f"http://127.0.0.1:{reader.port(5580)}", f"http://127.0.0.1:{reader.port(9090)}"
        reader.follow("Let metlog notify")
        for query in ('old{n="7"}[4d]', "count_over_time(old[4d])"):
            found, expected = (
                [(it["metric"]["n"], it.get("values", it.get("value"))) for it in result["result"]]
                for result in (
                    api(url, "query", query=query, time=start + 3 * 86_400) for url in (f"{ours}/prometheus", theirs)
                )
            )
            assert sorted(found) == sorted(expected) != []
        until("Prometheus notifies", told, 60)
        assert set(told()) == {("Prometheus", "Watchdog", "prod")}

        reader.follow("Move the targets")
        until("metlog notifies", lambda: ("metlog", "Watchdog", "prod") in told(), 60)
        alertmanager.requests.clear()
        reader.follow()
        running[0].wait(60)
        exporter.respond = lambda _: (500, {}, b"")
        until("metlog notices the host", lambda: ("metlog", "HostDown", "prod") in told(), 60)
        assert set(told()) - {("metlog", "Watchdog", "prod")} == {("metlog", "HostDown", "prod")}
        recorded = {"query": "count(job:up:sum) == 1 and sum(job:up:sum) == 0"}
        until("metlog records it, once", lambda: api(f"{ours}/prometheus", "query", **recorded)["result"], 60)

        # The import overlaps with remote write, so a request can be a repeat. `Reader.stop` accepts none.
        ledger = requests.get(f"{ours}/api/ledger", timeout=60).json()
        assert set(ledger["rejected_by_reason"]) <= {"duplicate"} and ledger["dropped"] == 0
        reader.server.kill()
        reader.server.wait()
        reader.server = None
