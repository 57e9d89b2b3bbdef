"""`metlog open`, `metlog query --from-files` and `metlog import`, on files as people have them."""

import contextlib
import gzip
import json
import os
import re
import signal
import subprocess
import tarfile

import pytest
import requests
from metlog_process import until

ACCESS = '10.0.0.1 - - [04/Mar/2019:05:06:{:02} +0000] "GET /cart HTTP/1.1" {} 12 "-" "curl/8" 0.250\n'
COUNT = "select count(*) as n from messages"


@pytest.fixture
def here(tmp_path):
    """The arguments that run a command in the test's directory. It must leave no temporary file."""
    temporary = tmp_path / ".temporary"
    temporary.mkdir()
    yield {"cwd": tmp_path, "env": os.environ | {"TMPDIR": str(temporary)}, "text": True}
    assert not list(temporary.iterdir())


def query(binary, here, *arguments, stdin=None, code=0):
    command = [binary, "query", "--format", "ndjson", "--from-files", *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=300, check=False, **here)
    assert done.returncode == code, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()], done.stderr


@contextlib.contextmanager
def opened(binary, here, *arguments):
    """Yields the link that it prints."""
    with subprocess.Popen([binary, "open", *arguments], stdout=subprocess.PIPE, **here) as process:
        try:
            yield re.fullmatch(r"Open (\S+)\n", process.stdout.readline())[1]
        finally:
            process.send_signal(signal.SIGINT)
        assert process.wait(120) == 0


def test_query_reads_rotations_and_says_what_each_file_was(binary, here, tmp_path):
    (tmp_path / "access.log").write_text(ACCESS.format(9, 500).rstrip())
    (tmp_path / "access.log.1").write_text(ACCESS.format(8, 200))
    (tmp_path / "access.log.2.gz").write_bytes(gzip.compress((ACCESS.format(6, 200) + ACCESS.format(7, 200)).encode()))
    (tmp_path / "notes").write_text("no time\n")
    sql = "select fields['status'] as code, sum(fields['duration_ms']::float) as ms from messages group by 1 order by 1"
    rows, said = query(binary, here, "access.log*", "notes", sql)
    assert [(row.get("code"), row.get("ms")) for row in rows] == [("200", 750), ("500", 250), (None, None)]
    assert "access.log.2.gz: combined, 2 lines, 2019-03-04 05:06:06 to 2019-03-04 05:06:07 UTC\n" in said
    assert re.search(r"notes: text, 1 line, no times\n  1 line has no date and time .* --time-format", said)


def test_query_takes_stdin_and_named_keys(binary, here):
    line = '{"at":"2025-03-04 06:06:07","how":"error","what":"refused"}'
    keys = ["--time-key", "at", "--severity-key", "how", "--message-key", "what", "--time-zone", "+01:00"]
    sql = "select timestamp::bigint as t, logger, severity, payload from messages"
    rows, said = query(binary, here, "-", *keys, sql, stdin=line)
    assert rows == [{"t": 1741064767000000, "logger": "stdin", "severity": 3, "payload": "refused"}]
    assert said.startswith("stdin: json, 1 line, 2025-03-04 05:06:07")


def test_null_in_json_is_null_in_sql_and_an_empty_file_is_named(binary, here, tmp_path):
    (tmp_path / "a.log").write_text('{"msg":"a","ms":null}\n{"msg":"b","ms":1.5}\n')
    (tmp_path / "b.log").touch()
    rows, said = query(binary, here, "*.log", "select count(fields['ms']::double) as n from messages")
    assert rows == [{"n": 1}] and "b.log: empty\n" in said


def test_terminal_is_told_that_a_pipe_must_end_first(binary, here):
    screen, terminal = os.openpty()
    command = [binary, "query", "--format", "ndjson", "--from-files", "-", COUNT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=terminal, **here) as process:
        os.close(terminal)
        with open(screen) as shown:
            assert "stdin: waiting for its end" in shown.readline()
            process.stdin.write("a line\n")
            process.stdin.close()
            # The progress bar must not fill the terminal. Reading it fails once the process has ended.
            with contextlib.suppress(OSError):
                shown.read()
        assert json.load(process.stdout) == {"n": 1}


