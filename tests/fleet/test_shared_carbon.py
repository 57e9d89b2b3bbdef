"""Listeners that share their paths in carbon get a warning, and fail `status` if they send the same series."""

import json
import subprocess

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


def reports(metlog):
    """The exit code and text of each place that reports overwriting."""
    commands = [run(metlog, "status"), run(metlog, "status", "--fleet"), run(metlog, "check", "--online")]
    return [*commands, (None, metlog.get("/overview/pipeline").decode())]


def assert_reported(metlog, other, cure=CURE):
    for code, text in reports(metlog):
        assert code in (0, None) and f"with {other}, so they overwrite" in text and cure in text, text


def assert_quiet(metlog, codes=(0, 0, 0, None)):
    found = reports(metlog)
    assert not any("overwrite" in text for _, text in found) and tuple(code for code, _ in found) == codes, found


def test_listeners_with_one_file_are_reported_until_one_is_cured(start, carbon):
    first = start("a")
    assert_quiet(first)
    second = start("b", address=f"localhost:{carbon.port}", command="listen")
    assert_reported(first, "b")
    code, text = run(second, "status", "--json")
    assert code == 0 and "b shares its paths" in json.loads(text.splitlines()[0])["health"]["warnings"][-1]

    second.stop()
    assert_quiet(first)
    code, text = run(second, "check", "--online")
    assert code == 0 and "with a, so they overwrite" in text and CURE in text
    second.config.write_text(second.config.read_text().replace("[sink.graphite]\n", f"[sink.graphite]\n{BY_HOST}"))
    assert "overwrite" not in run(second, "check", "--online")[1]
    second.start()
    until("it is up", lambda: first.one("select count(*) from listeners where state = 'up'") == 2)
    assert_quiet(first)


@pytest.mark.parametrize(
    ("first", "second", "cure"),
    [
        ({"graphite": BY_HOST}, {"graphite": BY_HOST}, None),
        ({"graphite": SUMS}, {"graphite": SUMS}, None),
        ({"graphite": SUMS}, {}, CURE),
        ({"graphite": BY_HOST}, {"graphite": BY_HOST, "hostname": "a"}, "give each its own `listener.hostname`"),
    ],
)
def test_paths_are_compared_as_carbon_gets_them(start, first, second, cure):
    metlog = start("a", **first)
    start("b", **second, command="listen")
    if cure:
        assert_reported(metlog, "b", cure)
    else:
        assert_quiet(metlog)


def test_status_fails_only_for_a_series_that_both_send(start):
    first, second, apart = start("a"), start("b", command="listen"), start("c", graphite=BY_HOST)

    def send(lines_by_listener, rows):
        for metlog, lines in lines_by_listener:
            metlog.send(metlog.statsd, ["\n".join(lines)])
        until("the windows have closed", lambda: first.one("select count(*) from metrics") == rows)

    others = ["invoices:1|c", "logins:1|g", "logins:1|c|#zone:b"]
    send([(first, ["logins:1|c|#zone:a"]), (second, others), (apart, ["logins:1|c|#zone:a"])], 5)
    assert_reported(first, "b")
    send([(second, ["logins:1|c|#zone:a"])], 6)
    for code, text in [run(first, "status"), run(first, "status", "--fleet"), run(apart, "status", "--fleet")]:
        assert code == 1 and "a and b both send logins" in text, text
    assert run(apart, "status")[0] == 0


def test_a_shared_series_is_found_for_hosts_whose_names_have_numbers(start):
    """As text, the name with 10 is the smaller. By its numbers, it is the greater."""
    first, second = start("a", hostname="9-web"), start("b", hostname="10-web", command="listen")
    for metlog in (first, second):
        metlog.send(metlog.statsd, ["logins:1|c"])
    until("the windows have closed", lambda: first.one("select count(*) from metrics") == 2)
    code, text = run(first, "status")
    assert code == 1 and "both send logins" in text, text


def test_a_listener_that_replaces_a_killed_one_is_not_reported(start):
    start("a", command="listen").kill()
    # `status --fleet` fails because the first is down.
    assert_quiet(start("a"), codes=(0, 1, 0, None))


def test_the_loopback_of_another_host_is_another_carbon(start, tmp_path):
    metlog = start("a")
    own = json.loads((tmp_path / "warehouse/listeners/a.json").read_text())
    other = {key: own[key] for key in ["address", "oldest", "stopped"]} | {"name": "b", "instance": "b", "host": "b"}

    def announce(**more):
        (tmp_path / "b.json").write_text(json.dumps(other | more))
        (tmp_path / "b.json").rename(tmp_path / "warehouse/listeners/b.json")
        assert metlog.one("select state from listeners where name = 'b'") == "isolated"

    # An older announcement has no profile.
    announce()
    assert_quiet(metlog)
    profile = own["profile"] | {"hostname": "b"}
    announce(profile=profile)
    assert_reported(metlog, "b")
    profile["carbon"]["local"]["id"] = "another host"
    announce(profile=profile)
    assert_quiet(metlog)
