"""The real carbon behind HAProxy, which accepts connections and data whether or not carbon is there."""

import contextlib
import signal
import subprocess

import pytest
from carbon_cache import CarbonCache, in_doubt, is_listening, windows
from metlog_process import free_port, until

# The timeouts are those of Debian's haproxy.cfg.
HAPROXY = """
global
    maxconn 100
defaults
    mode tcp
    timeout connect 5000
    timeout client 50000
    timeout server 50000
listen carbon
    bind 127.0.0.1:{port}
"""


def debian_carbon(directory):
    return CarbonCache(directory, "1s", creates_per_minute="50")


@contextlib.contextmanager
def run_haproxy(directory, targets):
    """Yields the section `[sink.graphite]` for an HAProxy that takes turns among the ports."""
    port = free_port()
    config = directory / "haproxy.cfg"
    servers = "".join(f"    server cache{target} 127.0.0.1:{target}\n" for target in targets)
    config.write_text(HAPROXY.format(port=port) + servers)
    with subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", config]) as haproxy:
        try:
            until("HAProxy listens", lambda: is_listening(port))
            yield f'[sink.graphite]\naddress = "127.0.0.1:{port}"\n'
        finally:
            haproxy.kill()


@pytest.mark.parametrize("protocol", ["plaintext", "pickle"])
def test_carbon_ends_with_every_window(start_metlog, tmp_path, protocol):
    with debian_carbon(tmp_path / "carbon") as carbon, run_haproxy(tmp_path, [carbon.ports[protocol]]) as sink:
        check_outages(start_metlog(extra=f'{sink}protocol = "{protocol}"\n'), carbon)


def test_balanced_carbons_end_with_every_window_although_one_is_down(start_metlog, tmp_path):
    down = free_port()
    with debian_carbon(tmp_path / "first") as first, debian_carbon(tmp_path / "second") as second:
        with run_haproxy(tmp_path, [first.ports["plaintext"], down, second.ports["plaintext"]]) as sink:
            metlog = start_metlog(extra=sink)
            for step in range(1, 16):
                metlog.send(metlog.statsd, ["jobs:1|c"])
                expected = windows(metlog, "jobs", step)
            metlog.stop()
        path = "stats.counters.jobs.count"
        until("the carbons have every window", lambda: first.points(path) | second.points(path) == expected, 90)
        assert not first.points(path).keys() & second.points(path).keys(), "no window was sent twice"


def check_outages(metlog, carbon):
    def count(total):
        # Carbon discards the tag `name`, so these share a file.
        metlog.send(metlog.statsd, ["jobs:3|c|#name:mail\njobs:7|c|#name:billing"])
        return windows(metlog, "jobs", total)

    def wait_for_carbon(expected):
        until("nothing is in doubt", lambda: not metlog.health()["problems"], 90)
        until("carbon has every window", lambda: carbon.points("stats.counters.jobs.count") == expected, 90)

    def outage(how, total):
        carbon.process.send_signal(how)
        expected = count(total)
        until("the window is in doubt", lambda: max(expected) in in_doubt(str(metlog.health())), 90)
        metlog.kill()
        carbon.kill()
        metlog.start()
        carbon.start()
        wait_for_carbon(expected)

    wait_for_carbon(count(10))
    outage(signal.SIGKILL, 20)
    outage(signal.SIGSTOP, 30)
