"""`metlog replay` against a real server, with the real logrotate and an unreliable network."""

import contextlib
import http.server
import json
import os
import socket
import subprocess
import threading
import urllib.error

import pytest
from metlog_process import until

LOGROTATE = {
    "rename": "create",
    "delaycompress": "create\ncompress\ndelaycompress",
    "dated": "create\ncompress\ndateext\ndateformat -%Y%m%d-{round}\nextension .log",
    "copytruncate": "copytruncate\ncompress",
}


def replay(metlog, *arguments, port=None):
    to, server = f"127.0.0.1:{port or metlog.metlog}", f"127.0.0.1:{metlog.http}"
    return [metlog.binary, "replay", "--to", to, "--server", server, "--state", metlog.folder / "state", *arguments]


def run(command):
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done


def payloads(metlog):
    return sorted(row["payload"] for row in metlog.sql("select payload from messages"))


def test_commands_send_to_the_listener_of_their_configuration(start_metlog, tmp_path):
    metlog = start_metlog()
    run([metlog.binary, "send", "--config", metlog.config, "send"])
    for command in ["import", "replay"]:
        log = tmp_path / f"{command}.log"
        log.write_text(f"{command}\n")
        run([metlog.binary, command, "--config", metlog.config, log])
    assert payloads(metlog) == ["import", "replay", "send"]


@contextlib.contextmanager
def following(metlog, *arguments):
    with open(metlog.folder / "stderr", "ab") as stderr:
        process = subprocess.Popen(replay(metlog, "--follow", *arguments), stderr=stderr)
    try:
        yield lambda: (metlog.folder / "stderr").read_text()
    finally:
        process.kill()
        process.wait()


@pytest.mark.parametrize("style", LOGROTATE)
def test_each_line_arrives_once_through_logrotate(start_metlog, tmp_path, style):
    metlog, log, written = start_metlog(), tmp_path / "app.log", []
    config = tmp_path / "logrotate.conf"

    def write():
        lines = [f"line {len(written) + n}" for n in range(50)]
        written.extend(lines)
        with open(log, "a") as file:
            file.write("\n".join(lines) + "\n")

    def rotate():
        write()
        config.write_text(f"{log} {{\nrotate 20\n{LOGROTATE[style].format(round=len(written))}\n}}\n")
        config.chmod(0o644)
        run(["logrotate", "--force", "--state", tmp_path / "logrotate.state", config])
        write()

    write()
    for _ in range(2):
        with following(metlog, log) as stderr:
            until("the backlog arrives", lambda: len(payloads(metlog)) >= len(written))
            rotate()
            rotate()
            until("the rotations arrive", lambda: len(payloads(metlog)) >= len(written))
            write()
        rotate()
        rotate()
    run(replay(metlog, log))
    run(replay(metlog, *tmp_path.glob("app*")))
    assert payloads(metlog) == sorted(written)
    assert "lost" not in stderr()


def test_duplicated_datagram_does_not_hide_a_lost_one(start_metlog, tmp_path):
    metlog, log = start_metlog(), tmp_path / "app.log"
    lines = [f"line {n} " + "x" * 300 for n in range(100)]
    log.write_text("\n".join(lines) + "\n")

    def forward(network):
        losses = 0
        while datagram := network.recv(1 << 16):
            is_lost = b"line 60 " in datagram and losses < 7
            losses += is_lost
            for _ in range(0 if is_lost else 2):
                network.sendto(datagram, ("127.0.0.1", metlog.metlog))

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as network:
        network.bind(("127.0.0.1", 0))
        thread = threading.Thread(target=forward, args=(network,), daemon=True)
        thread.start()
        run(replay(metlog, log, port=network.getsockname()[1]))
        network.sendto(b"", network.getsockname())
        thread.join()
    assert payloads(metlog) == sorted(lines)
    state = json.loads((metlog.folder / "state").read_text())
    [row] = json.loads(metlog.get(f"/api/senders?sender={state['sender']}&synced_from=3"))
    assert row["synced"] == list(range(3, state["window"]["sequence"]))
    with pytest.raises(urllib.error.HTTPError, match="400"):
        metlog.get("/api/senders?synced_from=0")


