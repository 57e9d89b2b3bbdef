#!/usr/bin/env python3
"""The CPU time of 137 Prometheus rules on the series of 40 hosts, in metlog and in Prometheus. All systems get the same
history and live scrapes. A system's cost is the CPU time of its processes with the rules, minus that without them."""

import argparse
import contextlib
import functools
import json
import random
import signal
import struct
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from builds import start_builds
from metlog_process import Metlog, all_stored
from mixin_rules import rule_file
from process_cost import compact, cpu_seconds
from remote_write import api, encode_labels, message, prometheus, varint, write

SCRAPE_SECONDS = 30
RULE_SECONDS = 60
SERIES_PER_HOST = 445
GIB = 2.0**30


class Shape(NamedTuple):
    """A series' value at the start of the run, and its change per second."""

    value: float
    slope: float = 0


class Series(NamedTuple):
    labels: bytes
    shape: Shape


def counter(rate: float) -> Shape:
    return Shape(rate * 1e6, rate)


def node_series(host: int) -> Iterator[tuple[str, Shape, dict[str, str]]]:
    """Hosts 0 to 4 have one fault each."""
    for cpu in range(8):
        modes = {"idle": 0.6, "user": 0.9 if host == 0 else 0.3, "system": 0.06, "iowait": 0.02}
        for mode, share in (modes | dict.fromkeys(("nice", "irq", "softirq", "steal"), 0.005)).items():
            yield "node_cpu_seconds_total", counter(share), {"cpu": str(cpu), "mode": mode}
    for nth, mount in enumerate(("/", "/boot", "/var/lib")):
        left = Shape(10 * GIB, -1e6) if (host, nth) == (1, 2) else Shape(60 * GIB, -100)
        sizes = {"avail_bytes": left, "size_bytes": Shape(100 * GIB), "files": Shape(6e6), "files_free": Shape(5e6, -1)}
        for name, shape in (sizes | {"readonly": Shape(0)}).items():
            yield f"node_filesystem_{name}", shape, {"device": f"/dev/sda{nth}", "fstype": "ext4", "mountpoint": mount}
    for device in ("sda", "sdb", "sr0"):
        for name in ("io_time_seconds", "io_time_weighted_seconds", "read_bytes", "written_bytes", "reads_completed"):
            yield f"node_disk_{name}_total", counter(0.2), {"device": device}
    for device in ("eth0", "lo", "veth1"):
        yield "node_network_up", Shape(1), {"device": device}
        for way in ("receive", "transmit"):
            for name, rate in {"bytes": 1e6, "packets": 900, "errs": 50 if host == 2 else 0, "drop": 0.1}.items():
                yield f"node_network_{way}_{name}_total", counter(rate), {"device": device}
    for unit in range(10):
        for state in ("active", "activating", "deactivating", "inactive", "failed"):
            shape = Shape(state == ("failed" if (host, unit) == (3, 0) else "active"))
            yield "node_systemd_unit_state", shape, {"unit": f"unit{unit}.service", "state": state}
    yield "node_uname_info", Shape(1), {"nodename": f"host-{host}", "release": "6.1.0-18-amd64"}
    gauges = {"memory_MemTotal_bytes": 32 * GIB, "memory_MemAvailable_bytes": GIB if host == 4 else 20 * GIB}
    gauges |= {"load1": 3, "nf_conntrack_entries": 900, "nf_conntrack_entries_limit": 65536, "boot_time_seconds": 1e9}
    gauges |= {"filefd_allocated": 2000, "filefd_maximum": 1e6, "textfile_scrape_error": 0, "hwmon_temp_celsius": 50}
    gauges |= {"timex_offset_seconds": 0.001, "timex_sync_status": 1, "timex_maxerror_seconds": 0.1}
    for name, value in gauges.items():
        yield f"node_{name}", Shape(value), {}
    rates = {"vmstat_pgmajfault": 2, "vmstat_oom_kill": 0, "netstat_Tcp_RetransSegs": 1, "netstat_Tcp_OutSegs": 800}
    for name, rate in rates.items():
        yield f"node_{name}", counter(rate), {}
    yield "up", Shape(1), {}


