"""A signal turns red for every kind of loss and green a day later, and an outage takes few lines of the log."""

import gzip
import hashlib
import json
import signal
import socket

import pytest
import remote_write
import requests
from http_stub import Stub
from metlog_process import Carbon, Receiver, all_stored, free_port, until
from reloading import command

HOUR = 3_600


def status(metlog, *options):
    return command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}", *options)


def whole_log(metlog):
    return (metlog.folder / "metlog.log").read_text()


def lose_datagrams(metlog, sender):
    """Sends the sequence numbers 0 and 5, so that four are lost."""
    before = metlog.ledger()["lost"]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as out:
        for sequence in 0, 5:
            head = bytes([0xF5, 0x4D, 0x4C, 1, 0, 39, 0, sender, *bytes(7), sequence])
            out.sendto(head + bytes(23) + b"\x01\0\0\0\x01h\0", ("127.0.0.1", metlog.metlog))
    until("the loss is counted", lambda: metlog.ledger()["lost"] == before + 4)


def overflow_the_socket(metlog):
    def has_overflowed():
        metlog.process.send_signal(signal.SIGSTOP)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as out:
            for _ in range(2_000):
                out.sendto(b"x" * 60_000, ("127.0.0.1", metlog.metlog))
        metlog.process.send_signal(signal.SIGCONT)
        metlog.send(metlog.metlog, ["x"])
        return metlog.ledger()["dropped_by_kernel"]

    until("the kernel drops datagrams", has_overflowed)


def fill_the_series(metlog):
    """Gauges have no overflow series."""
    metlog.send(metlog.statsd, [f"app.user.{number}.queue:1|g" for number in range(21)])
    until("one is refused", lambda: metlog.ledger()["rejected_by_reason"].get("too_many_series") == 1)


def signals(metlog):
    """Whether `status`, `status --fleet` and the overview show a loss."""
    fails = [status(metlog, *options).returncode == 1 for options in ([], ["--fleet"])]
    return [*fails, "needs attention" in (page := metlog.get("/").decode()) or "are being lost" in page]


@pytest.mark.parametrize(
    "lose",
    [lambda metlog: lose_datagrams(metlog, 1), overflow_the_socket, fill_the_series],
    ids=["lost", "dropped_by_kernel", "no_room"],
)
def test_a_loss_shows_for_a_day_across_restarts(start_metlog, clock, lose):
    metlog = start_metlog(statsd="series_max = 20\n")
    assert signals(metlog) == [False] * 3
    lost_at = clock.now()
    lose(metlog)
    assert signals(metlog) == [True] * 3
    assert status(metlog, "--since-start").returncode == 1
    metlog.stop()

    clock.set(lost_at + 23 * HOUR)
    metlog.start()
    assert signals(metlog) == [True] * 3
    assert status(metlog, "--since-start").returncode == 0
    before = metlog.ledger()

    clock.set(lost_at + 25 * HOUR)
    assert signals(metlog) == [False] * 3
    assert [metlog.ledger()[key] for key in ("lost", "rejected")] == [before["lost"], before["rejected"]]

    # The restart, which may have cost statsd values, is a day old too.
    clock.set(lost_at + 48 * HOUR)
    assert "nothing was lost in the last day" in status(metlog).stdout
    assert "nothing was lost in the last day" in metlog.get("/").decode()

    lose_datagrams(metlog, 2)
    assert status(metlog).stderr.strip().endswith("data was lost in transit: 4 lost")


@pytest.mark.parametrize("content", [None, "{"], ids=["missing", "damaged"])
def test_losses_without_a_date_are_dated_at_the_start(start_metlog, clock, content):
    metlog = start_metlog()
    lose_datagrams(metlog, 1)
    metlog.stop()
    dates = metlog.folder / "data/losses.json"
    dates.unlink()
    if content:
        dates.write_text(content)
    clock.set(clock.now() + 100 * HOUR)
    metlog.start()
    assert signals(metlog) == [True] * 3
    clock.set(clock.now() + 25 * HOUR)
    assert signals(metlog) == [False] * 3


