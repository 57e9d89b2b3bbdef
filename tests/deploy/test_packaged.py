"""The programs, with the command and the variables that the image or a unit gives them, and with a user's own file.

Paths move below the test's directory, and ports by a free offset. The stage `deploy` runs the real image and units.
"""

import contextlib
import json
import os
import re
import select
import shlex
import socket
import subprocess
import tomllib
from pathlib import Path

import pyarrow.parquet
import pytest
import requests
from clock import variables as clock_variables
from manual_reader import ADDRESS, ROOT, default_ports, reserve_offset
from metlog_process import until
from s3_server import CREDENTIALS

# Stands for a container's own address: what is sent there reaches 0.0.0.0, but not 127.0.0.1.
OUTSIDE = "127.0.0.2"
RETENTION = '[warehouse.retention]\nmessages = "30d"\n'
# The token is "abc".
TOKEN = '[[access.tokens]]\nname = "me"\nsha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"\n'
IMAGE_FILE = (ROOT / "docker/image/metlog.toml").read_text()
MANUAL_FILES = {"documented": (ROOT / "docker/metlog.toml").read_text()} | {
    f"{page.stem}-{number}": text
    for page in sorted((ROOT / "docs").rglob("*.md"))
    for number, text in enumerate(re.findall(r"(?ms)^```toml\n(# metlog\.toml\n.*?)^```", page.read_text()))
}


def command_and_variables(package):
    """`package` is a unit, or a target of the Dockerfile."""
    if package.endswith(".service"):
        unit = (ROOT / "docker/debian" / package).read_text()
        assert "\nType=notify\n" in unit
        command = shlex.split(re.search(r"(?m)^ExecStart=(.*)", unit)[1])
        assignments = re.findall(r"(?m)^Environment=(.*)", unit)
    else:
        stages = dict(re.findall(r"(?ms)^FROM \S+ AS (\S+)\n(.*?)(?=^FROM )", (ROOT / "docker/Dockerfile").read_text()))
        parts = re.findall(r"(?m)^(?:ENTRYPOINT|CMD) (.*)", stages[package])
        command = [word for part in parts for word in json.loads(part)]
        assignments = re.findall(r"(?m)^ENV (.*)", stages["base"])
    return command, dict(word.split("=", 1) for line in assignments for word in shlex.split(line))


class Host:
    """A directory that stands for `/`, and a service manager for one process."""

    def __init__(self, binary, root, stack):
        self.binary = binary
        self.root = root
        self.process = None
        self.volume = root / "var/lib/metlog"
        self.file = root / "etc/metlog/metlog.toml"
        self.volume.mkdir(parents=True)
        self.file.parent.mkdir(parents=True)
        ports = {int(port) for text in MANUAL_FILES.values() for port in ADDRESS.findall(text)}
        self.offset = reserve_offset(default_ports() | {port for port in ports if port < 15_000}, stack)
        self.manager = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self.manager.bind(f"\0metlog-test-manager-{self.offset}")
        stack.callback(self.kill)

    def moved(self, text):
        text = ADDRESS.sub(lambda port: str(int(port[0]) + self.offset) if port[0] != "0" else "0", text)
        text = re.sub(r"/(etc|var|srv)/", lambda path: f"{self.root}{path[0]}", text)
        return text.replace("/usr/bin", str(Path(self.binary).parent))

    def tries(self, package, text, *, wrapper=(), subcommand="up", **variables):
        """Whether the program reports that it is ready, instead of exiting."""
        self.kill()
        self.file.write_text(self.moved(text))
        command, defaults = command_and_variables(package)
        command = [subcommand if word == "up" else self.moved(word) for word in command]
        if "mesh" not in command:
            command.append(f"--listen-offset={self.offset}")
        environment = {name: self.moved(value) for name, value in defaults.items()} | clock_variables() | CREDENTIALS
        environment["NOTIFY_SOCKET"] = f"@metlog-test-manager-{self.offset}"
        # Without `journalctl`, no test reads this machine's journal.
        environment["PATH"] = os.environ["PATH"] if wrapper else str(self.root)
        with open(self.root / "log", "w") as log:
            self.process = subprocess.Popen(
                [*wrapper, *command], cwd=self.volume, env=environment | variables, stdout=log, stderr=log
            )
        until("metlog is ready or exits", lambda: self.has_notice() or self.process.poll() is not None, 120)
        return self.has_notice() and self.manager.recv(100) == b"READY=1\n"

    def has_notice(self):
        return bool(select.select([self.manager], [], [], 0)[0])

    def start(self, package, text, **options):
        assert self.tries(package, text, **options), self.log()

    def log(self):
        return (self.root / "log").read_text()

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def send(self, text, port, address="127.0.0.1"):
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.sendto(text.encode(), (address, port + self.offset))

    def journal(self, payload, address="127.0.0.1", data="."):
        """Sends a message, and waits until it is in the journal of this directory within the volume."""
        self.send(json.dumps({"type": "note", "logger": "shop", "payload": payload}), 5565, address)

        def has_it():
            with contextlib.suppress(FileNotFoundError):
                return any(payload.encode() in file.read_bytes() for file in (self.volume / data).glob("journal/*"))

        until(f"{payload} is in the journal", has_it)

    def run(self, *arguments):
        command = [self.binary, *arguments, f"--server=127.0.0.1:{5580 + self.offset}"]
        return subprocess.check_output(command, text=True)

    def column(self, query):
        return self.run("query", "--format=csv", query).split()[1:]

    def payloads(self):
        return self.column("select payload from messages order by 1")

    def status_from_outside(self):
        with contextlib.suppress(requests.ConnectionError), requests.Session() as session:
            session.trust_env = False
            return session.get(f"http://{OUTSIDE}:{5580 + self.offset}/api/ledger", timeout=60).status_code


