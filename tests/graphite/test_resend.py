"""`metlog resend` gives a carbon the paths and values that the listeners sent live."""

import datetime
import json
import os
import random
import re
import socket
import subprocess
import time
from pathlib import Path

import clock
import pytest
import requests
from carbon_cache import CarbonCache
from metlog_process import TRACE_ADDRESSES, Carbon, all_stored, free_port, until
from shifted_clock import LAST_MINUTE

IDLE_SECONDS = 3
BY_HOST = 'prefix = "hosts.{hostname}"\n'
READ_WHISPER = """
import json, pathlib, sys, whisper
found = []
for file in pathlib.Path(sys.argv[1]).rglob("*.wsp"):
    (start, _, step), values = whisper.fetch(str(file), int(sys.argv[2]))
    path = ".".join(file.relative_to(sys.argv[1]).with_suffix("").parts)
    found += [[path, start + nth * step, value] for nth, value in enumerate(values) if value is not None]
print(json.dumps(found))
"""


@pytest.fixture
def start(start_metlog, tmp_path):
    """Starts a listener of the test's warehouse, whose name differs from its host name."""

    def start(hostname, port, graphite=BY_HOST, fleet="", listener="", idle_seconds=IDLE_SECONDS, **options):
        sink = f'[sink.graphite]\naddress = "127.0.0.1:{port}"\nconfirm_after = "100ms"\n{graphite}'
        name = "of_" + re.sub(r"\W", "_", hostname)
        metlog = start_metlog(
            name=name,
            listener=f"hostname = {json.dumps(hostname)}\n{listener}",
            statsd=f'idle_after = "{idle_seconds}s"\n',
            extra=f'{sink}[fleet]\ntimeout = "30s"\n{fleet}',
            warehouse=tmp_path / "warehouse",
            **options,
        )
        if "enabled" not in fleet:
            until("the listener is announced", (tmp_path / f"warehouse/listeners/{name}.json").exists)
        return metlog

    return start