@pytest.mark.parametrize("peer_stops", [False, True])
def test_a_peers_loss_shows_for_a_day(start_metlog, clock, tmp_path, peer_stops):
    peer = start_metlog(name="peer", command="listen", warehouse=tmp_path)
    lose_datagrams(peer, 1)
    if peer_stops:
        peer.stop()
    metlog = start_metlog(warehouse=tmp_path)
    until("the peer's loss shows", lambda: signals(metlog) == [False, True, True], 60)
    assert "! peer: 4 datagrams never arrived" in status(metlog, "--fleet").stdout
    clock.set(clock.now() + 25 * HOUR)
    until("the loss is old", lambda: signals(metlog) == [False] * 3, 60)


def assert_is_told(metlog, *words):
    until("the log tells it", lambda: "lost for lack of room" in whole_log(metlog))
    done = status(metlog)
    assert done.returncode == 1 and "no_room" in done.stderr
    for text in done.stdout, metlog.get("/").decode(), whole_log(metlog):
        assert all(word in text for word in words), text


def test_the_limit_of_series_names_the_prefix_that_fills_it(start_metlog):
    metlog = start_metlog(statsd="series_max = 20\n")
    fill_the_series(metlog)
    assert_is_told(metlog, "`app.user.*.queue` has too many series", "statsd.series_max")
    metlog.stop()
    metlog.start()
    assert "`app.user.*.queue`" in status(metlog).stdout


def test_an_explosion_of_counters_loses_no_count_and_is_named(start_metlog):
    metlog = start_metlog(statsd="series_max = 20\n")
    metlog.send(metlog.statsd, [f"views:1|c|#user:{number}" for number in range(100)] + ["checkout.failed:1|c"])
    query = "select name, sum(count) as n from metrics group by 1 order by 1"
    until("all is counted", lambda: [row["n"] for row in metlog.sql(query)] == [1, 100])
    done = status(metlog)
    assert done.returncode == 0 and "`views` has too many series" in done.stdout + done.stderr


def test_a_full_window_names_the_set_that_fills_it(start_metlog):
    metlog = start_metlog(flush="5m", roll="1h", extra='[limits]\nmemory = "256MiB"\n')
    members = (f"visitors:{number:01000}|s" for number in range(1_000_000))

    def is_full():
        metlog.send(metlog.statsd, ["\n".join(next(members) for _ in range(50)) for _ in range(20)])
        return metlog.ledger()["rejected_by_reason"].get("window_full")

    until("the window is full", is_full, 120)
    assert_is_told(metlog, "`visitors` takes about 100% of the open window", "limits.memory")


def test_too_many_tags_name_their_metric(start_metlog):
    metlog = start_metlog(statsd="tags_max = 1\n")
    metlog.send(metlog.statsd, ["orders:1|c|#a:1,b:2"])
    assert_is_told(metlog, "`orders`", "statsd.tags_max")


def test_the_limit_of_prometheus_series_names_the_prefix_that_fills_it(start_metlog, clock):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\nremote_write_series_max = 10\n')
    names = [f"job_run_{number}_total" for number in range(10)] + ["up"]
    with pytest.raises(OSError, match="400"):
        remote_write.write(port, b"".join(remote_write.series(name, [(clock.now(), 1)]) for name in names))
    assert_is_told(metlog, "`job_run_*` takes about 100%", "listener.remote_write_series_max")


@pytest.mark.parametrize(
    ("size", "words"), [(21 << 20, "1 request refused as too large"), (2, "1 request refused as unreadable")]
)
def test_a_request_that_cannot_be_repeated_fails_status(start_metlog, clock, size, words):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "gzip"}
    response = requests.post(
        f"http://127.0.0.1:{port}/v1/traces", gzip.compress(b"\xff" * size), headers=headers, timeout=60
    )
    assert response.status_code in (400, 413), response.text
    for done in status(metlog), status(metlog, "--fleet"):
        assert done.returncode == 1 and words in done.stdout and "nothing was lost" not in done.stdout, done.stdout
    assert words in metlog.get("/").decode()
    clock.set(clock.now() + 25 * HOUR)
    assert words not in status(metlog).stdout