def kubernetes_series(host: int) -> Iterator[tuple[str, Shape, dict[str, str]]]:
    """Host 5 has a pod that restarts, and host 6 is not ready."""
    state = {"job": "kube-state-metrics", "node": f"host-{host}"}
    for nth in range(4):
        pod = {**state, "namespace": "shop", "pod": f"cart-7d9f8-{host}-{nth}", "container": "app"}
        for phase in ("Running", "Pending", "Succeeded", "Failed", "Unknown"):
            yield "kube_pod_status_phase", Shape(phase == "Running"), {**pod, "phase": phase}
        yield "kube_pod_owner", Shape(1), {**pod, "owner_kind": "ReplicaSet"}
        yield "kube_pod_container_status_restarts_total", counter(0.02 if (host, nth) == (5, 0) else 0), pod
        yield "container_cpu_cfs_periods_total", counter(10), pod
        yield "container_cpu_cfs_throttled_periods_total", counter(0.4), pod
        for resource in ("cpu", "memory"):
            yield "kube_pod_container_resource_requests", Shape(1), {**pod, "resource": resource}
    for resource in ("cpu", "memory"):
        yield "kube_node_status_allocatable", Shape(8), {**state, "resource": resource}
    for status in ("true", "false", "unknown"):
        shape = Shape(status == ("false" if host == 6 else "true"))
        yield "kube_node_status_condition", shape, {**state, "condition": "Ready", "status": status}
    for nth, bound in enumerate(("0.01", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "5", "10", "+Inf")):
        yield "kubelet_pod_worker_duration_seconds_bucket", counter(1 - 0.5**nth), {"job": "kubelet", "le": bound}
    for code, rate in (("200", 20), ("404", 1), ("500", 0.01)):
        yield "rest_client_requests_total", counter(rate), {"job": "kubelet", "code": code}
    yield "up", Shape(1), {"job": "kubelet"}


def host_series(host: int) -> list[Series]:
    named = [*node_series(host), *kubernetes_series(host)]
    # Most of an exporter's metrics are in no rule.
    families = ("go_memstats", "node_memory", "node_netstat", "node_sockstat", "node_vmstat")
    for nth in range(SERIES_PER_HOST - len(named)):
        named.append((f"{families[nth % 5]}_field{nth}", counter(nth % 7), {}))
    target = {"job": "node", "instance": f"10.0.0.{host}:9100"}
    return [Series(encode_labels(name, **target | labels), shape) for name, shape, labels in named]


def requests(fleet: list[list[Series]], began: int, seconds: range) -> Iterator[bytes]:
    """One request for each host, with its scrapes at these times."""

    @functools.cache
    def samples(shape: Shape) -> bytes:
        parts = []
        for second in seconds:
            elapsed = second - began + random.Random(second).random()
            value = struct.pack("<d", round(shape.value + shape.slope * elapsed, 3))
            parts.append(message(2, b"\x09", value, b"\x10", varint(second * 1000)))
        return b"".join(parts)

    for series in fleet:
        yield b"".join(message(1, labels, samples(shape)) for labels, shape in series)


