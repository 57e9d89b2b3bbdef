"""A listener refuses to start beside one with the same paths in carbon. `status` finds those that could not tell."""

import json
import subprocess
import threading

import pytest
from metlog_process import Carbon, until

CURE = "put {hostname} into `sink.graphite.prefix`"
BY_HOST = 'prefix = "hosts.{hostname}"\n'
SUMS = "running_totals = false\n"


@pytest.fixture
def carbon():
    carbon = Carbon()
    yield carbon
    carbon.close()


@pytest.fixture
def start(start_metlog, carbon, tmp_path):
    """Starts a listener of the test's warehouse."""

    def start(name, graphite="", hostname=None, address=f"127.0.0.1:{carbon.port}", **options):
        announced = len(list(tmp_path.glob("warehouse/listeners/*.json")))
        metlog = start_metlog(
            name=name,
            listener=f'hostname = "{hostname or name}"\n',
            extra=f'[sink.graphite]\naddress = "{address}"\nconfirm_after = "100ms"\n{graphite}'
            '[fleet]\ntimeout = "30s"\n',
            warehouse=tmp_path / "warehouse",
            **options,
        )
        until("it is announced", lambda: len(list(tmp_path.glob("warehouse/listeners/*.json"))) > announced)
        return metlog

    return start


def run(metlog, *arguments):
    command = [metlog.binary, *arguments, "--config", metlog.config]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    return done.returncode, done.stdout + done.stderr


def assert_quiet(metlog, codes=(0, 0, 0)):
    found = [run(metlog, "status"), run(metlog, "status", "--fleet"), run(metlog, "check", "--online")]
    assert not any("overwrite" in text for _, text in found) and tuple(code for code, _ in found) == codes, found


def refusal(start, *arguments, **options):
    with pytest.raises(AssertionError, match="metlog ended with 2") as refused:
        start(*arguments, **options)
    assert "sink.graphite.prefix" in str(refused.value)
    return str(refused.value)


def test_a_second_listener_with_the_same_file_refuses_until_it_has_a_prefix(start, carbon):
    first = start("a")
    assert CURE in refusal(start, "b", address=f"localhost:{carbon.port}", command="listen")
    assert_quiet(first)

    second = start("b", graphite=BY_HOST, command="listen")
    assert_quiet(first)
    second.stop()
    second.config.write_text(second.config.read_text().replace(BY_HOST, ""))
    code, text = run(second, "check", "--online")
    assert code == 1 and "with a, so they overwrite" in text and CURE in text


def test_listeners_of_one_host_need_no_common_warehouse_to_refuse(start_metlog, carbon):
    start_metlog(carbon=carbon, command="listen")
    assert "another listener on this host" in refusal(start_metlog, carbon=carbon, command="listen")


def kept(value):
    return f'keep_tags = ["env"]\n[listener.fields]\nenv = "{value}"\n'


@pytest.mark.parametrize(
    ("first", "second", "cure"),
    [
        ({"graphite": BY_HOST}, {"graphite": BY_HOST}, None),
        ({"graphite": SUMS}, {"graphite": SUMS}, None),
        ({"graphite": kept("a")}, {"graphite": kept("b")}, None),
        ({"graphite": kept("a")}, {"graphite": kept("a")}, CURE),
        ({"graphite": SUMS}, {}, "with a, so they overwrite"),
        ({"graphite": BY_HOST}, {"graphite": BY_HOST, "hostname": "a"}, "give each its own `listener.hostname`"),
    ],
)
def test_paths_are_compared_as_carbon_gets_them(start, first, second, cure):
    metlog = start("a", **first)
    if cure:
        assert cure in refusal(start, "b", **second, command="listen")
    else:
        start("b", **second, command="listen")
    assert_quiet(metlog)


def test_a_restart_or_a_replacement_is_no_second_host(start):
    first = start("a", command="listen")
    for end in (first.stop, first.kill):
        end()
        first.start()
    first.kill()
    # `status --fleet` fails because the first is down.
    assert_quiet(start("b"), codes=(0, 1, 0))


@pytest.fixture
def announce(start, tmp_path):
    """Announces a listener `a` on another host, which cannot be called. Its `profile` may be changed."""
    start("a", command="listen").stop()
    file = tmp_path / "warehouse/listeners/a.json"
    own = json.loads(file.read_text())
    other = {key: own[key] for key in ["name", "address", "oldest", "profile"]}
    other |= {"instance": "a", "host": "elsewhere", "stopped": False}

    def announce():
        (tmp_path / "a.json").write_text(json.dumps(other))
        (tmp_path / "a.json").rename(file)

    announce.profile = other["profile"]
    announce()
    return announce


@pytest.fixture
def heartbeats(announce):
    """Keeps announcing that listener."""
    has_ended = threading.Event()

    def beat():
        while not has_ended.wait(0.2):
            announce()

    thread = threading.Thread(target=beat)
    thread.start()
    yield
    has_ended.set()
    thread.join()


def test_a_host_that_cannot_be_called_counts_while_it_announces_itself(start, heartbeats):
    assert "with a, so they overwrite" in refusal(start, "b", command="listen")
    # Its own replacement may start before it has ended.
    start("a", command="listen")


def test_a_killed_host_that_cannot_be_called_does_not_count(start, announce):
    start("b", command="listen")


def test_the_loopback_of_another_host_is_another_carbon(start, announce, heartbeats):
    announce.profile["carbon"]["local"]["id"] = "another host"
    announce()
    assert_quiet(start("b"))


@pytest.mark.parametrize("hostnames", [("a", "b"), ("9-web", "10-web")])
def test_status_finds_listeners_that_could_not_tell_and_fails_for_a_series_that_both_send(start, hostnames):
    """A listener whose paths name its host asks no fleet, and one for an aggregator claims no paths on its host."""
    first = start("a", hostname=hostnames[0], graphite=f'prefix = "{hostnames[1]}"\n')
    second = start("b", hostname=hostnames[1], graphite='prefix = "{hostname}"\n' + SUMS, command="listen")
    apart = start("c", graphite=BY_HOST)

    def send(lines_by_listener, rows):
        for metlog, lines in lines_by_listener:
            metlog.send(metlog.statsd, ["\n".join(lines)])
        until("the windows have closed", lambda: first.one("select count(*) from metrics") == rows)

    others = ["invoices:1|c", "logins:1|g", "logins:1|c|#zone:b"]
    send([(first, ["logins:1|c|#zone:a"]), (second, others), (apart, ["logins:1|c|#zone:a"])], 5)
    for code, text in [run(first, "status"), run(first, "status", "--fleet")]:
        assert code == 0 and "with b, so they overwrite" in text and CURE in text, text
    assert "with b, so they overwrite" in first.get("/overview/pipeline").decode()

    send([(second, ["logins:1|c|#zone:a"])], 6)
    for code, text in [run(first, "status"), run(first, "status", "--fleet"), run(apart, "status", "--fleet")]:
        assert code == 1 and "both send logins" in text, text
    assert run(apart, "status")[0] == 0
