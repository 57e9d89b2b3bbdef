"""The README's commands, taken from its text, start the demo and query it."""

import contextlib
import json
import os
import re
import shlex
import subprocess

import pytest
from manual_reader import ROOT, default_ports, reserve_offset
from metlog_process import until

pytestmark = pytest.mark.real_clock(reason="Cargo goes by the times of files, which are real for it")

README = (ROOT / "README.md").read_text()
# Build scripts that watch these would run again. They are set because `cargo xtask` is itself run by Cargo.
CARGO_VARIABLES = ("CARGO_PKG_", "CARGO_MANIFEST_")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(CARGO_VARIABLES)}


def test_first_command_starts_a_demo_that_the_query_command_reads(tmp_path):
    up = shlex.split(re.search(r"```sh\n(.*)", README)[1], comments=True)
    query = shlex.split(re.search(r"`(cargo run -- query)`", README)[1])
    example = re.search(r"```sql\n(.*?)```", README, re.DOTALL)[1]
    assert up[:2] == ["cargo", "run"]
    log = tmp_path / "up.log"

    with contextlib.ExitStack() as stack:
        offset = reserve_offset(default_ports(), stack)
        moved = ["--listen-offset", str(offset), "--data", tmp_path / "data"]
        output = stack.enter_context(log.open("wb"))
        demo = subprocess.Popen(up + moved, cwd=ROOT, env=ENVIRONMENT, stdout=output, stderr=output)
        stack.enter_context(demo)
        stack.callback(demo.terminate)

        def rows(sql):
            assert demo.poll() is None, log.read_text()
            command = [*query, "--server", f"127.0.0.1:{5580 + offset}", "--format", "json", sql]
            done = subprocess.run(command, cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True, check=False)
            return json.loads(done.stdout) if done.returncode == 0 else []

        until("the demo's messages", lambda: rows("select logger from messages where logger like 'shop%' limit 1"), 600)
        failed = until("a failed operation with a message", lambda: rows(example), 300)
        assert list(failed[0]) == ["service", "name", "ms", "timestamp", "payload"]
