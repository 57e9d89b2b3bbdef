"""With `METLOG_DESTINATION=stderr`, each client prints what it sends, and `metlog open` reads that."""

import json
import os
import re
import signal
import subprocess
import sys

from manual_reader import ROOT
from metlog_process import until

# For each client: how many messages, counts and timings a run sends, and the names of its counter and timer.
SENT = {"js": (1, "logins", "login_time"), "python": (1, "logins", "login_time"), "rust": (30, "requests", "request")}


def run_clients(directory):
    """The README's examples and Rust's example `service`, each with its stderr in a log."""
    examples = dict(re.findall(r"```(python|js)\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL))
    (directory / "node_modules").mkdir()
    (directory / "node_modules/metlog").symlink_to(ROOT / "clients/js")
    for client, command in {
        "js": ["node", "--input-type=module", "-e", examples["js"]],
        "python": [sys.executable, "-c", examples["python"]],
        "rust": [os.environ["METLOG_TEST_RUST_EXAMPLE"], ROOT / "metlog/examples/service.toml"],
    }.items():
        variables = {
            "METLOG_DESTINATION": "stderr",
            "METLOG_FIELDS": 'env="größer"',
            "METLOG_HOSTNAME": client,
            "METLOG_STATSD_PREFIX": client,
            "METLOG_EXIT_TIMEOUT_MS": "30000",
            "PYTHONPATH": str(ROOT / "clients/python/src"),
        }
        with (directory / f"{client}.log").open("wb") as log:
            subprocess.run(command, cwd=directory, env=os.environ | variables, stderr=log, timeout=120, check=True)


def check_rows(rows):
    logins = """select hostname, logger, fields['env'] as env, count(*) as n
        from messages where tokens[1] = 'browserid' group by all order by 1"""
    assert rows(logins) == [(client, "sync", '"größer"', count) for client, (count, *_) in SENT.items()]
    assert rows("select payload from messages where type = 'line'") == [], "every line is Metlog JSON"

    expected = set()
    for client, (count, counter, timer) in SENT.items():
        expected |= {(f"{client}.{counter}", "counter", count), (f"{client}.{timer}", "timer", count)}
    metrics = "select name, kind, sum(count) as n from metrics group by all"
    until("the counters and timers", lambda: expected <= set(rows(metrics)), 60)


def test_open_reads_what_the_clients_print(binary, tmp_path):
    run_clients(tmp_path)
    with subprocess.Popen([binary, "open", "*.log"], cwd=tmp_path, stdout=subprocess.PIPE, text=True) as server:
        try:
            address = re.match(r"Open http://([^/]+)", server.stdout.readline())[1]

            def rows(sql):
                query = [binary, "query", "--server", address, "--format", "json", sql]
                return [tuple(row.values()) for row in json.loads(subprocess.check_output(query, timeout=120))]

            check_rows(rows)
        finally:
            server.send_signal(signal.SIGINT)
