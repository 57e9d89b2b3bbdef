"""Listeners that overwrite each other's paths in carbon are reported, and no others are."""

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
        assert code in (1, None) and f"with {other}, so they overwrite" in text and cure in text, text


def assert_quiet(metlog, codes=(0, 0, 0, None)):
    found = reports(metlog)
    assert not any("overwrite" in text for _, text in found) and tuple(code for code, _ in found) == codes, found


def test_listeners_with_one_file_are_reported_until_one_is_cured(start, carbon):
    first = start("a")
    assert_quiet(first)
    second = start("b", address=f"localhost:{carbon.port}", command="listen")
    assert_reported(first, "b")
    code, text = run(second, "status", "--json")
    assert code == 1 and "b shares its paths" in json.loads(text.splitlines()[0])["health"]["problems"][0]

    second.stop()
    assert_quiet(first)
    code, text = run(second, "check", "--online")
    assert code == 1 and "with a, so they overwrite" in text and CURE in text
    second.config.write_text(second.config.read_text().replace("[sink.graphite]\n", f"[sink.graphite]\n{BY_HOST}"))
    assert run(second, "check", "--online")[0] == 0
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
