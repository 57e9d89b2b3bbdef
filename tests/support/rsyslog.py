"""A private rsyslog: it has only the inputs and outputs that it is given, and leaves the host's own syslog alone."""

import contextlib
import socket
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from metlog_process import until


@contextlib.contextmanager
def rsyslog(
    directory: Path, port: int, rules: str, settings: str = "", modules: Sequence[str] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs one that applies `rules` to what it receives on a TCP port of loopback. `settings` are more global ones."""
    config = directory / "rsyslog.conf"
    loads = "".join(f'module(load="{module}")\n' for module in modules)
    config.write_text(
        f'global(workDirectory="{directory}" processInternalMessages="on" {settings})\n'
        f'module(load="imptcp")\n{loads}'
        f'input(type="imptcp" address="127.0.0.1" port="{port}" ruleset="received")\n'
        f'ruleset(name="received") {{ {rules} }}\n'
        f'action(type="omfile" file="{directory}/rsyslog.log")\n'
    )

    def is_listening() -> bool:
        assert process.poll() is None, "rsyslog ended"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(["/usr/sbin/rsyslogd", "-n", "-f", config, "-i", "NONE"]) as process:
        try:
            until("rsyslog listens", is_listening)
            yield process
        finally:
            process.kill()
