"""A program's line gives the same severity and fields by every route, as a plain model says."""

import json
import random
import re
import socket
import ssl
import subprocess
from typing import NamedTuple

import clock
import pytest
import requests
from metlog_process import all_stored, free_port, until

LINES = 120
LEVELS = {"error": 3, "warn": 4, "info": 6, "debug": 7}
# The priorities that programs give to all that they forward, so that a level in the text replaces them.
DEFAULTS = [5, 6]
SOCKETS = ["udp", "tcp", "unix"]
# Routes that carry the text without a priority.
BARE = ["shipper", "request"]
ROUTES = [*SOCKETS, *BARE, "file", "shipped-file", "journald-call", "journald-output"]
# What the routes add to a line's fields.
OF_ROUTES = {"facility", "log.file.path", "log.line", "_TRANSPORT", "_BOOT_ID"}
SECRET = "ann@example.org"


class Line(NamedTuple):
    name: str
    priority: int
    text: str
    level: int | None
    fields: dict[str, str]

    def severity(self, route):
        priority = 6 if route in BARE else self.priority
        return self.level if self.level is not None and priority in DEFAULTS else priority


def draw_line(draw, name):
    word = draw.choice(list(LEVELS))
    level = LEVELS[word]
    fields = dict(draw.sample([("email", SECRET), ("ms", "12"), ("shop", "Café"), ("cart", "7")], draw.randint(1, 4)))
    pairs = " ".join(f"{key}={value}" for key, value in fields.items())
    request = {"client": "192.0.2.1", "method": "GET", "path": f"/{name}", "protocol": "HTTP/1.1", "status": "200"}
    kinds = [
        (json.dumps({"level": word, "msg": name} | fields), level, fields),
        (json.dumps({"message": name} | fields, ensure_ascii=False), None, fields),
        (json.dumps({"severity": word.upper(), "msg": name, "err": {"code": 5}}), level, {"err.code": "5"}),
        (json.dumps({"level": 50, "msg": name, "traceId": "AB" * 16}), 3, {"trace_id": "ab" * 16}),
        (f'level={word} msg="{name} paid" {pairs}', level, fields),
        (f"msg={name} {pairs}", None, fields),
        (f"{word.upper()} {name} was refused", level, {}),
        (f"[{word}] {name}", level, {}),
        (f"2025-03-04 05:06:07,120 {word.upper()} [main] {name}", level, {}),
        (f"2025-03-04 05:06:07,120 shop {word.upper()} {name}", level, {}),
        (f"no error in {name}, ms=12", None, {}),
        (f'{{"msg": "{name} is cut', None, {}),
        (f'192.0.2.1 - - [04/Mar/2025:05:06:07 +0000] "GET /{name} HTTP/1.1" 200 5', None, request | {"bytes": "5"}),
    ]
    return Line(name, draw.choice([*DEFAULTS, *range(8)]), *draw.choice(kinds))


