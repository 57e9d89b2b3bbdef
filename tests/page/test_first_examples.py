"""The examples on the overview of an empty installation, run as they are shown."""

import html
import os
import re
import subprocess
import sys
from pathlib import Path

import clock
import pytest
from metlog_process import until

CLIENTS = Path(__file__).parents[2] / "clients"
MESSAGE = "select count(*) from messages where logger = 'hello' and payload = 'first message'"


@pytest.mark.parametrize(
    ("name", "command", "query"),
    [
        ("python", [sys.executable, "-B", "-c"], MESSAGE),
        ("javascript", ["node", "--input-type=module", "-e"], MESSAGE),
        ("shell", ["bash", "-ec"], MESSAGE),
        ("opentelemetry", ["bash", "-ec"], MESSAGE),
        ("statsd", ["bash", "-ec"], "select count(*) from metrics where name = 'hello.hits'"),
    ],
)
def test_example_sends_data(start_metlog, binary, tmp_path, name, command, query):
    metlog = start_metlog(listener='otlp_http = "127.0.0.1:0"\n')
    found = re.search(rf'id="first-{name}".*?<pre class="code"[^>]*>(.*?)</pre>', metlog.get("/").decode(), re.DOTALL)
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules/metlog").symlink_to(CLIENTS / "js")
    (tmp_path / "metlog").symlink_to(binary)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHONPATH": str(CLIENTS / "python/src")}
    subprocess.run(
        [*command, html.unescape(found[1])], check=True, cwd=tmp_path, env=clock.variables() | environment, timeout=60
    )
    until("it arrives", lambda: metlog.one(query) == 1)
