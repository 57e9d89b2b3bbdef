#!/usr/bin/env python3
"""A cluster's logs, searched while they arrive, beside VictoriaLogs if it is given. Both have their default settings.

200 pods with 12 labels each send lines through Loki's push API at a steady rate. Every 10 s, each system gets four
searches of the last 15 minutes, and every count must equal what was sent. metlog also has a viewer, whose overview and
dashboard reload every 30 s. CPU time and memory include child processes, the searches and the pages; CPU time also
includes the merging that is left at the end.
"""

import argparse
import contextlib
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from log_search import Query, line_sources, logsql, post, size, victoria_logs
from metlog_process import Metlog, all_stored, free_port, running, until
from process_cost import cpu_seconds, mebibytes
from viewer import DASHBOARD, Tab, save_dashboard

PODS = 200
REPLICAS = 5
NODES = 20
NAMESPACES = ["checkout", "catalogue", "identity", "billing", "platform", "analytics"]
FAILURES = ["404", "429", "500", "502", "503"]
WORD = "error"
SEARCH_EVERY_SECONDS = 10
SEARCHED_SECONDS = 900
RELOAD_SECONDS = 30

RECENT = "from messages where timestamp >= '{since}' and "
RECENT_LOGSQL = "_time:[{since}, {until}) "
SEARCHES = {
    "a request ID in the text": Query(
        "select count(*) as n " + RECENT + "payload like '%{request}%'",
        RECENT_LOGSQL + '"{request}" | count() n',
    ),
    "newest 100 of one pod": Query(
        "select timestamp, payload " + RECENT + "fields['pod'] = '{pod}' order by timestamp desc limit 100",
        RECENT_LOGSQL + '{{pod="{pod}"}} | sort by (_time desc) | limit 100 | fields _time, _msg',
    ),
    "a word in one namespace": Query(
        "select count(*) as n " + RECENT + "fields['namespace'] = '{namespace}' and payload like '%{word}%'",
        RECENT_LOGSQL + '{{namespace="{namespace}"}} ~"{word}" | count() n',
    ),
    "a status by pod": Query(
        "select fields['pod'] as pod, count(*) as n " + RECENT + "fields['status'] = '{status}' group by 1",
        RECENT_LOGSQL + 'status:="{status}" | stats by (pod) count() n',
    ),
}


class Pod(NamedTuple):
    labels: dict[str, str]
    line: Callable[[], str]


@dataclass
class Second:
    """What was sent with the timestamps of one second."""

    start: int
    request: str = ""
    by_pod: Counter[str] = field(default_factory=Counter)
    by_status: Counter[str] = field(default_factory=Counter)
    with_word_by_namespace: Counter[str] = field(default_factory=Counter)


@dataclass
class System:
    name: str
    pid: int
    data: Path
    push_url: str
    search: Callable[[Query], list[dict[str, Any]]]
    # Makes all accepted rows visible to searches.
    flush: Callable[[], object] = lambda: None
    cpu_seconds: float = 0
    peak_mib: float = 0
    milliseconds: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))


