"""A listener that keeps its memory small: by default, and within the lowest `limits.memory`."""

import gzip
import http.client
import json
import subprocess

import pytest
from floods import json_lines
from metlog_process import free_port, running, until

SMALL = '[limits]\nmemory = "64MiB"\n'
MIB = 1 << 20


def post(port, path, body, **headers):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request("POST", path, body, {"Content-Type": "application/json", **headers})
    response = connection.getresponse()
    return response.status, response.read().decode()


def test_request_that_can_never_fit_is_refused_for_good(binary):
    port, otlp = free_port(), free_port()
    ports = f'http = "127.0.0.1:{port}"\notlp_http = "127.0.0.1:{otlp}"\n'
    entries = [["1700000000000000000", "x" * 900]] * 5_000
    loki = json.dumps({"streams": [{"stream": {"app": "a"}, "values": entries}]}).encode()
    with running(binary, command="listen", listener=ports, extra=SMALL) as metlog:
        for to, path, body in [
            (port, "/api/messages", b'{"type":"a"}' + b" " * 6 * MIB),
            (port, "/api/messages", b'{"type":"a"}\n' * 200_000),
            (port, "/loki/api/v1/push", loki),
            (otlp, "/v1/traces", b"{}" + b" " * 12 * MIB),
        ]:
            status, text = post(to, path, gzip.compress(body, 1), **{"Content-Encoding": "gzip"})
            assert status == 413 and "limits.memory" in text, (path, status, text)
        assert post(port, "/api/messages", b'{"type":"a"}' + b" " * 5 * MIB)[0] == 200
        until("it is stored", lambda: metlog.ledger()["stored"] == 1)
        assert "merging the warehouse: left to" in metlog.log()


@pytest.mark.parametrize("command", ["up", "serve"])
def test_commands_with_sql_refuse_a_small_limit(binary, tmp_path, command):
    (tmp_path / "metlog.toml").write_text(SMALL)
    ended = subprocess.run(
        [binary, command, "--config", "metlog.toml"], cwd=tmp_path, capture_output=True, text=True, timeout=60
    )
    assert ended.returncode == 2 and "queries need at least 128MiB" in ended.stderr


def test_rows_are_stored_early_by_default_once_they_are_large(binary):
    port = free_port()
    with running(binary, command="listen", listener=f'http = "127.0.0.1:{port}"\n', roll="60s") as metlog:
        metlog.stop()
        metlog.config.write_text(metlog.config.read_text().replace('roll_after = "60s"\n', ""))
        metlog.start()
        # About 20 MiB of rows, which is far from `roll_bytes`.
        line = json_lines(1).replace(b"order", b"x" * 1_000)
        for _ in range(4):
            assert post(port, "/api/messages", line * 5_000)[0] == 200
        until("rows are stored before they are a minute old", lambda: metlog.ledger()["stored"] > 0, 45)
