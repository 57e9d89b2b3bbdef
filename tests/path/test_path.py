"""Messages, counters and timers of all three clients reach real Graphite, and a bucket that plain DataFusion reads.

The guide is followed from its text, up to its part on Hive, which `tests/engines/test_hive.py` runs.
"""

import os
import re
import runpy
import socket
import subprocess
import sys

import pytest
import requests
from manual_reader import ROOT, Reader
from metlog_process import until
from path_guide import PAGE, open_guide
from s3_server import CREDENTIALS

# For each client: how many messages, counts and timings a run sends, and the names of its counter and timer.
SENT = {"python": (1, "logins", "login_time"), "js": (1, "logins", "login_time"), "rust": (30, "requests", "request")}


def run_clients(reader):
    """The README's examples and Rust's example `service`, each once with statsd and once without."""
    readme = (ROOT / "README.md").read_text()
    (reader.directory / "node_modules").mkdir()
    (reader.directory / "node_modules/metlog").symlink_to(ROOT / "clients/js")
    for client, command in {
        "python": [sys.executable, "-c"],
        "js": ["node", "--input-type=module", "-e"],
        "rust": [os.environ["METLOG_TEST_RUST_EXAMPLE"], ROOT / "metlog/examples/service.toml"],
    }.items():
        for statsd in ("true", "false"):
            variables = {"METLOG_HOSTNAME": client, "METLOG_STATSD_PREFIX": client, "METLOG_STATSD": statsd}
            code = re.search(rf"```{client}\n(.*?)```", readme, re.DOTALL)[1]
            arguments = command if client == "rust" else [*command, code]
            subprocess.run(arguments, cwd=reader.directory, env=reader.environment | variables, check=True)


def total_in_graphite(reader, path):
    parameters = {"target": f"sumSeries(hosts.*.{path})", "from": "-30min", "format": "json"}
    found = requests.get(f"http://127.0.0.1:{reader.port(8080)}/render", parameters, timeout=60).json()
    return sum(value or 0 for series in found for value, _ in series["datapoints"])


def check_client(reader, context, client):
    count, counter, timer = SENT[client]
    paths = [f"stats.counters.{client}.{counter}.count", f"stats.timers.{client}.{timer}.count"]
    until(f"Graphite has {paths}", lambda: [total_in_graphite(reader, path) for path in paths] == [count, count], 120)
    query = f"""select
        (select count(*) from messages where hostname = '{client}' and tokens[1] = 'browserid') as messages,
        (select sum(count) from metrics where name = '{client}.{counter}') as counts,
        (select sum(count) from metrics where name = '{client}.{timer}') as timings"""
    assert context.sql(query).to_pylist() == [{"messages": 2 * count, "counts": count, "timings": count}]


def check_second_host(binary, first, directory):
    """Another host follows the guide with the same file, and the guide's own query of Graphite then covers both."""
    (directory / "metlog.toml").write_text(
        '[listener]\nname = "second"\nhostname = "second"\n' + (first.directory / "metlog.toml").read_text()
    )
    with Reader(binary, PAGE, directory, variables=CREDENTIALS) as second:
        second.start("metlog up --config metlog.toml")
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(b"shop.logins:4|c\nshop.login_time:500|ms", ("127.0.0.1", second.port(8125)))
        query = re.search(r"```sh\n(curl .*?)```", (ROOT / "docs" / PAGE).read_text(), re.DOTALL)[1]
        first.run(query.replace("8080", str(first.port(8080))), "logins,…,7.0\nslowest,…,500.0\n")
        second.run("metlog status")


@pytest.mark.real_clock(reason="SeaweedFS checks signatures and dates objects by the real clock")
def test_from_the_clients_to_graphite_and_a_bucket(binary, seaweedfs, tmp_path_factory, monkeypatch):
    with open_guide(binary, seaweedfs, tmp_path_factory) as reader:
        reader.follow("Query with Hive")

        # The guide's context stays open from here on, so it must notice the new objects.
        monkeypatch.chdir(reader.directory)
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        for name, value in CREDENTIALS.items():
            monkeypatch.setenv(name, value)
        context = runpy.run_path("report.py")["context"]
        run_clients(reader)
        check_second_host(binary, reader, tmp_path_factory.mktemp("second"))
        reader.stop()
        for client in SENT:
            check_client(reader, context, client)
