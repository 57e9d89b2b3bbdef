"""`metlog open`, `metlog query --from-files` and `metlog import`, on files as people have them."""

import contextlib
import gzip
import json
import lzma
import os
import random
import re
import signal
import subprocess
import tarfile
import zlib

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
def opened(binary, here, *arguments, **streams):
    """Yields the link that it prints."""
    with subprocess.Popen([binary, "open", *arguments], stdout=subprocess.PIPE, **streams, **here) as process:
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


def test_open_offers_only_logs_and_exceptions_and_repeats_nothing(binary, here, tmp_path):
    (tmp_path / "a.log").write_text("2025-03-04 05:06:07,123 INFO Paid\n2025-03-04 05:06:08,123 WARN Declined\n")
    with opened(binary, here, "a.log") as link:
        page = requests.get(link, timeout=120).text
    assert re.findall(r">(\w+)</a>", page.split('aria-label="Views"')[1].split("</nav>")[0]) == ["Logs", "Exceptions"]
    assert re.findall(r'<td class="(?:payload|details)">(.*?)</td>', page) == ["Declined", "Paid"]
    assert re.findall(r'<span class="name" title="([^"]*)"', page) == ["severity"]
    assert "Alert on this" not in page and "Save as report" not in page


def test_open_shows_its_files_at_any_address_and_a_path_without_its_query(binary, here, tmp_path):
    targets = ["/search?q=a", "/search?q=b", "/search", "/cart"]
    (tmp_path / "a.log").write_text("".join(ACCESS.format(n, 200).replace("/cart", it) for n, it in enumerate(targets)))
    with opened(binary, here, "a.log") as link:
        base, times = link.split("/messages")
        for path, page in [("/", "/messages"), ("/messages", "/messages"), ("/exceptions", "/exceptions")]:
            assert requests.get(base + path, timeout=120).url == base + page + times
        assert "No messages" in requests.get(f"{base}/messages?from=-1h", timeout=120).text
        page = requests.get(base, {"filter": "path=/search", "typed": "messages"}, timeout=120).text
    found = re.findall(r'<td class="payload">GET (\S+)', page)
    assert found == ["/search", "/search?q=b", "/search?q=a"]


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


def lines(numbers):
    return "".join(f"2025-03-04 05:06:07 INFO order {number:06}\n" for number in numbers).encode()


def api(link, path, **parameters):
    return requests.get(link.split("/messages")[0] + path, parameters, timeout=120)


@pytest.mark.parametrize("name", ["app.log.gz", "app.log.1"])
def test_file_is_a_copy_only_if_every_line_is(binary, here, tmp_path, name):
    content = lines(range(4000))
    (tmp_path / "app.log").write_bytes(content)
    for other, expected in [(content, 4000), (content.replace(b"003000", b"edited"), 8000)]:
        (tmp_path / name).write_bytes(gzip.compress(other) if name.endswith(".gz") else other)
        assert query(binary, here, "app.log", name, COUNT)[0] == [{"n": expected}]


def test_directory_with_holes_archives_and_many_files(binary, here, tmp_path):
    with open(tmp_path / "truncated", "wb") as file:
        file.seek(1_000_001)
        file.write(lines(range(3)))
    (tmp_path / "crashed").write_bytes(lines([3]) + bytes(100) + lines([4]))
    (tmp_path / "lastlog").write_bytes(bytes(5000) + b"\x80\x01\x9agpts/0" + bytes(283))
    (tmp_path / "eipp.log.xz").write_bytes(lzma.compress(b"a\n"))
    for number in range(60):
        (tmp_path / f"host{number}").write_bytes(lines([number]))
    rows, said = query(binary, here, ".", COUNT)
    assert rows == [{"n": 65}] and "total of 62 files: text, 65 lines" in said and "host" not in said
    assert "lastlog: skipped: it is not text" in said and "eipp.log.xz: skipped: xz is not supported" in said


@pytest.mark.parametrize("count", [10, 5000])
def test_gzip_that_is_cut_off_gives_all_its_whole_lines(binary, here, tmp_path, count):
    cut = gzip.compress(lines(range(count)))[:-15]
    (tmp_path / "a.gz").write_bytes(cut)
    expected = zlib.decompressobj(31).decompress(cut).count(b"\n")
    assert query(binary, here, "a.gz", COUNT, code=1)[0] == [{"n": expected}]


def test_huge_stack_trace_is_split_and_reported(binary, here, tmp_path):
    frames = f"\tat shop.{'Cart' * 50}.save(Cart.java:7)\n" * 12_000
    (tmp_path / "a.log").write_text(f"2025-03-04 05:06:07 ERROR failed\njava.lang.StackOverflowError\n{frames}")
    rows, said = query(binary, here, "a.log", "select count(*) as n, sum(length(payload) + 1) as size from messages")
    assert rows == [{"n": 2, "size": (tmp_path / "a.log").stat().st_size}] and "2 MiB" in said


def test_mistake_in_sql_is_found_before_any_file_is_read(binary, here, tmp_path):
    (tmp_path / "a.log").write_bytes(lines([1]))
    said = query(binary, here, "a.log", "select nothing from messages", code=1)[1]
    assert "nothing" in said and "a.log" not in said
    assert query(binary, here, "a.log", stdin="select 2 / count(*) as n from messages")[0] == [{"n": 2}]


