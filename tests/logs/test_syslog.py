"""Syslog from real senders: util-linux's logger, Python's SysLogHandler and rsyslog."""

import json
import logging
import logging.handlers
import os
import socket
import subprocess
import sys

import pytest
from metlog_process import free_port, until
from rsyslog import rsyslog

# Far from UTC, so that a time read in the wrong zone shows.
ZONE = {"TZ": "Asia/Kathmandu"}
COLUMNS = "hostname, logger, pid, severity, payload, fields"
LAG = "abs(to_unixtime(received_at) - to_unixtime(timestamp))"


@pytest.fixture
def start(start_metlog, tmp_path_factory):
    def start(more=""):
        udp, tcp, unix = free_port(socket.SOCK_DGRAM), free_port(), tmp_path_factory.mktemp("unix") / "s"
        keys = f'syslog = "127.0.0.1:{udp}"\nsyslog_tcp = "127.0.0.1:{tcp}"\nsyslog_unix = "{unix}"\n'
        metlog = start_metlog(listener=f'{keys}hostname = "here"\n{more}', environment=ZONE)
        return metlog, udp, tcp, str(unix)

    return start


def rows(metlog, count):
    until(f"{count} messages are received", lambda: metlog.ledger()["received"] == count)
    return metlog.sql(f"select {COLUMNS}, {LAG} as lag from messages order by payload")


def test_logger_in_both_protocols_on_every_transport(start):
    metlog, udp, tcp, unix = start()
    over_tcp = ["--server", "127.0.0.1", "--tcp", "--port", str(tcp)]
    ways = {
        "udp": ["--server", "127.0.0.1", "--udp", "--port", str(udp)],
        "counted udp": ["--server", "127.0.0.1", "--udp", "--port", str(udp), "--octet-count"],
        "lines": over_tcp,
        "counted": [*over_tcp, "--octet-count"],
        "unix": ["--socket", unix],
    }
    data = ["--msgid", "ID7", "--sd-id", "order@1", "--sd-param", r'note="a \"b\" \]"']
    protocols = {"3164": ["--rfc3164"], "5424": ["--rfc5424=notq", *data]}
    commands = {f"{way} {name} é": ways[way] + protocols[name] for way in ways for name in protocols}
    commands["local é"] = ways["unix"]
    for text, options in commands.items():
        command = ["logger", *options, "--priority", "local3.warning", "--tag", "shop", "--id=42", text]
        subprocess.run(command, check=True, env=os.environ | ZONE)

    found = rows(metlog, len(commands))
    assert [row["payload"] for row in found] == sorted(commands)
    for row in found:
        structured = {"msgid": "ID7", "order@1.note": 'a "b" ]'} if "5424" in row["payload"] else {}
        assert row["fields"] == {"facility": "local3", **structured}
        assert (row["logger"], row["pid"], row["severity"]) == ("shop", 42, 4)
        host = "here" if row["payload"] == "local é" else socket.gethostname().split(".")[0]
        assert row["hostname"].split(".")[0] == host
        assert row["lag"] < 600, row


def test_python_handler_on_every_transport(start):
    metlog, udp, tcp, unix = start()
    text = 'failed\nTraceback (most recent call last):\n  File "<stdin>"'
    addresses = [(("127.0.0.1", udp), socket.SOCK_DGRAM), (("127.0.0.1", tcp), socket.SOCK_STREAM), (unix, None)]
    for address, kind in addresses:
        handler = logging.handlers.SysLogHandler(address, "daemon", kind)
        for handler.ident in ("", "shop[7]: "):
            handler.emit(logging.makeLogRecord({"msg": text, "levelname": "ERROR"}))
        handler.close()

    common = {"hostname": "here", "severity": 3, "payload": text, "fields": {"facility": "daemon"}}
    expected = [{**common, "logger": logger, "pid": pid} for logger, pid in [("", 0)] * 3 + [("shop", 7)] * 3]
    found = sorted(rows(metlog, 6), key=lambda row: row["pid"])
    assert [{key: row[key] for key in COLUMNS.split(", ")} for row in found] == expected


def test_python_tracebacks_stay_whole_over_tcp_and_their_missing_time_is_reported(start):
    metlog, _, tcp, _ = start()
    handler, expected = logging.handlers.SysLogHandler(("127.0.0.1", tcp), socktype=socket.SOCK_STREAM), []
    handler.ident = "shop: "
    for n in range(3000):
        try:
            raise ValueError("line\n" * (n % 700) + "end")
        except ValueError:
            record = logging.makeLogRecord({"msg": f"{n:04}", "levelname": "ERROR", "exc_info": sys.exc_info()})
        handler.emit(record)
        expected.append(("shop", 3, handler.format(record)))
    until("the last one is received", lambda: metlog.ledger()["received"] >= 3000)
    handler.close()
    assert [(row["logger"], row["severity"], row["payload"]) for row in rows(metlog, 3000)] == expected
    [undated] = json.loads(metlog.get("/api/files"))["undated"]
    assert (undated["source"], undated["lines"]) == ("syslog from 127.0.0.1", 3000)


def test_last_line_arrives_while_its_connection_stays_open(start):
    metlog, _, tcp, _ = start()
    with socket.create_connection(("127.0.0.1", tcp)) as connection:
        for count, text in enumerate([b"<14>a\n", b"<14>b\n"], 1):
            connection.sendall(text)
            assert len(rows(metlog, count)) == count


