"""The real carbon behind HAProxy, which accepts connections and data whether or not carbon is there."""

import signal
import subprocess

import pytest
from carbon_cache import CarbonCache, in_doubt, is_listening, windows
from metlog_process import free_port, until

HAPROXY = """
global
    maxconn 100
defaults
    mode tcp
    timeout connect 1s
    timeout client 5s
    timeout server 5s
listen carbon
    bind 127.0.0.1:{port}
    server cache 127.0.0.1:{target}
"""


@pytest.mark.parametrize("protocol", ["plaintext", "pickle"])
def test_carbon_ends_with_every_window(start_metlog, tmp_path, protocol):
    carbon = CarbonCache(tmp_path / "carbon", "1s")
    port = free_port()
    config = tmp_path / "haproxy.cfg"
    config.write_text(HAPROXY.format(port=port, target=carbon.ports[protocol]))
    with carbon, subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", config]) as haproxy:
        try:
            until("HAProxy listens", lambda: is_listening(port))
            # Rounds end before HAProxy gives up, so its closing looks just like carbon's.
            sink = f'[sink.graphite]\naddress = "127.0.0.1:{port}"\nprotocol = "{protocol}"\nconfirm_after = "500ms"\n'
            check_outages(start_metlog(extra=sink), carbon)
        finally:
            haproxy.kill()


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