def rfc_3339(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat()


def resend(metlog, first, last, *arguments):
    times = ["--from", rfc_3339(first), "--to", rfc_3339(last)]
    command = [metlog.binary, "resend", "--config", metlog.config, *times, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


def resent(metlog, first, last, *arguments):
    """The points that an empty receiver gets."""
    carbon = Carbon()
    done = resend(metlog, first, last, "--address", f"127.0.0.1:{carbon.port}", *arguments)
    carbon.close()
    assert done.returncode == 0, done.stderr
    assert len(carbon.lines) == len(carbon.last()), "a point was sent twice"
    return carbon.last()


def workload(chance, now):
    """A few lines of every kind. Series skip windows, share paths, or always have their own time."""
    lines = []
    for _ in range(chance.randint(1, 8)):
        tags = chance.choice(["", "", "|#lang:c", "|#lang:c++", "|#flag,zone:é"])
        value = round(chance.uniform(0, 1000), 3)
        lines += chance.choice(
            [
                [f"logins:{value}|c|@0.3{tags}"],
                [f"pool:{chance.choice(['', '+', '-'])}{value}|g"],
                [f"depth:{value}|g{tags}"],
                [f"users:{chance.randrange(5)}|s{tags}" for _ in range(3)],
                [f"render:{chance.expovariate(0.01):.2f}|ms|@0.5{tags}" for _ in range(chance.randint(1, 30))],
                [f"orders:{chance.randint(1, 9)}|c{tags}|T{now - chance.randrange(3)}"],
            ]
        )
    return "\n".join(lines)


def is_own(path):
    """True for the statistics of statsd and of carbon, which the table lacks."""
    return ".statsd." in f".{path}" or path.startswith("carbon.")


def assert_same(again, live, first, last):
    """A listener on a busy machine may skip a window, for which `resend` has the points of idle series."""
    expected = {(path, at): value for (path, at), value in live.items() if first <= at <= last and not is_own(path)}
    assert expected and {key: again.get(key) for key in expected} == expected
    windows = {(host_of(path), at) for path, at in live if path.endswith(".numStats")}
    for path, at in again.keys() - expected.keys():
        assert first <= at <= last and (host_of(path), at) not in windows, f"{path} at {at} was never sent"
        assert any(path == its_path for its_path, _ in live), f"{path} was never sent"


def host_of(path):
    """Also in the name of a tagged series' file."""
    return re.search(r"hosts\.([^.]+)", path.replace("_DOT_", "."))[1]


def whisper_points(carbon, since):
    command = [carbon.programs / "python", "-c", READ_WHISPER, carbon.directory, str(since)]
    done = subprocess.run(command, capture_output=True, check=False)
    # A file that carbon is just creating cannot be read.
    return {(path, at): value for path, at, value in json.loads(done.stdout or "[]")}


def test_a_new_carbon_gets_what_the_first_got_live(start, tmp_path):
    chance = random.Random(0)
    live = CarbonCache(tmp_path / "live", "1s")
    new = CarbonCache(tmp_path / "new", "1s")
    for carbon in (live, new):
        with open(carbon.directory / "carbon.conf", "a") as settings:
            settings.write("TAG_HASH_FILENAMES = False\n")
    with live, new:
        otlp = free_port()
        # One listener stores nothing while the test runs.
        stored = start("web.1", live.ports["plaintext"], listener=f'otlp_http = "127.0.0.1:{otlp}"\n')
        unstored = start("web-2", live.ports["plaintext"], command="listen", roll="1h")
        first = int(clock.now()) - 5
        for _ in range(40):
            metlog = chance.choice([stored, unstored])
            lines = workload(chance, int(clock.now())).splitlines()
            # Carbon gets a value with its own time only when its segment is stored.
            metlog.send(metlog.statsd, ["\n".join(line for line in lines if metlog is stored or "|T" not in line)])
            time.sleep(chance.choice([0.05, 0.1, 0.6]))
        now = int(clock.now())
        point = {"startTimeUnixNano": f"{now - 1}000000000", "timeUnixNano": f"{now}000000000", "asInt": "5"}
        metric = {"name": "of_otlp", "sum": {"aggregationTemporality": 1, "isMonotonic": True, "dataPoints": [point]}}
        body = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}
        requests.post(f"http://127.0.0.1:{otlp}/v1/metrics", json=body, timeout=60).raise_for_status()
        all_stored(stored)
        assert stored.one("select sum(count) from metrics where name = 'of_otlp'") == 5
        last = now + IDLE_SECONDS + 2
        until("every series has ended", lambda: clock.now() > last + 2)
        assert unstored.ledger()["stored"] == 0

        expected = resent(stored, first, last)
        done = resend(stored, first, last, "--address", f"127.0.0.1:{new.ports['plaintext']}")
        assert done.returncode == 0 and f"Sent {len(expected):,} points" in done.stdout, done
        until("the new carbon has all", lambda: len(without_own(whisper_points(new, first - 1))) == len(expected), 120)
        again = without_own(whisper_points(new, first - 1))
        until_passes(lambda: assert_same(again, whisper_points(live, first - 1), first, last))
        assert {host_of(path) for path, _ in again} == {"web_1", "web-2"}


def without_own(points):
    return {(path, at): value for (path, at), value in points.items() if not is_own(path)}


def until_passes(check):
    """Carbon writes its files a while after it has read the points."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def test_any_part_of_a_merged_range_is_sent_as_it_was(start, clock):
    clock.set(LAST_MINUTE - 60)
    chance = random.Random(1)
    carbon = Carbon()
    metlog = start("it's", carbon.port, graphite=BY_HOST + "legacy_namespace = true\n")
    metlog.stop()
    metlog.config.write_text(metlog.config.read_text().replace("[90]", "[50, 99.9, -5]"))
    # The range spans two days.
    first = LAST_MINUTE + 52
    clock.set(first + 3)
    metlog.start()
    for _ in range(30):
        now = int(clock.now())
        metlog.send(metlog.statsd, [workload(chance, now)])
        time.sleep(chance.choice([0.05, 0.1, 0.7]))
    last = now + IDLE_SECONDS + 3
    until("every series has ended", lambda: clock.now() > last + 1)
    metlog.stop()
    carbon.close()
    # Only hours that have ended are merged.
    clock.set(last + 86_400)
    subprocess.run([metlog.binary, "compact", "--config", metlog.config], check=True, timeout=120)
    warehouse = Path(re.search(r'"file://(.*)"', metlog.config.read_text())[1])
    assert [file for file in warehouse.rglob("*.parquet") if "merged" in str(file) and "metrics" in file.parts]

    longer = ["--finest-retention", "2d"]
    assert_same(resent(metlog, first, last, *longer), carbon.last(), first, last)
    for _ in range(3):
        part = sorted(chance.choices(range(first + 5, now + 1), k=2))
        assert_same(resent(metlog, *part, *longer, "--listener", "of_it_s"), carbon.last(), *part)


def total(points, path):
    return sum(value for (its_path, _), value in points.items() if its_path == path)


def test_hosts_with_the_same_paths_must_be_chosen_or_combined(start):
    carbon = Carbon()
    first = int(clock.now()) - 60
    # Each has a carbon of its own.
    other = Carbon()
    listeners = {1: start("a", carbon.port, graphite=""), 10: start("b", other.port, graphite="")}
    for count, metlog in listeners.items():
        metlog.send(metlog.statsd, [f"n:{count}|c\nn:{100 * count}|c|T{first}"])
    until("both windows have closed", lambda: metlog.one("select sum(count) from metrics") == 1111)
    last = clock.now()
    done = resend(metlog, first, last)
    assert done.returncode == 2 and "the hosts a, b would get the same paths" in done.stderr
    for arguments, expected in [
        (["--listener", "a"], 101),
        (["--listener", "of_b"], 1010),
        (["--all-listeners"], 1111),
    ]:
        assert total(resent(metlog, first, last, *arguments), "stats.counters.n.count") == expected
    done = resend(metlog, first, last, "--listener", "c")
    assert done.returncode == 2 and "`c` is not known; hosts with metrics at that time: a, b" in done.stderr
    carbon.close()


def test_a_counter_with_and_without_timestamps_keeps_its_total(start):
    carbon = Carbon()
    metlog = start("a", carbon.port, idle_seconds=300)
    first = clock.now() - 5
    path = "hosts.a.stats.counters.n.count"
    metlog.send(metlog.statsd, ["n:10|c"])
    until("carbon has the window", lambda: total(carbon.last(), path) == 10)
    metlog.send(metlog.statsd, [f"n:1|c|T{int(clock.now())}"])
    until("carbon has both counts", lambda: total(carbon.last(), path) == 11)
    last = clock.now()
    until("the last window is surely closed", lambda: clock.now() > last + 2)
    done = resend(metlog, first, last)
    assert done.returncode == 0 and "both with and without `|T`" in done.stderr, done
    assert total(carbon.last(), path) == 11
    carbon.close()


def test_a_timestamp_long_before_the_range_is_warned_of(start):
    carbon = Carbon()
    metlog = start("a", carbon.port, idle_seconds=300)
    first = clock.now() - 5
    path = "hosts.a.stats.counters.n.count"
    metlog.send(metlog.statsd, ["n:10|c"])
    until("carbon has the window", lambda: total(carbon.last(), path) == 10)
    metlog.send(metlog.statsd, [f"n:500|c|T{int(first) - 3600}"])
    until("carbon has both counts", lambda: total(carbon.last(), path) == 510)
    done = resend(metlog, first, clock.now())
    assert done.returncode == 0 and "both with and without `|T`" in done.stderr, done
    carbon.close()


def test_an_aggregator_gets_nothing_unless_forced(start):
    carbon = Carbon()
    metlog = start("a", carbon.port, graphite="running_totals = false\n")
    first = clock.now() - 5

    def added():
        return sum(float(line.split()[1]) for line in carbon.lines if line.startswith("stats.counters.n.count "))

    metlog.send(metlog.statsd, ["n:7|c"])
    until("the aggregator has the count", lambda: added() == 7)
    for arguments in [[], ["--address", f"127.0.0.1:{carbon.port}"]]:
        done = resend(metlog, first, clock.now(), *arguments)
        assert done.returncode == 2 and "twice" in done.stderr and added() == 7
    assert total(resent(metlog, first, clock.now()), "stats.counters.n.count") == 7
    assert resend(metlog, first, clock.now(), "--force").returncode == 0 and added() == 14
    carbon.close()


def test_an_aggregators_sums_are_restored_from_exactly_the_hosts_that_feed_it(start):
    aggregator = Carbon()
    first = clock.now() - 5
    sums = "running_totals = false\n"
    for name, graphite, count in [("other", f'{sums}prefix = "dc2"\n', 100), ("a", sums, 1), ("b", sums, 10)]:
        metlog = start(name, aggregator.port, graphite=graphite)
        metlog.send(metlog.statsd, [f"n:{count}|c"])
    until("the windows have closed", lambda: metlog.one("select sum(count) from metrics") == 111)
    last = clock.now()
    assert total(resent(metlog, first, last, "--all-listeners"), "stats.counters.n.count") == 11
    assert clock.now() > last + 6, "the aggregator could still have replaced the restored sums"
    cache = Carbon()
    to_cache = ["--address", f"127.0.0.1:{cache.port}"]
    for arguments in [["--force"], to_cache]:
        done = resend(metlog, first, last, "--listener", "b", *arguments)
        assert done.returncode == 2 and "would replace its sums by ones without a:" in done.stderr, done
    assert not cache.lines
    done = resend(metlog, first, last, "--all-listeners", *to_cache)
    assert done.returncode == 0 and "combining the hosts a, b" in done.stderr and "warning" not in done.stderr, done
    cache.close()
    aggregator.close()


def test_a_sum_of_one_host_is_restored_with_a_warning(start):
    """First the warehouse has no other host, and then it has one with another aggregator."""
    aggregator, other_aggregator, cache = Carbon(), Carbon(), Carbon()
    sums = f'running_totals = false\ncache_address = "127.0.0.1:{cache.port}"\n'
    first = clock.now() - 5
    metlog = start("a", aggregator.port, graphite=sums)
    metlog.send(metlog.statsd, ["n:4|c"])
    until("the window has closed", lambda: metlog.one("select sum(count) from metrics") == 4)
    done = resend(metlog, first, clock.now(), "--all-listeners")
    assert done.returncode == 0 and "warning: this warehouse has only the host a " in done.stderr, done

    other = start("b", other_aggregator.port, graphite=sums)
    other.send(other.statsd, ["n:36|c"])
    until("the window has closed", lambda: other.one("select sum(count) from metrics") == 40)
    done = resend(metlog, first, clock.now(), "--listener", "a")
    assert done.returncode == 0 and "that send to another address: b." in done.stderr, done
    assert total(cache.last(), "stats.counters.n.count") == 4
    for carbon in (aggregator, other_aggregator, cache):
        carbon.close()


@pytest.mark.parametrize("prefix", ["", "dc2"])
def test_a_dead_host_holds_back_only_the_sums_that_it_has_a_share_in(start, tmp_path, prefix):
    aggregator, cache = Carbon(), Carbon()
    sums = f'running_totals = false\ncache_address = "127.0.0.1:{cache.port}"\n'
    first = clock.now() - 5
    metlog = start("a", aggregator.port, graphite=sums)
    dead = start("b", aggregator.port, graphite=f'{sums}prefix = "{prefix}"\n', command="listen", roll="1h")
    metlog.send(metlog.statsd, ["n:4|c"])
    dead.send(dead.statsd, ["n:36|c"])
    announcement = tmp_path / "warehouse/listeners/of_b.json"
    until("it announces the count", lambda: json.loads(announcement.read_text())["ledger"]["held"])
    until("the window has closed", lambda: metlog.one("select sum(count) from metrics where hostname = 'a'") == 4)
    dead.kill()
    last = clock.now()
    done = resend(metlog, first, last, "--all-listeners")
    if prefix:
        assert done.returncode == 0, done
    else:
        assert done.returncode == 1 and "--force" in done.stderr and not cache.lines, done
        resend(metlog, first, last, "--all-listeners", "--force")
    assert total(cache.last(), "stats.counters.n.count") == 4
    cache.close()
    aggregator.close()


def test_a_range_beyond_the_finest_retention_is_refused(start):
    metlog = start("a", free_port())
    now = int(clock.now())
    metlog.send(metlog.statsd, [f"n:1|c|T{now - 7 * 3600}"])
    all_stored(metlog)
    carbon = Carbon()
    to_carbon = ["--address", f"127.0.0.1:{carbon.port}"]
    for seconds, arguments in [(8 * 3600, []), (6 * 3600 - 60, []), (7200, ["--finest-retention", "1h"])]:
        done = resend(metlog, now - seconds, now, *to_carbon, *arguments)
        assert done.returncode == 2 and "beyond carbon's finest retention" in done.stderr, done
    carbon.close()
    assert not carbon.lines
    assert not resent(metlog, now - 4 * 3600, now - 60)
    assert (
        total(resent(metlog, now - 8 * 3600, now - 60, "--finest-retention", "1d"), "hosts.a.stats.counters.n.count")
        == 1
    )
    metlog.config.write_text(metlog.config.read_text().replace(BY_HOST, f'{BY_HOST}finest_retention = "1d"\n'))
    assert total(resent(metlog, now - 8 * 3600, now - 60), "hosts.a.stats.counters.n.count") == 1


@pytest.mark.parametrize("is_killed", [True, False])
def test_rows_that_cannot_be_read_are_reported_and_not_replaced_by_zeros(start, tmp_path, is_killed):
    """The listener is down, or else outside the fleet."""
    carbon = Carbon()
    metlog = start("a", carbon.port, fleet="" if is_killed else "enabled = false\n", roll="1h", idle_seconds=300)
    first = clock.now() - 5
    path = "hosts.a.stats.counters.n.count"
    metlog.send(metlog.statsd, ["n:1|c"])
    until("carbon has the first count", lambda: total(carbon.last(), path) == 1)
    metlog.stop()
    metlog.start()
    metlog.send(metlog.statsd, ["n:10|c"])
    until("carbon has the second count", lambda: total(carbon.last(), path) == 11)
    if is_killed:
        announcement = tmp_path / "warehouse/listeners/of_a.json"
        until("it announces the count", lambda: json.loads(announcement.read_text())["ledger"]["held"])
        metlog.kill()
    done = resend(metlog, first, clock.now())
    assert done.returncode == 1 and "may be missing" in done.stderr, done
    assert total(carbon.last(), path) == 11
    carbon.close()


def test_mistakes_are_named(start):
    metlog = start("a", free_port())
    now = clock.now()
    metlog.send(metlog.statsd, ["n:1|c"])
    until("the window has closed", lambda: metlog.one("select sum(count) from metrics") == 1)
    for times, arguments, code, message in [
        ((now, now - 10), [], 2, "--from is later than --to"),
        ((now, now), ["--address", "carbon"], 2, "expected a host and a port"),
        ((now, now), ["--finest-retention", "long"], 2, "expected a duration"),
        ((now, now), ["--warehouse", "file:///no/such/warehouse"], 1, "there is no warehouse in"),
        ((now - 10, now + 10), [], 1, "refused"),
    ]:
        done = resend(metlog, *times, *arguments)
        assert done.returncode == code and message in done.stderr, done


def test_the_command_that_status_prints_repairs_carbon(binary, tmp_path):
    """The listener has relative paths, and a directory and a host name that a shell must not split."""
    directory = tmp_path / "it's $HOME"
    directory.mkdir()
    carbon = CarbonCache(tmp_path / "carbon", "1s")
    port = carbon.ports["plaintext"]
    statsd = free_port(socket.SOCK_DGRAM)
    server = f"127.0.0.1:{free_port()}"
    unused = "".join(f'{key} = ""\n' for key in TRACE_ADDRESSES)
    (directory / "metlog.toml").write_text(
        f'[listener]\nhostname = "a b"\nmetlog = "127.0.0.1:0"\nstatsd = "127.0.0.1:{statsd}"\n{unused}'
        f'[statsd]\nflush_interval = "1s"\nidle_after = "1s"\n[query]\nlisten = "{server}"\n'
        f'[sink.graphite]\naddress = "127.0.0.1:{port}"\nconfirm_after = "100ms"\n{BY_HOST}'
    )

    def printed():
        status = subprocess.run([binary, "status", "--server", server], capture_output=True, text=True, check=False)
        return re.search(r"`(metlog resend .*?)`", status.stdout)

    listen = [binary, "listen", "--config", "metlog.toml"]
    with subprocess.Popen(listen, cwd=directory, stdout=subprocess.PIPE, text=True) as metlog:
        try:
            # A receiver that never closes a connection confirms nothing. This one also loses what it gets.
            with socket.create_server(("127.0.0.1", port)), socket.socket(type=socket.SOCK_DGRAM) as client:
                named = next(line for line in metlog.stdout if line.startswith("  graphite"))
                assert named.split() == f"graphite 127.0.0.1:{port} paths begin with hosts.a_b.stats".split()
                client.sendto(b"n:7|c", ("127.0.0.1", statsd))
                command = until("status prints the command", printed, 120)[1]
                # The listener must not repair carbon itself.
                metlog.terminate()
                assert metlog.wait(120) == 0
        finally:
            metlog.kill()
    with carbon:
        path = {"PATH": f"{Path(binary).parent}:{os.environ['PATH']}"}
        subprocess.run(["sh", "-c", command], cwd=tmp_path, env=os.environ | path, check=True, timeout=120)
        points = until("carbon has the count", lambda: carbon.points("hosts.a_b.stats.counters.n.count"), 60)
    assert list(points.values()) == [7]