@pytest.mark.parametrize("is_tls", [False, True])
def test_rsyslog_forwards_in_each_template_and_framing(start, tmp_path, monkeypatch, is_tls):
    monkeypatch.setenv("TZ", ZONE["TZ"])
    certificate, key, tls, settings, driver = tmp_path / "certificate.pem", tmp_path / "key.pem", "", "", ""
    if is_tls:
        request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=metlog"]
        subprocess.run([*request, "-keyout", key, "-out", certificate], check=True, capture_output=True)
        tls = f'tls = {{ certificate = "{certificate}", key = "{key}" }}\n'
        settings = f'defaultNetstreamDriverCAFile="{certificate}"'
        driver = 'StreamDriver="gtls" StreamDriverMode="1" StreamDriverAuthMode="x509/certvalid"'
    metlog, udp, tcp, _ = start(tls)
    framings = ("traditional", "octet-counted")
    ways = [f'protocol="tcp" port="{tcp}" TCP_Framing="{framing}" {driver}' for framing in framings]
    ways.append(f'protocol="udp" port="{udp}"')
    templates = ["RSYSLOG_TraditionalForwardFormat", "RSYSLOG_ForwardFormat", "RSYSLOG_SyslogProtocol23Format"]
    actions = [f'action(type="omfwd" target="127.0.0.1" {way} template="{name}")' for way in ways for name in templates]

    port, texts = free_port(), [f"message {n:02}" for n in range(20)]
    with rsyslog(tmp_path, port, "\n".join(actions), settings):
        options = ["--server", "127.0.0.1", "--tcp", "--port", str(port), "--rfc3164", "--priority", "mail.err"]
        command = ["logger", *options, "--tag", "smtpd", "--id=9"]
        subprocess.run(command, input="\n".join(texts), text=True, check=True)
        found = rows(metlog, len(actions) * len(texts))

    # In RFC 5424, rsyslog sends the space after the tag as part of the text.
    expected = [(" " if "Protocol23" in action else "") + text for action in actions for text in texts]
    assert [row["payload"] for row in found] == sorted(expected)
    columns = {
        (row["hostname"], row["logger"], row["pid"], row["severity"], row["fields"]["facility"]) for row in found
    }
    assert columns == {(socket.gethostname().split(".")[0], "smtpd", 9, 3, "mail")}
    assert max(row["lag"] for row in found) < 600


def test_rsyslog_gives_the_same_level_and_fields_in_its_file_and_forwarded(start, tmp_path):
    file = tmp_path / "messages"
    metlog, _, tcp, _ = start(f'files = [{{paths = ["{file}"]}}]\n')
    templates = ["RSYSLOG_TraditionalForwardFormat", "RSYSLOG_SyslogProtocol23Format"]
    forward = f'type="omfwd" target="127.0.0.1" protocol="tcp" port="{tcp}"'
    actions = [f'action(type="omfile" file="{file}")', *(f'action({forward} template="{it}")' for it in templates)]
    texts = [
        '{"level":"error","msg":"refused","n":"1"}',
        '@cee: {"level":"warn","msg":"slow","n":"2"}',
        "level=debug msg=cached n=3",
    ]
    port = free_port()
    with rsyslog(tmp_path, port, "\n".join(actions)):
        command = ["logger", "--server", "127.0.0.1", "--tcp", "--port", str(port), "--rfc3164", "-t", "shop", "--id=9"]
        subprocess.run(command, input="\n".join(texts), text=True, check=True)
        found = rows(metlog, len(actions) * len(texts))
    levels = sorted((row["fields"]["n"], row["severity"]) for row in found)
    assert levels == sorted([("1", 3), ("2", 4), ("3", 7)] * len(actions))
    forwarded = [row["payload"].strip() for row in found if "facility" in row["fields"]]
    assert sorted(forwarded) == sorted(texts * len(templates))


def test_header_wins_over_the_text_and_needs_no_signature(start_metlog):
    udp, tcp = free_port(socket.SOCK_DGRAM), free_port()
    keys = f'syslog = "127.0.0.1:{udp}"\nsyslog_tcp = "127.0.0.1:{tcp}"\n'
    metlog = start_metlog(listener=keys, extra='[listener.keys]\nmain = "not-a-secret-0123456789"\n')
    members = {"msg": "a", "level": "debug", "facility": "b", "hostname": "c", "logger": "d", "pid": "8"}
    text = json.dumps(members) + "\n\x1b[31mmore"
    message = f"<11>1 2025-03-04T05:06:07Z web1 shop 7 - - {text}"
    metlog.send(udp, [message])
    with socket.create_connection(("127.0.0.1", tcp)) as connection:
        connection.sendall(f"{len(message)} {message}".encode())
    fields = {"facility": "user", "facility#2": "b", "hostname": "c", "logger": "d", "pid": "8"}
    found = [[row[key] for key in COLUMNS.split(", ")] for row in rows(metlog, 2)]
    assert found == [["web1", "shop", 7, 3, text, fields]] * 2


def test_rule_drops_a_message_with_its_traceback(start_metlog):
    udp = free_port(socket.SOCK_DGRAM)
    metlog = start_metlog(listener=f'syslog = "127.0.0.1:{udp}"\n', extra='[[rules]]\nwhere = "noise"\ndrop = true\n')
    metlog.send(udp, ["<11>shop: noise\nTraceback (most recent call last):\nValueError: a", "<11>shop: kept"])
    assert [row["payload"] for row in rows(metlog, 2)] == ["kept"]