class Routes:
    """A server with every route. A row's logger names its route."""

    def __init__(self, start_metlog, directory, unix, is_tls, extra=""):
        self.directory, self.unix, self.is_tls = directory, str(unix), is_tls
        self.udp, self.tcp, self.http = free_port(socket.SOCK_DGRAM), free_port(), free_port()
        self.certificate = directory / "certificate.pem"
        keys = f'syslog = "127.0.0.1:{self.udp}"\nsyslog_tcp = "127.0.0.1:{self.tcp}"\nsyslog_unix = "{unix}"\n'
        keys += f'http = "127.0.0.1:{self.http}"\n'
        if is_tls:
            key = directory / "key.pem"
            command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=metlog"]
            command += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", self.certificate]
            subprocess.run(command, check=True, capture_output=True)
            keys += f'tls = {{ certificate = "{self.certificate}", key = "{key}" }}\n'
        logs = f'[listener.journald]\ndirectory = "{directory}"\n[[listener.files]]\npaths = ["{directory}/syslog"]\n'
        self.metlog = start_metlog(listener=keys, extra=logs + extra)

    def post(self, path, **body):
        url = f"{'https' if self.is_tls else 'http'}://127.0.0.1:{self.http}{path}"
        verify = str(self.certificate) if self.is_tls else True
        requests.post(url, **body, verify=verify, timeout=60).raise_for_status()

    def send(self, draw, lines):
        def framed(route):
            headers = [f"1 2025-03-04T05:06:07Z web1 {route} 7 - - ", f"Mar  4 05:06:07 web1 {route}[7]: "]
            return [f"<{24 + line.priority}>{draw.choice(headers)}{line.text}" for line in lines]

        self.metlog.send(self.udp, framed("udp"))
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            for message in framed("unix"):
                sender.sendto(message.encode(), self.unix)
        connection = socket.create_connection(("127.0.0.1", self.tcp))
        if self.is_tls:
            context = ssl.create_default_context(cafile=self.certificate)
            connection = context.wrap_socket(connection, server_hostname="127.0.0.1")
        with connection:
            connection.sendall(b"".join(b"%d %s" % (len(it.encode()), it.encode()) for it in framed("tcp")))
            (self.directory / "syslog").write_text("".join(f"{message}\n" for message in framed("file")))
            for route, texts in [("shipper", [line.text for line in lines]), ("shipped-file", framed("shipped-file"))]:
                values = [[str(clock.now_ns()), text] for text in texts]
                self.post("/loki/api/v1/push", json={"streams": [{"stream": {"job": route}, "values": values}]})
            for line in lines:
                self.post("/api/messages?format=auto&logger=request", data=line.text.encode())
            self.write_journal(lines)
            until("all arrive", lambda: self.metlog.ledger()["received"] >= len(lines) * len(ROUTES), 60)

    def write_journal(self, lines):
        entries = []
        for route, transport in [("journald-call", "syslog"), ("journald-output", "stdout")]:
            for line in lines:
                number = len(entries) + 1
                entry = {"__REALTIME_TIMESTAMP": clock.now_ns() // 1000, "__MONOTONIC_TIMESTAMP": number}
                entry |= {"_BOOT_ID": "a" * 32, "_TRANSPORT": transport, "_PID": number, "SYSLOG_IDENTIFIER": route}
                entry |= {"PRIORITY": line.priority, "MESSAGE": line.text}
                entries.append("".join(f"{key}={value}\n" for key, value in entry.items()) + "\n")
        command = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={self.directory}/a.journal"]
        subprocess.run([*command, "-"], input="".join(entries).encode(), capture_output=True, check=True)

    def rows(self):
        """Each row, by its route and the name of its line."""
        rows = self.metlog.sql("select type, env_version, logger, severity, payload, fields from messages")
        found = {(row["logger"], re.search(r"line\d+", row["payload"])[0]): row for row in rows}
        assert len(found) == len(rows)
        return found


def own_fields(row):
    return {key: value for key, value in row["fields"].items() if key not in OF_ROUTES}


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(2, 12))])
def test_random_lines_give_the_same_severity_and_fields(start_metlog, tmp_path, tmp_path_factory, seed):
    draw = random.Random(seed)
    lines = [draw_line(draw, f"line{number}") for number in range(LINES)]
    routes = Routes(start_metlog, tmp_path, tmp_path_factory.mktemp("unix") / "s", is_tls=seed % 2 == 1)
    routes.send(draw, lines)
    rows = routes.rows()
    for line in lines:
        found = {route: (rows[route, line.name]["severity"], own_fields(rows[route, line.name])) for route in ROUTES}
        assert found == {route: (line.severity(route), line.fields) for route in ROUTES}, line
        for row in (rows[route, line.name] for route in SOCKETS):
            assert (row["type"], row["env_version"], row["payload"]) == ("syslog", "syslog", line.text)
            assert row["fields"] == line.fields | {"facility": "daemon"}
    all_stored(routes.metlog)


def test_rules_see_the_fields_and_the_level_before_the_journal(start_metlog, tmp_path, tmp_path_factory):
    draw = random.Random(0)
    lines = [draw_line(draw, f"line{number}") for number in range(LINES)]
    rules = '[[privacy.rules]]\nfields = "email"\naction = "mask"\n'
    rules += '[[rules]]\nwhere = "severity=debug or fields.cart=7"\ndrop = true\n'
    routes = Routes(start_metlog, tmp_path, tmp_path_factory.mktemp("unix") / "s", is_tls=False, extra=rules)
    routes.send(draw, lines)
    expected = {
        (route, line.name): line.fields | ({"email": "***"} if "email" in line.fields else {})
        for line in lines
        for route in ROUTES
        if line.severity(route) != 7 and "cart" not in line.fields
    }
    rows = routes.rows()
    assert {key: own_fields(row) for key, row in rows.items()} == expected
    assert any("email" in fields for fields in expected.values())
    assert SECRET not in json.dumps(list(rows.values()))
    routes.metlog.kill()
    files = [path for path in (routes.metlog.folder / "data").rglob("*") if path.is_file()]
    assert not [path for path in files if SECRET.encode() in path.read_bytes()]
    routes.metlog.start()
    assert routes.rows() == rows