def test_second_run_with_a_directory_reads_only_what_is_new(binary, here, tmp_path):
    (tmp_path / "deep").mkdir()
    (tmp_path / "wtmp").write_bytes(b"\x07\0\0\0\x01\0\0\0" * 20)
    log = tmp_path / "deep/export.csv"
    log.write_text("time;message\n2025-03-04T05:06:07Z;one\n")
    rows, said = query(binary, here, ".", "--data", "kept", COUNT)
    assert rows == [{"n": 1}] and "wtmp: skipped: it is not text" in said
    with open(log, "a") as file:
        file.write("2025-03-04T05:06:08Z;two\n")
    rows, said = query(binary, here, ".", "--data", "kept", "select payload from messages order by timestamp")
    assert rows == [{"payload": "one"}, {"payload": "two"}] and "export.csv: CSV, 1 line, " in said


def test_file_that_cannot_be_read_fails_the_command(binary, here, tmp_path):
    (tmp_path / "a.log").write_text(ACCESS.format(7, 200))
    with tarfile.open(tmp_path / "logs.tgz", "w:gz") as archive:
        archive.add(tmp_path / "a.log")
    rows, said = query(binary, here, "a.log", "logs.tgz", COUNT, code=1)
    assert rows == [{"n": 1}] and "logs.tgz: tar is not supported" in said
    for missing in ["b.log", "*.txt"]:
        rows, said = query(binary, here, missing, COUNT, code=1)
        assert not rows and said.startswith(f"error: {missing}: ")


def test_interruption_while_reading_leaves_nothing(binary, here, tmp_path):
    with subprocess.Popen([binary, "open", "-"], stdin=subprocess.PIPE, **here) as process:
        until("it copies stdin", lambda: list(tmp_path.glob(".temporary/*/*/stdin")), 60)
        process.terminate()
        assert process.wait(60) == 128 + signal.SIGTERM


def test_open_serves_the_time_range_of_the_files_and_follows_them(binary, here, tmp_path):
    (tmp_path / "a.log").write_text(ACCESS.format(7, 200))
    with opened(binary, here, "a.log") as link, opened(binary, here, "--follow", "*.log") as following:
        assert link.endswith("/messages?from=2019-03-04T05:06:07Z&to=2019-03-04T05:06:08Z")
        assert "GET /cart" in requests.get(link, timeout=120).text
        with open(tmp_path / "a.log", "a") as file:
            file.write('{"msg":"appended"}\n')
        (tmp_path / "b.log").write_text('{"msg":"created"}\n')

        def count(link):
            command = [binary, "query", "--server", link.split("/")[2], "--format", "ndjson", COUNT]
            return json.loads(subprocess.check_output(command))["n"]

        until("both arrive", lambda: count(following) == 3, 120)
        assert count(link) == 1


def test_import_recognises_formats_and_is_confirmed(binary, here, start_metlog, tmp_path):
    (tmp_path / "a.csv").write_text("time,level,message\n" + "2025-03-04T05:06:07Z,error,refused\n" * 2000)
    metlog = start_metlog()
    command = [binary, "import", "--server", f"127.0.0.1:{metlog.http}", "--to", f"127.0.0.1:{metlog.metlog}", "a.csv"]
    done = subprocess.run(command, capture_output=True, timeout=300, check=True, **here)
    assert "a.csv: CSV, 2,000 messages in 2,001 lines" in done.stderr and "received everything" in done.stdout
    assert done.stdout.startswith("2,000 messages (0 Metlog JSON, 2,000 lines in other formats)")
    assert metlog.one("select count(*) from messages where severity = 3 and timestamp < '2025-03-05'") == 2000
