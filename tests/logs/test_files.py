"""`[[listener.files]]` in a real server: kills, many files, and `status`."""

import datetime
import html
import json
import lzma
import resource
import subprocess

import clock
import requests
from metlog_process import free_port, until

TRACE = "2025-03-04 05:06:07 ERROR failed\njava.io.IOException: closed\n\tat a.B.c(B.java:1)"


def following(start_metlog, directory, **options):
    return start_metlog(listener=f'files = [{{paths = ["{directory}/*.log"]}}]\n', **options)


def payloads(metlog):
    return sorted(row["payload"] for row in metlog.sql("select payload from messages"))


def test_kill_and_rotation_lose_and_repeat_nothing(start_metlog, tmp_path):
    metlog, log, long = following(start_metlog, tmp_path), tmp_path / "app.log", "x" * (1 << 20)
    log.write_text(f'{{"msg":"first"}}\n{TRACE[:25]}')
    until("the first line arrives", lambda: metlog.ledger()["received"])
    metlog.kill()
    with open(log, "a") as file:
        file.write(TRACE[25:] + "\n")
    log.rename(tmp_path / "app.log.1")
    log.write_text(long + "\n")
    metlog.start()
    until("the rest arrives", lambda: metlog.ledger()["received"] >= 3)
    assert payloads(metlog) == sorted(["first", TRACE, long])


def test_more_files_than_descriptors_are_read_and_shown(start_metlog, tmp_path):
    names = sorted(f"app-{n}.log" for n in range(400))
    for name in names:
        (tmp_path / name).write_text(f'{{"time":"never","msg":"{name}"}}\n')
    limit = (256, 256)
    metlog = following(start_metlog, tmp_path, before_exec=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, limit))
    command = [metlog.binary, "status", "--server", f"127.0.0.1:{metlog.http}"]

    def status():
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    until("all are read", lambda: "Following 400 files, with a lag of 0 bytes" in status())
    assert "400 lines have an invalid time" in status()
    assert payloads(metlog) == names


def test_rows_carry_their_path_and_lines_without_a_time_are_reported(start_metlog, tmp_path):
    logs = {tmp_path.resolve() / name / "app.log": text for name, text in [("a", TRACE), ("<b>", "one\ntwo")]}
    for log, text in logs.items():
        log.parent.mkdir()
        log.write_text(text + "\n")
    metlog, (dated, undated) = following(start_metlog, tmp_path / "*"), map(str, logs)
    until("both are counted", lambda: [row["lines"] for row in json.loads(metlog.get("/api/files"))["undated"]] == [2])
    until("all are read", lambda: metlog.ledger()["received"] == 3)
    found = metlog.sql("select fields['log.file.path'] as path from messages order by payload")
    assert [row["path"] for row in found] == [dated, undated, undated]

    command = [metlog.binary, "status", "--server", f"127.0.0.1:{metlog.http}"]
    status = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    note = f"{undated}: 2 lines got the time of reading"
    assert note in status and "time_format or line_regex" in status
    assert html.escape(note) in metlog.get("/overview").decode()


def test_local_time_missing_levels_and_plans_are_shown(start_metlog, tmp_path):
    log = tmp_path.resolve() / "<app>.log"
    now = clock.utc().astimezone(datetime.timezone(datetime.timedelta(hours=-5))).strftime("%F %T")
    log.write_text("".join(f"{now} {level} Auftrag\n" for level in ["INFO", "FEHLER", "INFO"]))
    metlog = following(start_metlog, tmp_path)
    until("the lines arrive", lambda: metlog.ledger()["received"] == 3)
    until("the level is missed", lambda: "no level" in metlog.get("/api/files").decode())
    command = [metlog.binary, "status", "--server", f"127.0.0.1:{metlog.http}"]
    status = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert metlog.one("select count(*) from messages where timestamp > now() - interval '1 hour'") == 3
    assert f"{log}: 1 line has no level" in status
    plan = [
        "plan: time at the start; level near the start; text is the line",
        "found: times without a zone are in -05:00, by the file's last change (time_zone)",
    ]
    assert json.loads(metlog.get("/api/files"))["plans"] == [{"path": str(log), "plan": plan}]
    page = metlog.get("/overview/pipeline").decode()
    assert f"<code>{html.escape(str(log))}</code>" in page and plan[0] in page