def make_pods(sources: dict[str, Callable[[], str]]) -> Iterator[Pod]:
    for deployment in range(PODS // REPLICAS):
        program = list(sources)[deployment % len(sources)]
        app = f"{program}-{deployment}"
        template_hash = random.randbytes(5).hex()
        for _ in range(REPLICAS):
            node = random.randrange(NODES)
            labels = {
                "app": app,
                "cluster": "main",
                "container": program,
                "container_id": random.randbytes(32).hex(),
                "image": f"images.example.org/{program}:2.{deployment}",
                "namespace": NAMESPACES[deployment % len(NAMESPACES)],
                "node": f"node-{node:02}.example.org",
                "pod": f"{app}-{template_hash}-{random.randbytes(3).hex()}",
                "pod_template_hash": template_hash,
                "pod_uid": random.randbytes(16).hex(),
                "stream": "stderr",
                "zone": f"eu-1{'abc'[node % 3]}",
            }
            yield Pod(labels, sources[program])


def rfc3339(second: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(second))


def stream(pod: Pod, lines: int, sent: Second) -> dict[str, object]:
    """A pod's lines of one second, which are counted in `sent`."""
    clock = rfc3339(sent.start).removesuffix("Z")
    entries = []
    for millisecond in sorted(random.choices(range(1000), k=lines)):
        sent.request = random.randbytes(8).hex()
        text = f"{clock}.{millisecond:03}Z {pod.line()} request={sent.request}"
        status = random.choice(FAILURES) if random.random() < 0.05 else "200"
        metadata = {"status": status, "user": f"u{random.randrange(100_000)}", "ms": str(random.randrange(1000))}
        entries.append([f"{sent.start}{millisecond:03}000000", text, metadata])
        sent.by_status[status] += 1
        sent.with_word_by_namespace[pod.labels["namespace"]] += WORD in text
    sent.by_pod[pod.labels["pod"]] += lines
    return {"stream": pod.labels, "values": entries}


def pushes(pods: list[Pod], rate: int, sent: Second) -> Iterator[bytes]:
    """One second's requests: one from the shipper of each node."""
    by_node = defaultdict(list)
    for index, lines in Counter(random.choices(range(len(pods)), k=rate)).items():
        by_node[pods[index].labels["node"]].append(stream(pods[index], lines, sent))
    for streams in by_node.values():
        yield json.dumps({"streams": streams}).encode()


def search(systems: list[System], pod: Pod, recent: deque[Second]) -> None:
    status = random.choice(FAILURES)
    constants = pod.labels | {"request": random.choice(recent).request, "status": status, "word": WORD}
    constants |= {"since": rfc3339(recent[0].start), "until": rfc3339(recent[-1].start + 1)}
    counts = {
        "a request ID in the text": 1,
        "newest 100 of one pod": min(100, sum(it.by_pod[pod.labels["pod"]] for it in recent)),
        "a word in one namespace": sum(it.with_word_by_namespace[pod.labels["namespace"]] for it in recent),
        "a status by pod": sum(it.by_status[status] for it in recent),
    }
    for system in systems:
        system.flush()
    for title, template in SEARCHES.items():
        query = Query(*(text.format(**constants) for text in template))
        for system in systems:
            began = time.perf_counter()
            rows = system.search(query)
            system.milliseconds[title].append((time.perf_counter() - began) * 1000)
            found = sum(int(row.get("n", 1)) for row in rows)
            if found != counts[title]:
                sys.exit(f"{system.name} finds {found} rows instead of {counts[title]}: {query}")


def note_memory(systems: list[System]) -> None:
    for system in systems:
        system.peak_mib = max(system.peak_mib, mebibytes(system.pid))


def send_and_search(systems: list[System], pods: list[Pod], rate: int, seconds: int) -> float:
    """Returns how many seconds the sender ended behind its schedule."""
    recent: deque[Second] = deque(maxlen=SEARCHED_SECONDS)
    first = int(time.time())
    for elapsed in range(1, seconds + 1):
        time.sleep(max(0, first + elapsed - time.time()))
        recent.append(Second(start=first + elapsed - 1))
        for body in pushes(pods, rate, recent[-1]):
            for system in systems:
                post(system.push_url, body, "application/json")
        if elapsed % SEARCH_EVERY_SECONDS == 0:
            search(systems, random.choice(pods), recent)
        note_memory(systems)
    return time.time() - (first + seconds)


def finish_merging(metlog: Metlog) -> float:
    """Runs the passes of the coming weeks, which delete what has been replaced. Returns their CPU seconds."""
    metlog.stop()
    before = sum(os.times()[2:4])
    # Objects must keep their real times, so that they age.
    environment = os.environ | {"NO_FAKE_STAT": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    # A listener's last original is kept for a week. The second pass finds whatever the first has left for later.
    for days in (8, 10):
        command = ["faketime", "-f", f"+{days}d", metlog.binary, "compact", "--config", metlog.config]
        subprocess.run(command, env=environment, check=True, stdout=subprocess.DEVNULL)
    return sum(os.times()[2:4]) - before


def print_table(systems: list[System], messages: int) -> None:
    def row(title: str, cells: Iterator[float]) -> None:
        print(f"| {title} | {' | '.join(f'{cell:.0f}' for cell in cells)} |")

    print(f"\n| | {' | '.join(system.name for system in systems)} |\n|{'---|' * (len(systems) + 1)}")
    row("CPU seconds, with merging and searches", (system.cpu_seconds for system in systems))
    row("peak MiB", (system.peak_mib for system in systems))
    row("bytes per message that remain", (size(system.data) / messages for system in systems))
    for title in SEARCHES:
        # The first searches have little to read.
        times = (system.milliseconds[title] for system in systems)
        row(f"{title}, ms", (statistics.median(it[len(it) // 2 :]) for it in times))


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--victoria-logs", metavar="FILE")
    parser.add_argument("--minutes", type=float, default=12)
    parser.add_argument("--rate", type=int, default=5_000, help="lines per second")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="take the lines from its *.log files")
    options = parser.parse_args()
    if options.minutes * 60 < SEARCH_EVERY_SECONDS or options.rate < 1:
        parser.error(f"a run needs at least {SEARCH_EVERY_SECONDS} s, and one line per second")
    return options


def main() -> None:
    options = parse_options()
    random.seed(1)
    pods = list(make_pods(line_sources(options.logs)))
    seconds = round(options.minutes * 60)
    messages = seconds * options.rate
    with contextlib.ExitStack() as stack:
        address = f"127.0.0.1:{free_port()}"
        defaults = {"flush": "10s", "roll": "60s"}
        metlog = stack.enter_context(running(options.binary, listener=f'http = "{address}"\n', **defaults))
        ours = System(
            name="metlog",
            pid=metlog.process.pid,
            data=metlog.folder / "warehouse",
            push_url=f"http://{address}/loki/api/v1/push",
            search=lambda query: metlog.sql(query.sql),
        )
        systems = [ours]
        if options.victoria_logs:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            peer = stack.enter_context(victoria_logs(options.victoria_logs, directory))
            theirs = System(
                name="VictoriaLogs",
                pid=peer.pid,
                data=directory,
                push_url=f"{peer.url}/insert/loki/api/v1/push",
                search=lambda query: logsql(peer.url, query.logsql),
                flush=lambda: post(f"{peer.url}/internal/force_flush", b""),
            )
            systems.append(theirs)
        save_dashboard(ours.data)
        with Tab(metlog, "/", RELOAD_SECONDS) as overview, Tab(metlog, DASHBOARD, RELOAD_SECONDS) as dashboard:
            behind = send_and_search(systems, pods, options.rate, seconds)
        print(f"{messages:,} lines in {seconds} s; the sender ended {behind:.1f} s behind", flush=True)
        print(f"metlog served {overview.loads} overviews and {dashboard.loads} dashboards", flush=True)

        def is_stored() -> bool:
            time.sleep(1)
            note_memory(systems)
            return not metlog.ledger()["held"]

        until("the last segment is sealed and stored", is_stored, 300)
        all_stored(metlog)
        for system in systems:
            system.cpu_seconds = cpu_seconds(system.pid)
        # A compactor that fails is started again, which no figure would show.
        for line in (metlog.folder / "metlog.log").read_text(errors="replace").splitlines():
            if " WARN " in line or " ERROR " in line:
                print(line)
        ours.cpu_seconds += finish_merging(metlog)
        print_table(systems, messages)


if __name__ == "__main__":
    main()
