"""Follows a page of the manual as a reader would, from the page's own text.

- A code block that begins with `# NAME.EXTENSION` is saved as that file.
- An `sh` block is run by bash, unless `<!-- not run: … -->` precedes it. `metlog up`, `metlog open` and
  `metlog-agent --config` keep running, until the next one. A block that ends in `&` stops that one too, and its
  processes keep running to the end of the page.
- A `text` block right after it is its output, in which `…` stands for any text or any lines. The commands are repeated
  until that appears.
- A link to the web UI is opened.

Every port on 127.0.0.1, and every default port of metlog, is moved by the same free offset.
"""

import contextlib
import os
import random
import re
import shlex
import signal
import socket
import subprocess
import time
from pathlib import Path

import requests
from metlog_process import until

ROOT = Path(__file__).parents[2]
ADDRESS = re.compile(r"(?<=127\.0\.0\.1[:/])\d+")
STEP = re.compile(
    r"^#+ (?P<heading>[^\n]+)$"
    r"|\]\((?P<link>http://127\.0\.0\.1:[^)]+)\)"
    r"|^(?P<skipped><!-- not run: [^\n]+ -->\n)?```(?P<language>\w+)\n(?P<code>.*?)^```$"
    r"(?:\n\n```text\n(?P<output>.*?)^```$)?",
    re.MULTILINE | re.DOTALL,
)
# An unknown command fails, since it might contact a default port.
METLOG = """#!/bin/bash
server=(--server 127.0.0.1:{http})
case "$1 $* " in
  up\\ *) moved=(--listen-offset {offset});;
  --config\\ *) exec {binary} "$@" --listen-offset {offset};;
  open\\ * | query\\ *\\ --warehouse\\ * | query\\ *\\ --from-files\\ *) moved=();;
  query\\ * | status\\ * | health\\ * | keep\\ *) moved=("${{server[@]}}");;
  send\\ * | replay\\ *) moved=("${{server[@]}}" --to 127.0.0.1:{udp});;
  serve\\ *\\ --http\\ *) moved=();;
  check\\ * | reload\\ reload\\ --config\\ * | compact\\ * | ddl\\ * | token\\ * | verify\\ *) moved=();;
  *) echo "the test cannot move the ports of: metlog $1" >&2; exit 2;;
esac
exec {binary} "$1" "${{moved[@]}}" "${{@:2}}"
"""


def default_ports():
    reference = (ROOT / "docker/metlog.toml").read_text()
    return {int(port) for port in re.findall(r'^#?\w+ = "127\.0\.0\.1:(\d+)"', reference, re.MULTILINE)}


def reserve_offset(ports, stack):
    """An offset at which all ports are free, and below the ephemeral range. They are reserved as by `free_port`."""
    for offset in random.SystemRandom().sample(range(15_000, 32_768 - max(ports)), 100):
        with contextlib.suppress(OSError), contextlib.ExitStack() as names:
            for port in (port + offset for port in ports):
                names.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0metlog-test-port-{port}")
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(socket.AF_INET, kind) as probe:
                        probe.bind(("127.0.0.1", port))
            stack.push(names.pop_all())
            return offset
    raise AssertionError("no free ports")


def matches(shown, output):
    """The padding of lines does not count."""
    shown, output = ([" ".join(line.split()) for line in text.splitlines()] for text in (shown, output))
    patterns = ["(.*\n)*" if line == "…" else ".*".join(map(re.escape, line.split("…"))) + "\n" for line in shown]
    return re.fullmatch("".join(patterns), "".join(line + "\n" for line in output)) is not None


