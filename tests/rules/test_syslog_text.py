"""A rule sees the whole row of a message of syslog or journald: what its header says, and what its text says."""

import socket
import subprocess

import clock
import pytest
from metlog_process import all_stored, free_port, until

ROUTES = ["udp", "tcp", "journald"]
SECRET = "ann@example.org"
RULES = [
    'where = "severity>info"\ndrop = true\n',
    'where = "fields.path=/health"\ndrop = true\n',
    'where = "fields.cart=7"\nlogger = "noise"\n',
    'where = "logger=noise"\ndrop = true\n',
]
# Each message's priority and text.
KEPT = [(6, "plain"), (6, "ERROR refused"), (6, "level=info msg=page path=/shop")]
BY_HEADER = [(7, "chatter"), (7, "DEBUG chatter"), (7, "level=debug msg=chatter path=/shop")]
BY_TEXT = [
    (6, "DEBUG word"),
    (5, '{"level":"debug","msg":"json"}'),
    (6, "level=info msg=check path=/health"),
    (6, "level=info msg=moved cart=7"),
]


def start(start_metlog, directory, extra=""):
    """Returns a server, and a function that sends it messages by every route and returns the rows."""
    udp, tcp = free_port(socket.SOCK_DGRAM), free_port()
    rules = "".join(f"[[rules]]\n{rule}" for rule in RULES)
    metlog = start_metlog(
        listener=f'syslog = "127.0.0.1:{udp}"\nsyslog_tcp = "127.0.0.1:{tcp}"\n',
        extra=f'[listener.journald]\ndirectory = "{directory}"\n{rules}{extra}',
    )

    def send(messages):
        def framed(host):
            return [f"<{8 + priority}>1 - {host} app - - - {text}" for priority, text in messages]

        metlog.send(udp, framed("udp"))
        with socket.create_connection(("127.0.0.1", tcp)) as connection:
            connection.sendall("".join(f"{message}\n" for message in framed("tcp")).encode())
        export = ""
        for number, (priority, text) in enumerate(messages, 1):
            entry = {"__REALTIME_TIMESTAMP": clock.now_ns() // 1000, "__MONOTONIC_TIMESTAMP": number}
            entry |= {"_BOOT_ID": "a" * 32, "_TRANSPORT": "syslog", "_PID": number, "_HOSTNAME": "journald"}
            entry |= {"SYSLOG_IDENTIFIER": "app", "PRIORITY": priority, "MESSAGE": text}
            export += "".join(f"{key}={value}\n" for key, value in entry.items()) + "\n"
        command = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={directory}/a.journal", "-"]
        subprocess.run(command, input=export.encode(), capture_output=True, check=True)
        until("all arrive", lambda: metlog.ledger()["received"] >= len(messages) * len(ROUTES), 60)
        all_stored(metlog)
        return metlog.sql("select hostname, severity, payload, fields from messages")

    return metlog, send


def found(rows):
    return sorted((row["hostname"], row["payload"]) for row in rows)


def by_every_route(messages):
    # Of journald's JSON, only the text is the payload.
    return sorted(
        (route, "json" if route == "journald" and text.startswith("{") else text)
        for route in ROUTES
        for _, text in messages
    )


def test_a_rule_drops_by_the_header_and_by_the_text(start_metlog, tmp_path):
    metlog, send = start(start_metlog, tmp_path)
    assert found(send(KEPT + BY_HEADER + BY_TEXT)) == by_every_route(KEPT)
    assert metlog.ledger()["filtered"] == len(BY_HEADER + BY_TEXT) * len(ROUTES)


@pytest.mark.parametrize("has_privacy", [False, True])
def test_a_kept_row_has_what_its_text_says(start_metlog, tmp_path, has_privacy):
    privacy = '[[privacy.rules]]\nfields = "email"\naction = "mask"\n' if has_privacy else ""
    _, send = start(start_metlog, tmp_path, extra=privacy)
    texts = [f"level=debug msg=mail email={SECRET} path=/health", f"level=warn msg=mail email={SECRET} path=/shop"]
    rows = send([(6, texts[0]), (6, texts[1]), (7, texts[1])])
    email = "***" if has_privacy else SECRET
    for route in ROUTES:
        own = [row for row in rows if row["hostname"] == route]
        of_route = {"_BOOT_ID": "a" * 32, "_TRANSPORT": "syslog"} if route == "journald" else {"facility": "user"}
        assert [(row["severity"], row["fields"]) for row in own] == [(4, {"email": email, "path": "/shop"} | of_route)]
        assert all(f"email={email} " in row["payload"] for row in own)