@pytest.mark.parametrize("output", ["csv", "parquet", "ndjson"])
def test_reader_that_leaves_is_no_error(binary, here, tmp_path, output):
    (tmp_path / "a.log").write_bytes(lines(range(5000)))
    command = [binary, "query", "--format", output, "--from-files", "a.log", "select * from messages"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **here) as process:
        process.stdout.close()
        assert "error" not in process.stderr.read() and process.wait() == 0


def test_open_follows_a_pipe_and_an_empty_directory(binary, here, tmp_path):
    (tmp_path / "logs").mkdir()
    reading, writing = os.pipe()
    with opened(binary, here, "--follow", "-", "logs", stdin=reading) as link:
        os.write(writing, lines([1, 2]))
        (tmp_path / "logs/wtmp").write_bytes(b"\x07\0\0\0\n\0\0\0" * 20)
        (tmp_path / "logs/a.log").write_bytes(lines([3]))
        until("the binary file is named", lambda: "wtmp: skipped" in api(link, "/api/files").text, 120)
        until("the lines arrive", lambda: api(link, "/api/sql", query=COUNT).json() == [{"n": 3}], 120)
    os.close(reading)
    os.close(writing)


def test_open_outlasts_a_hangup_under_nohup(binary, here, tmp_path):
    (tmp_path / "a.log").write_bytes(lines([1]))
    with subprocess.Popen(["nohup", binary, "open", "a.log"], stdout=subprocess.PIPE, **here) as process:
        try:
            link = process.stdout.readline().split()[1]
            process.send_signal(signal.SIGHUP)
            assert api(link, "/api/sql", query=COUNT).json() == [{"n": 1}]
        finally:
            process.terminate()
        assert process.wait(120) == 0


@pytest.mark.full
def test_open_answers_only_its_user(binary, here, tmp_path):
    (tmp_path / "a.log").write_bytes(lines([1]))
    here["env"]["SUDO_UID"] = "60001"
    with opened(binary, here, "a.log") as link:
        command = ["curl", "-q", "--silent", "--noproxy", "*", "--output", "/dev/null", "-w", "%{http_code}", link]
        statuses = [subprocess.check_output(command, user=user, cwd="/", text=True) for user in [0, 60001, 60002]]
    assert statuses == ["200", "200", "403"]


@pytest.mark.full
@pytest.mark.parametrize(("size", "fits"), [("2m", False), ("12m", False), ("32m", True)])
def test_small_disk_is_enough_or_fails_once(binary, here, tmp_path, size, fits):
    noise = random.Random(0)
    with open(tmp_path / "a.log", "w") as file:
        for _ in range(40_000):
            print("2025-03-04 05:06:07 INFO", "order " * 160 if fits else noise.randbytes(500).hex(), file=file)
    mount = ["unshare", "-rm", "sh", "-c", f'mount -t tmpfs -o size={size} none "$TMPDIR" && exec "$@"', "sh"]
    command = [*mount, binary, "query", "--format", "csv", "--from-files", "a.log", COUNT]
    assert subprocess.check_output(command, timeout=300, **here).split() == ["n", "40000"], "a scan needs no room"
    command += ["--data", ".temporary/kept"]
    done = subprocess.run(command, capture_output=True, timeout=300, check=False, **here)
    assert (done.returncode, done.stdout.split()) == ((0, ["n", "40000"]) if fits else (1, [])), done.stderr
    assert fits or ("to a directory with room" in done.stderr and len(done.stderr.splitlines()) < 20)


def test_times_and_severities_that_are_easily_misread(binary, here, tmp_path):
    header = "Mar  4 05:06:07 web1 shop[12]: "
    severities = {
        header + '{"level":"error","msg":"refused","user":"u1"}': 3,
        header + "[WARN] slow": 4,
        header + "level=error msg=refused": 3,
        header + "E0304 05:06:07.000000 1 cart.go:7] refused": 3,
        header + "no error was found": 6,
        '2023-03-04T05:06:07Z {"level":"error","msg":"refused"}': 3,
        'time,message\n2023-03-04T05:06:07Z,"{""level"":""error""}"': 3,
        "2023-03-04T05:06:07Z E! [agent] refused": 3,
        "2023/03/04 05:06:07 cmd/web.go:7:run() [W] slow": 4,
        '{"time":"2023-03-04T05:06:07Z","level":0,"msg":"started"}': 6,
        "Sat Mar  4 07:06:07 2023 +02:00 connected": 6,
        'date=2023-03-03 time=21:06:07 tz="-0800" level="notice"': 5,
    }
    for number, line in enumerate(severities):
        (tmp_path / f"{number:02}").write_text(line + "\n")
        os.utime(tmp_path / f"{number:02}", (1_680_000_000, 1_680_000_000))  # 28 March 2023
    rows = query(binary, here, ".", "select timestamp, severity, fields from messages")[0]
    rows.sort(key=lambda row: row["fields"]["log.file.path"])
    assert [row["severity"] for row in rows] == list(severities.values())
    assert {row["timestamp"][:19] for row in rows} == {"2023-03-04T05:06:07"} and rows[0]["fields"]["user"] == "u1"
    said = query(binary, here, "-", COUNT, stdin='13/03/25 05:06:07 INFO Cart: saved\n{"message":"a","level":40}\n')[1]
    assert "guessed: dates are day/month/year (--time-format)" in said and "guessed: see --severity-scale" in said
    sql = "select severity from messages"
    rows, said = query(binary, here, "-", "--severity-scale", "python", sql, stdin='{"message":"a","level":40}\n')
    assert rows == [{"severity": 3}] and 'plan: time not found; level in "level"; text in "message"' in said