@pytest.fixture
def host(binary, tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield Host(binary, tmp_path_factory.mktemp("host"), stack)


@pytest.mark.parametrize(("package", "address"), [("server", OUTSIDE), ("metlog.service", "127.0.0.1")])
@pytest.mark.parametrize("name", MANUAL_FILES)
def test_with_each_file_of_the_manual_a_message_lands_in_the_volume(host, name, package, address):
    text = MANUAL_FILES[name]
    store = tomllib.loads(text).get("sink", {}).get("parquet", {})
    is_local = store.get("url", "file:").startswith("file:")
    assert is_local or store["options"]["endpoint"].startswith("http://127.0.0.1:")
    host.start(package, text)
    host.journal("from-outside", address)
    if "url" not in store:
        host.process.terminate()
        [stored] = until("it is stored", lambda: list(host.volume.glob("warehouse/messages/**/*.parquet")), 60)
        assert pyarrow.parquet.ParquetFile(stored).read()["payload"].to_pylist() == ["from-outside"]


@pytest.mark.parametrize(("package", "ip"), [("agent", "0.0.0.0"), ("metlog-agent.service", "127.0.0.1")])
def test_a_file_changes_only_what_it_names(host, package, ip):
    host.start(package, '[listener]\nstatsd = "127.0.0.1:8125"\nmetlog_unix = "own.sock"\n')
    host.journal("hello")
    until("the start text is printed", lambda: "  warehouse " in host.log())
    addresses = dict(re.findall(r"(?m)^  (\w+) +([\d.]+):\d+$", host.log()))
    assert addresses.pop("statsd") == "127.0.0.1"
    assert {"metlog", "otlp_http", "jaeger_compact"} < set(addresses) and set(addresses.values()) == {ip}
    assert (host.volume / "own.sock").stat().st_mode & 0o777 == 0o666


def test_a_socket_with_a_group_stays_closed_to_others(host):
    host.start("agent", f'[listener]\nmetlog_unix = "own.sock"\nunix_group = "{os.getgid()}"\n')
    assert (host.volume / "own.sock").stat().st_mode & 0o777 == 0o660


@pytest.mark.parametrize(
    ("text", "insecure", "status"),
    [
        (IMAGE_FILE, "", 200),
        (RETENTION, "true", 200),
        (TOKEN, "", 401),
        (TOKEN, "true", 401),
        (RETENTION, "", None),
        ("access.insecure = false", "true", None),
    ],
)
def test_queries_leave_the_loopback_only_if_access_allows_it(host, text, insecure, status):
    host.start("server", text, METLOG_INSECURE=insecure)
    assert host.status_from_outside() == status
    if status != 401:
        assert ("query.listen: only on loopback" in host.run("status")) == (status is None)


def test_a_reload_cannot_leave_the_default_address_unprotected(host):
    host.start("server", TOKEN)
    host.file.write_text(RETENTION)
    done = subprocess.run([host.binary, "reload", "--config", host.file], capture_output=True, text=True)
    assert done.returncode == 2 and "query.listen" in done.stderr
    assert host.status_from_outside() == 401


@pytest.mark.parametrize("package", ["server", "metlog.service"])
@pytest.mark.parametrize("history", [["."], ["data"], [".", "data"], ["data", "."]])
def test_an_upgrade_keeps_the_data_directory_that_was_in_use(host, package, history):
    """Without the variable, the packaged file put the data into the volume itself, and a user's file into `data`."""
    for data in history:
        host.start(package, 'data = "/var/lib/metlog"' if data == "." else RETENTION, METLOG_DATA="")
        host.journal(f"written-in-{data}", data=data)
    # A copy of the volume may have any times.
    os.utime(host.volume / history[0] / "journal")
    host.start(package, RETENTION)
    assert host.payloads() == [f"written-in-{history[-1]}"]
    assert ("is a data directory too" in host.run("status")) == (len(history) > 1)


def test_a_relative_path_that_hides_the_volumes_rows_is_named(host):
    host.start("agent", IMAGE_FILE)
    host.start("agent", 'data = "data"')
    assert f"{host.volume} is a data directory too" in host.run("status")
    host.start("agent", 'data = "/var/lib/metlog/data"')
    assert "is a data directory too" not in host.run("status")


def test_recover_creates_no_data_directory(binary, tmp_path):
    said = subprocess.check_output([binary, "recover"], cwd=tmp_path, stderr=subprocess.STDOUT, text=True)
    assert f"{tmp_path}/data does not exist" in said and not any(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("has_run", "hostname", "name"),
    [(True, "web-1", "metlog"), (False, "7c41e0b9a2d3", "metlog"), (False, "web-1", "web_1")],
)
def test_a_container_keeps_its_listener_name(host, has_run, hostname, name):
    if has_run:
        host.start("agent", IMAGE_FILE)
    host.start("agent", f'listener.hostname = "{hostname}"')
    assert json.loads((host.volume / "owner.json").read_text())["name"] == name


def test_a_new_host_name_applies_to_a_window_without_values(host, clock):
    settings = 'statsd = { flush_interval = "1h", idle_after = "1h" }\nlistener.hostname = '
    host.start("server", settings + '"first"')
    host.start("server", settings + '"second"')
    host.send("logins:1|c", 8125)
    until("the count has arrived", lambda: json.loads(host.run("status", "--json"))["ledger"]["received"])
    # The journal has the count once it has a later message.
    host.journal("later")
    host.start("server", settings + '"third"')
    host.kill()
    clock.set(clock.now() + 3600)
    host.start("server", settings + '"third"')
    hosts = "select hostname from metrics where name = 'logins'"
    assert until("the count is in SQL", lambda: host.column(hosts)) == ["second"]


@pytest.mark.parametrize("name", ["METLOG_BIND", "METLOG_INSECURE", "METLOG_UNIX_MODE", "METLOG_LISTENER_NAME"])
def test_an_invalid_variable_is_named(host, name):
    assert not host.tries("agent", "", **{name: "0.0.0.0:80"})
    assert host.process.returncode == 2 and f"{name} must be" in host.log()


@pytest.mark.parametrize(
    ("package", "subcommand"),
    [("metlog.service", "up"), ("metlog.service", "serve"), ("metlog-agent.service", ""), ("metlog-mesh.service", "")],
)
def test_only_a_program_that_has_its_ports_reports_that_it_is_ready(host, package, subcommand):
    prober = 'discovery = "static"\npeers = ["other=127.0.0.1:9100"]\nlisten = "127.0.0.1:5580"\nto = "127.0.0.1:5565"'
    text = f"[mesh]\n{prober}" if "mesh" in package else ""
    address = ("127.0.0.1", 5580 + host.offset)
    with socket.create_server(address):
        assert not host.tries(package, text, subcommand=subcommand)
        assert "already in use" in host.log()
    host.start(package, text, subcommand=subcommand)
    socket.create_connection(address).close()


@pytest.mark.parametrize("key", ["listener.syslog", "listener.syslog_tcp", "listener.otlp_http", "listener.http"])
def test_a_denied_port_says_what_to_do(host, key):
    unprivileged = ["unshare", "--user", "--net"]
    assert not host.tries("agent", f'fleet.enabled = false\n{key} = "0.0.0.0:514"\n{TOKEN}', wrapper=unprivileged)
    assert re.search(f"{key}: cannot listen .* AmbientCapabilities=CAP_NET_BIND_SERVICE", host.log()), host.log()


@pytest.mark.parametrize("package", ["server", "agent"])
def test_status_warns_before_the_disk_is_full(host, package):
    script = 'mkdir warehouse && mount -t tmpfs -o size=10m none warehouse && exec "$@"'
    host.start(package, IMAGE_FILE, wrapper=["unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh"])
    assert "% full" not in host.run("status")
    filler = Path(f"/proc/{host.process.pid}/cwd/warehouse/filler")
    filler.write_bytes(bytes(9 << 20))
    until("status warns", lambda: re.search(r"is 9\d % full.*warehouse\.max_bytes", host.run("status")))
    filler.unlink()
    until("the warning ends", lambda: "% full" not in host.run("status"))