def test_a_misdirected_export_fails_status_and_a_scanners_form_does_not(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    for path, body, expected in ("/v1/traces", {"a": "b"}, 415), ("/v1/logs", b"x", 415), ("/", {"a": "b"}, 404):
        assert requests.post(f"http://127.0.0.1:{port}{path}", body, timeout=60).status_code == expected
    assert signals(metlog) == [False] * 3
    assert requests.post(f"http://127.0.0.1:{port}/", json={"resourceSpans": []}, timeout=60).status_code == 404
    assert signals(metlog) == [True] * 3
    assert metlog.ledger()["rejected_by_reason"] == {"wrong_content": 2, "wrong_path": 1, "misdirected": 1}


def test_an_expired_token_fails_status_and_a_stranger_does_not(start_metlog):
    port = free_port()
    token = f'name = "old"\nsha256 = "{hashlib.sha256(b"old").hexdigest()}"\nloggers = ["*"]\nexpires = "2020-01-01"\n'
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=f"[[listener.submit.tokens]]\n{token}")

    def post(path, **headers):
        return requests.post(f"http://127.0.0.1:{port}{path}", b"{}", headers=headers, timeout=60).status_code

    assert [post("/api/messages"), post("/api/messages", Authorization="Bearer x"), post("/login")] == [403, 403, 404]
    assert signals(metlog) == [False] * 3
    assert "- 3 requests refused for a wrong path, content, token or origin" in status(metlog).stdout
    assert post("/api/messages", Authorization="Bearer old") == 403
    assert signals(metlog) == [True] * 3


@pytest.mark.parametrize("sink", ["graphite", "http", "parquet"])
def test_an_outage_logs_its_start_and_its_end(start_metlog, sink):
    carbon, receiver = Carbon(), Receiver()
    metlog = start_metlog(carbon=carbon, receiver=receiver, roll="100ms")
    tables = [metlog.folder / "warehouse" / table for table in ("messages", "metrics")]

    def failures():
        return next(row["failures"] for row in json.loads(metlog.get("/api/sinks"))["sinks"] if row["sink"] == sink)

    if sink == "graphite":
        carbon.close()
    elif sink == "http":
        receiver.away = True
    else:
        for table in tables:
            table.touch()
    metlog.send(metlog.statsd, ["logins:1|c"])
    metlog.send(metlog.metlog, [json.dumps({"type": "t", "logger": "shop", "payload": "x"})])
    until("several attempts have failed", lambda: failures() >= 4, 60)
    if sink == "graphite":
        carbon.open()
    elif sink == "http":
        receiver.away = False
    else:
        for table in tables:
            table.unlink()
    until("the end is logged", lambda: f"{sink} is available again, after " in whole_log(metlog), 60)
    all_stored(metlog)
    assert whole_log(metlog).count(f"{sink} is not available") == 1, whole_log(metlog)


def test_a_receivers_outage_logs_its_start_and_its_end(start_metlog, tmp_path):
    for name in ["one", "two"]:
        rule = f'title = "{name}"\nsql = "select 1 as n"\n[alert]\nthreshold = "> 0"\n'
        (tmp_path / f"{name}.toml").write_text(rule)
    with Stub(lambda _: (503, {}, b"")) as hook:
        metlog = start_metlog(extra=f'[web]\nreports = "{tmp_path}"\n[alert]\nwebhook = "http://{hook.address}/"\n')
        until("several attempts have failed", lambda: len(hook.requests) >= 4, 60)
        hook.respond = lambda _: (200, {}, b"")
        until("the end is logged", lambda: "default takes notifications again, after " in whole_log(metlog), 60)
    assert whole_log(metlog).count("was not delivered") == 1, whole_log(metlog)