class Feed:
    """Sends the same scrapes to several ports."""

    def __init__(self, ports: list[int], hosts: int, hours: int) -> None:
        self.ports = ports
        self.fleet = [host_series(host) for host in range(hosts)]
        self.began = int(time.time())
        self.next_scrape = self.began - hours * 3600

    def catch_up(self) -> None:
        while self.next_scrape <= time.time():
            seconds = range(self.next_scrape, min(self.next_scrape + 1800, int(time.time()) + 1), SCRAPE_SECONDS)
            for request in requests(self.fleet, self.began, seconds):
                for port in self.ports:
                    write(port, request)
            self.next_scrape = seconds[-1] + SCRAPE_SECONDS

    def cpu_per_minute(self, pids: dict[str, int], minutes: float) -> dict[str, float]:
        self.catch_up()
        before = {name: cpu_seconds(pid) for name, pid in pids.items()}
        end = time.time() + minutes * 60
        while time.time() < end:
            time.sleep(0.2)
            self.catch_up()
        return {name: (cpu_seconds(pid) - before[name]) / minutes for name, pid in pids.items()}


def merge_history(metlog: Metlog) -> None:
    """Merges what is stored, and restarts with the default of one object a minute."""
    all_stored(metlog)
    metlog.stop()
    compact(metlog)
    metlog.config.write_text(metlog.config.read_text().replace('roll_after = "10s"', 'roll_after = "60s"'))
    metlog.start()


def identities(alerts: list[dict[str, str]]) -> list[tuple[str, ...]]:
    keys = ("alertname", "job", "instance", "device", "pod")
    return sorted(tuple(labels.get(key, "") for key in keys) for labels in alerts)


def firing(metlog: Metlog) -> list[tuple[str, ...]]:
    alerts = []
    for rule in json.loads(metlog.get("/api/alerts"))["rules"]:
        assert not rule.get("error"), rule
        name = {"alertname": rule["title"]}
        alerts += [name | alert["labels"] for alert in rule["alerts"] if alert["phase"] == "firing"]
    return identities(alerts)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--against")
    parser.add_argument("--prometheus", default="prometheus")
    parser.add_argument("--hosts", type=int, default=40)
    parser.add_argument("--hours", type=int, default=6)
    parser.add_argument("--minutes", type=int, default=3)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        folder = directory / "rules"
        folder.mkdir()
        configuration = {"rule_files": [f"{folder}/*.yml"]}
        # Prometheus would otherwise merge the history while it is measured.
        flags = ["--web.enable-remote-write-receiver", "--storage.tsdb.min-block-duration=1d"]
        peer = stack.enter_context(prometheus(options.prometheus, directory, configuration, *flags))
        started = start_builds(stack, options, roll="10s", extra=f'[web]\nreports = "{folder}"\n')
        builds = {name: build.metlog for name, build in started.items()}
        feed = Feed([peer.port, *(build.port for build in started.values())], options.hosts, options.hours)
        feed.catch_up()
        for metlog in builds.values():
            merge_history(metlog)
        pids = {name: metlog.process.pid for name, metlog in builds.items()} | {"Prometheus": peer.pid}
        feed.cpu_per_minute(pids, 0.5)
        without = feed.cpu_per_minute(pids, options.minutes)
        (folder / "mixins.yml").write_text(json.dumps(rule_file(RULE_SECONDS), indent=1))
        peer.send_signal(signal.SIGHUP)
        # The first round fills caches. The half minute keeps the next rounds away from the ends of the measured time.
        feed.cpu_per_minute(pids, 0.5)
        with_rules = feed.cpu_per_minute(pids, options.minutes)
        for name in pids:
            cost = with_rules[name] - without[name]
            print(f"{name}: {cost:.2f} CPU seconds a minute ({with_rules[name]:.2f} with the rules)")
        # In Prometheus, a group begins up to a minute late, and its alerts then wait for their `for`.
        feed.cpu_per_minute(pids, max(2.25 - options.minutes, 0.01))
        expected = identities([it["labels"] for it in api(peer.url, "alerts")["alerts"] if it["state"] == "firing"])
        for name, metlog in builds.items():
            found = firing(metlog)
            assert expected and found == expected, f"{name} differs in {set(found) ^ set(expected)}"
        print(f"all have the same {len(expected)} alerts, on {options.hosts * SERIES_PER_HOST:,} series")


if __name__ == "__main__":
    main()