def test_last_words_carriage_returns_and_arrays_become_rows(start_metlog, tmp_path):
    (tmp_path / "crashed.log").write_text("last words")
    (tmp_path / "mac.log").write_bytes(b"one\rtwo\r")
    (tmp_path / "export.log").write_text(json.dumps([{"msg": "three"}, {"msg": "four"}], indent=2))
    metlog = following(start_metlog, tmp_path)
    until("all are read", lambda: metlog.ledger()["received"] >= 5)
    metlog.kill()
    with open(tmp_path / "crashed.log", "a") as file:
        file.write("\nrestarted\n")
    metlog.start()
    until("the rest arrives", lambda: "restarted" in payloads(metlog))
    assert payloads(metlog) == ["four", "last words", "one", "restarted", "three", "two"]


def test_dead_inputs_fail_status_but_not_probes(start_metlog, tmp_path):
    socket = tmp_path / "s"
    metlog = start_metlog(listener=f'files = [{{paths = ["{tmp_path}/*.log"]}}]\nstatsd_unix = "{socket}"\n')

    def exit_code(command):
        arguments = [metlog.binary, command, "--server", f"127.0.0.1:{metlog.http}"]
        return subprocess.run(arguments, capture_output=True, check=False).returncode

    until("the pattern is mentioned", lambda: "no such file matches" in str(metlog.health()["warnings"]))
    assert exit_code("status") == 0
    (tmp_path / "app.log").write_bytes(lzma.compress(b"text\n"))
    until("the file is reported", lambda: "app.log: xz is not supported" in str(metlog.health()["problems"]))
    assert (exit_code("status"), exit_code("health")) == (1, 0)
    (tmp_path / "app.log").unlink()
    until("the problem is over", lambda: exit_code("status") == 0)
    socket.unlink()
    assert "listener.statsd_unix: the socket" in metlog.health()["problems"][0]


def test_start_at_the_end_applies_only_to_the_first_start(start_metlog, tmp_path):
    (tmp_path / "app.log").write_text("old\n")
    metlog = start_metlog(listener=f'files = [{{paths = ["{tmp_path}/*.log"], start_at = "end"}}]\n')
    until("the file is known", lambda: [it["lag_bytes"] for it in json.loads(metlog.get("/api/files"))["files"]] == [0])
    metlog.kill()
    with open(tmp_path / "app.log", "a") as file:
        file.write("appended\n")
    (tmp_path / "new.log").write_text("new\n")
    metlog.start()
    until("the rest arrives", lambda: metlog.ledger()["received"] >= 2)
    assert payloads(metlog) == ["appended", "new"]


def test_keys_can_be_named_for_files_and_for_requests(start_metlog, tmp_path):
    line = '{"at":1741064767,"how":40,"what":"refused"}\n'
    keys = {"time_key": "at", "severity_key": "how", "severity_scale": "python", "message_key": "what"}
    (tmp_path / "app.log").write_text(line)
    settings = "".join(f'{name} = "{key}"\n' for name, key in keys.items())
    address = f"127.0.0.1:{free_port()}"
    files = f'[[listener.files]]\npaths = ["{tmp_path}/app.log"]\n{settings}'
    metlog = start_metlog(listener=f'http = "{address}"\n', extra=files)
    url = f"http://{address}/api/messages"
    requests.post(url, params={"format": "json", **keys}, data=line, timeout=60).raise_for_status()
    until("both arrive", lambda: metlog.ledger()["received"] == 2)
    rows = metlog.sql("select timestamp::bigint as t, severity, payload from messages")
    assert rows == [{"t": 1741064767000000, "severity": 3, "payload": "refused"}] * 2
