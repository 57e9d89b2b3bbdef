"""`check` and a start agree on the configurations of 0.1.1, so that nobody learns of a refusal by a restart."""

import contextlib
import re
import socket
import subprocess
from pathlib import Path

import pytest
from metlog_process import TRACE_ADDRESSES, Carbon, command_line, free_port, until

FIXTURES = Path(__file__).parent / "fixtures/configurations"
# The keys that each file is refused for.
REFUSED = {
    "example": ["privacy.hosts_have_rules", "fleet.send_token"],
    "rules": ["rules[0].sees_syslog_text"],
    "interval": ["statsd.flush_interval"],
    "scrape": ["listener.scrape[0]"],
    "kafka": ["sink.kafka"],
    "wildcard": ["listener.statsd"],
    "statsd": [],
    "privacy": [],
}
REMOVED = ("example", "rules")


@pytest.fixture
def carbon():
    with contextlib.closing(Carbon()) as carbon:
        yield carbon


@pytest.fixture(params=["metlog", "metlog-agent"])
def program(request, binary):
    return Path(binary).with_name(request.param)


def configuration(folder, text, **ports):
    """Writes a file whose addresses are all on loopback, with free ports. `$NAME` in the text stands for a port."""
    ports = {"UDP": free_port(socket.SOCK_DGRAM), "TCP": free_port()} | ports
    text = re.sub(r"\$([A-Z]+)", lambda found: str(ports[found[1]]), text)
    addresses = {"listener": dict.fromkeys(TRACE_ADDRESSES, "") | dict.fromkeys(["metlog", "statsd"], "127.0.0.1:0")}
    for table, keys in (addresses | {"query": {"listen": "127.0.0.1:0"}}).items():
        text += "" if f"[{table}]\n" in text else f"[{table}]\n"
        lines = "".join(f'{key} = "{value}"\n' for key, value in keys.items() if f"\n{key} = " not in text)
        text = text.replace(f"[{table}]\n", f"[{table}]\n{lines}", 1)

    folder.mkdir(exist_ok=True)
    (folder / "metlog.toml").write_text(f'data = "{folder}/data"\n{text}')
    return folder / "metlog.toml"


def check(program, file, *flags):
    command = [program, "check", *flags, "--config", file]
    done = subprocess.run(command, cwd=file.parent, capture_output=True, text=True, timeout=120, check=False)
    return done.returncode, done.stderr


@contextlib.contextmanager
def started(program, file):
    """Yields `None` while the process runs, or else what it said as it ended."""
    log = file.with_suffix(".log")
    command = command_line(program, "up" if program.name == "metlog" else "listen", file)
    with log.open("w") as output, subprocess.Popen(command, cwd=file.parent, stdout=output, stderr=output) as process:
        try:
            until("it starts or ends", lambda: process.poll() is not None or "metlog is up" in log.read_text(), 60)
            yield None if process.poll() is None else log.read_text()
        finally:
            process.kill()


@pytest.mark.parametrize("name", REFUSED)
def test_a_file_starts_exactly_if_it_passes_the_check(program, tmp_path, carbon, name):
    file = configuration(tmp_path, (FIXTURES / f"{name}.toml").read_text(), CARBON=carbon.port)
    code, said = check(program, file)
    with started(program, file) as refusal:
        assert (code, bool(refusal)) == ((2, True) if REFUSED[name] else (0, False)), (said, refusal)
    assert all(key in said and key in refusal for key in REFUSED[name]), (said, refusal)


@pytest.mark.parametrize("name", REMOVED)
def test_a_file_starts_once_the_lines_that_the_check_names_are_removed(program, tmp_path, name):
    file = configuration(tmp_path, (FIXTURES / f"{name}.toml").read_text())
    named = re.findall(r"metlog\.toml:(\d+):.*remove this line", check(program, file)[1])
    assert len(named) == len(REFUSED[name])

    lines = enumerate(file.read_text().splitlines(keepends=True), 1)
    file.write_text("".join(line for number, line in lines if str(number) not in named))
    assert check(program, file)[0] == 0
    with started(program, file) as refusal:
        assert not refusal


def test_the_check_finds_a_neighbour_with_the_same_paths_and_another_warehouse(program, tmp_path, carbon):
    text = (FIXTURES / "statsd.toml").read_text()
    first, second = (configuration(tmp_path / name, text, CARBON=carbon.port) for name in "ab")
    copy = first.with_name("edited.toml")
    copy.write_text(first.read_text())

    with started(program, first) as refusal:
        assert not refusal
        assert [check(program, file, "--online")[0] for file in (first, copy)] == [0, 0]
        code, said = check(program, second, "--online")
        with started(program, second) as refusal:
            assert code == 1 and all("another listener on this host" in text for text in (said, refusal))
    assert check(program, second, "--online")[0] == 0


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ('[listener.tls]\ncertificate = "none.pem"\nkey = "none.pem"\n', "listener.tls"),
        ('[access.tls]\ncertificate = "none.pem"\nkey = "none.pem"\n', "access.tls"),
        ('[fleet.tls]\nca = "none.pem"\n', "fleet.tls"),
        ('[sampling]\nstrategies = "none.json"\n', "sampling.strategies"),
    ],
)
def test_the_online_check_fails_for_a_missing_file_that_a_start_needs(program, tmp_path, text, key):
    file = configuration(tmp_path, text)
    with started(program, file) as refusal:
        assert key in refusal
    code, said = check(program, file, "--online")
    assert code == 1 and key in said
    # Without `--online`, the file may be for another host.
    assert check(program, file)[0] == 0


def test_the_check_says_that_a_small_budget_is_only_for_a_listener(binary, tmp_path):
    file = configuration(tmp_path, '[limits]\nmemory = "64MiB"\n')
    with started(Path(binary), file) as refusal:
        assert "limits.memory is 64MiB" in refusal
    summary = subprocess.check_output([binary, "check", "--config", file], text=True, timeout=120)
    assert "`metlog up` and `metlog serve` will not start: limits.memory is 64MiB" in summary