def test_long_lines_and_invalid_json_are_stored(start_metlog, tmp_path):
    metlog, log = start_metlog(), tmp_path / "app.log"
    long, invalid = os.urandom(1 << 19).hex(), '{"type":"order","severity":"INFO","payload":{"id":1}}'
    log.write_text(f"{long}\n{invalid}\n")
    assert "1 line is not valid Metlog JSON" in run(replay(metlog, log)).stderr
    assert payloads(metlog) == sorted([long, invalid])


def test_follow_reports_problems_while_running(start_metlog, tmp_path):
    metlog, log = start_metlog(), tmp_path / "app.log"
    log.write_text("never " + "x" * (2 << 20) + "\n")
    paths = [log, tmp_path / "missing" / "app.log", tmp_path / "*.txt"]
    with following(metlog, "--line-regex", r"^(?<time>\S+) (?<payload>.*)", *paths) as stderr:
        for text in ("directory does not exist", "*.txt: no such file", "invalid time", "longer than 2 MiB"):
            until(text, lambda text=text: text in stderr())


def test_dry_run_prints_rows_without_a_server(binary, tmp_path):
    log = tmp_path / "app.log"
    log.write_bytes("2025-07-04 05:06:07,5 WRN jo café\r\n".encode("latin-1"))
    pattern = r"^(?<time>\S+ \S+) (?<severity>\w+) (?<user>\w+) (?<payload>.*)"
    options = ["--dry-run", "--encoding", "latin-1", "--time-zone", "-05:00", "--line-regex", pattern]
    row = json.loads(run([binary, "replay", *options, log]).stdout)
    fields = {"user": "jo", "log.file.path": str(log.resolve())}
    expected = {"timestamp": "2025-07-04T10:06:07.500Z", "severity": 4, "payload": "café", "fields": fields}
    assert {key: row[key] for key in expected} == expected


@pytest.mark.parametrize("receive_buffer", ["128KiB", "8MiB"])
def test_local_import_fills_large_datagrams_without_overflowing_the_socket(start_metlog, tmp_path, receive_buffer):
    metlog, log = start_metlog(listener=f'receive_buffer = "{receive_buffer}"\n'), tmp_path / "app.log"
    # Neighbours differ in their keys, so that a line would show what is left of another.
    rows = [{"msg": f"{n:05} " + "x" * (n % 300), f"key{n % 7}": str(n)} for n in range(8_000)]
    log.write_text("".join(json.dumps(row) + "\n" for row in rows))

    run([metlog.binary, "import", "--to", f"127.0.0.1:{metlog.metlog}", "--server", f"127.0.0.1:{metlog.http}", log])

    stored = metlog.sql("select payload, fields from messages order by payload")
    path = {"log.file.path": str(log.resolve())}
    assert [{"msg": row["payload"], **row["fields"]} for row in stored] == [row | path for row in rows]
    [sender] = json.loads(metlog.get("/api/senders"))
    assert sender["datagrams"] < len(rows) / 15
    assert metlog.ledger()["dropped_by_kernel"] == 0


def test_command_follows_a_redirect_to_the_server(start_metlog):
    metlog = start_metlog()

    class Redirect(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(307)
            self.send_header("Location", f"http://127.0.0.1:{metlog.http}{self.path}")
            self.send_header("Content-Length", "0")
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Redirect) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        server = f"127.0.0.1:{proxy.server_port}"
        done = run([metlog.binary, "query", "--server", server, "--format", "json", "select 1 + 1 as n"])
        proxy.shutdown()
    assert json.loads(done.stdout) == [{"n": 2}]