class Reader:
    """`paths` and `ports` replace those of the page. `stand_ins` are functions from arguments to output, for the blocks
    that begin with their name."""

    def __init__(self, binary, page, directory, *, paths=None, ports=None, stand_ins=None, variables=None):
        self.reserved = contextlib.ExitStack()
        text = (ROOT / "docs" / page).read_text()
        self.offset = reserve_offset(default_ports() | {int(port) for port in ADDRESS.findall(text)}, self.reserved)
        self.ports, self.stand_ins = ports or {}, stand_ins or {}
        text = ADDRESS.sub(lambda port: str(self.port(int(port[0]))), text)
        for path, replacement in (paths or {}).items():
            text = text.replace(path, str(replacement))
        self.steps, self.views, self.server = STEP.finditer(text), [], None
        self.directory, self.own = directory, directory / ".reader"
        self.own.mkdir()
        moved = {"http": self.port(5580), "udp": self.port(5565), "offset": self.offset}
        for name, program in {"metlog": binary, "metlog-agent": str(Path(binary).with_name("metlog-agent"))}.items():
            (self.own / name).write_text(METLOG.format(binary=shlex.quote(program), **moved))
            (self.own / name).chmod(0o755)
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "METLOG_"))}
        own = {"PATH": f"{self.own}:{os.environ['PATH']}", "no_proxy": "127.0.0.1"}
        self.environment = inherited | own | (variables or {})

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        with self.reserved:
            try:
                if not failure:
                    self.stop()
            finally:
                if self.server:
                    self.server.kill()
                    self.server.wait()

    def port(self, port):
        return self.ports.get(port, port + self.offset)

    def follow(self, up_to=None):
        """Continues to the heading `up_to`, or to the end. `views` then has the responses to these steps' links."""
        self.views = []
        for step in self.steps:
            if up_to and step["heading"] == up_to:
                return
            if step["link"]:
                self.views.append(requests.get(step["link"], timeout=60))
                assert self.views[-1].status_code == 200, step["link"]
            elif step["language"] == "sh" and not step["skipped"]:
                self.run(step["code"], step["output"])
            elif name := re.match(r"# (\S+\.\w+)\n", step["code"] or ""):
                (self.directory / name[1]).write_text(step["code"])
        assert not up_to, f"the page has no heading {up_to}"

    def skip(self, up_to):
        """Leaves out the steps before the heading `up_to`."""
        assert any(step["heading"] == up_to for step in self.steps), f"the page has no heading {up_to}"

    def run(self, commands, shown=None):
        if commands.startswith(("metlog up", "metlog open", "metlog-agent --config")):
            output = self.start(commands)
            assert shown is None or matches(shown, output), output
            return
        if commands.endswith("&\n"):
            self.start_in_background(commands)
            return
        # With the default configuration, storing a row takes a minute.
        deadline = time.monotonic() + 150
        while True:
            is_success, output = self.execute(commands)
            if is_success and (shown is None or matches(shown, output)):
                return
            assert shown and time.monotonic() < deadline, f"{commands}\nprinted:\n{output}\nexpected:\n{shown}"
            time.sleep(0.5)

    def execute(self, commands):
        if stand_in := self.stand_ins.get(commands.split()[0]):
            return True, stand_in(shlex.split(commands)[1:])
        script = f"{commands}\npwd > {shlex.quote(str(self.own / 'directory'))}"
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "timeout": 120}
        done = subprocess.run(["bash", "-ec", script], cwd=self.directory, env=self.environment, check=False, **options)
        if done.returncode == 0:
            self.directory = Path((self.own / "directory").read_text().removesuffix("\n"))
        return done.returncode == 0, done.stdout

    def start(self, command):
        """Returns what it prints at first."""
        self.stop()
        with open(self.own / "stdout", "wb") as stdout, open(self.own / "stderr", "wb") as stderr:
            options = {"cwd": self.directory, "env": self.environment, "stdout": stdout, "stderr": stderr}
            self.server = subprocess.Popen(["bash", "-c", f"exec {command}"], **options)
        until("metlog starts", lambda: self.server.poll() is not None or (self.own / "stdout").read_text(), 60)
        assert self.server.poll() is None, (self.own / "stderr").read_text()
        return (self.own / "stdout").read_text()

    def start_in_background(self, commands):
        self.stop()
        script = f"trap 'kill $(jobs -p); wait' TERM\n{commands}wait"
        shell = subprocess.Popen(["bash", "-c", script], cwd=self.directory, env=self.environment)
        self.reserved.callback(shell.wait, 60)
        self.reserved.callback(shell.terminate)

    def stop(self):
        """Ctrl+C, after which all that was sent must be stored."""
        if self.server:
            self.server.send_signal(signal.SIGINT)
            status, log = self.server.wait(60), (self.own / "stderr").read_text()
            keeps_nothing = self.server.args[-1].startswith("exec metlog open")
            assert status == 0 and (keeps_nothing or "+ 0 held + 0 set aside + 0 rejected + 0 dropped\n" in log), log
            self.server = None
