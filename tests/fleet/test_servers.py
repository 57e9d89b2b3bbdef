"""How the API, the Pipeline page and `status --fleet` show real servers that share their queries."""

import contextlib
import html
import json
import re
import subprocess

import pytest
from metlog_process import Metlog, all_stored, until

DISTRIBUTED = """distributed = true
distribute_from = 0
time_max = "10m"
store_wait = "5m"
[fleet]
token = "0123456789abcdef"
networks = ["127.0.0.1"]
timeout = "30s"
"""


@pytest.fixture
def start(binary, tmp_path):
    def start(name, extra=DISTRIBUTED, command="serve"):
        (tmp_path / name).mkdir()
        options = {"name": name, "command": command, "extra": extra, "warehouse": tmp_path / "warehouse"}
        process = Metlog(binary, tmp_path / name, **options)
        stack.callback(process.kill)
        return process

    with contextlib.ExitStack() as stack:
        yield start


def run(server, *arguments):
    command = [server.binary, *arguments, "--server", f"127.0.0.1:{server.http}"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def servers(server):
    return {row["name"]: row for row in json.loads(server.get("/api/fleet/servers"))["servers"]}


def card(server):
    found = re.search(r'id="servers".*?</section>', server.get("/overview/pipeline").decode(), re.DOTALL)
    return found and found[0]


def page_rows(server):
    rows = [re.findall(r"<td.*?>(.*?)</td>", row) for row in re.findall(r"<tr>(.*?)</tr>", card(server))[1:]]
    return [[html.unescape(re.sub(r"<.*?>", "", cell)) for cell in row] for row in rows]


def test_shares_and_a_killed_server_are_shown(start):
    listener = start("listener", "", "up")
    assert run(listener, "send", "--to", f"127.0.0.1:{listener.metlog}", "refused").returncode == 0
    all_stored(listener)
    listener.stop()
    a, b = start("a"), start("b")
    until("both are ready", lambda: [row["problem"] for row in servers(a).values()] == [None, None])
    assert a.sql("select payload from messages where payload like '%fuse%'") == [{"payload": "refused"}]
    until("the loan has ended", lambda: servers(a)["b"]["objects"])
    rows = servers(a)
    assert [[row[key] for key in ("coordinated", "assisted", "objects")] for row in rows.values()] == [
        [1, 0, 0],
        [0, 1, 1],
    ]
    status = run(a, "status", "--fleet", "--json")
    assert (status.returncode, json.loads(status.stdout)["servers"]) == (0, list(rows.values()))
    address, version, size = (rows["b"][key] for key in ("address", "version", "bytes"))
    last_line = run(a, "status", "--fleet").stdout.splitlines()[-1]
    assert last_line.split() == ["b", address, "ready", version, "0", "1", "1", f"{size:,}", "100%"]
    assert [(row[0], row[2], row[-1]) for row in page_rows(a)] == [("a", "ready", "0%"), ("b", "ready", "100%")]

    b.kill()
    status = run(a, "status", "--fleet")
    assert status.returncode == 1 and "some servers need attention" in status.stderr
    assert f"! b at {address} gets no work: " in status.stdout
    assert f"b at {address} gets no work: " in card(a) and page_rows(a)[1][2] == "unusable"


def test_a_server_that_stops_is_no_longer_listed(start):
    a, b = start("a"), start("b")
    until("both are listed", lambda: len(servers(a)) == 2)
    b.stop()
    assert list(servers(a)) == ["a"]


def test_text_from_an_announcement_stays_text(start, tmp_path):
    server = start("a")
    [own] = until("it is announced", lambda: list(tmp_path.glob("warehouse/servers/*.json")))
    text = "<b>x</b>\x1b[2J"
    other = json.loads(own.read_text()) | {"id": "0" * 32, "name": text, "version": text}
    own.with_stem(other["id"]).write_text(json.dumps(other))
    assert text in servers(server)
    shown = card(server)
    assert shown.count("&lt;b&gt;x&lt;/b&gt;") == 3 and "<b>" not in shown and "\x1b" not in shown
    printed = run(server, "status", "--fleet").stdout
    assert printed.count("<b>x</b>") == 3 and "\x1b" not in printed


def test_a_server_that_is_not_distributed_shows_no_others(start, tmp_path):
    start("a")
    until("it is announced", lambda: list(tmp_path.glob("warehouse/servers/*.json")))
    alone = start("alone", "")
    assert servers(alone) == {} and card(alone) is None
    assert "servers" not in json.loads(run(alone, "status", "--fleet", "--json").stdout)
    assert "coordinated" not in run(alone, "status", "--fleet").stdout


def test_compact_accepts_a_warehouse_with_only_announcements(start, binary, tmp_path):
    server = start("a")
    [own] = until("it is announced", lambda: list(tmp_path.glob("warehouse/servers/*.json")))
    subprocess.run([binary, "compact", "--config", server.config], check=True)
    assert own.exists()
