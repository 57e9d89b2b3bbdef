"""The CPU time of charts without SQL, over a week of product events that metlog has stored itself.

    python3 bench_charts.py --binary target/checks/metlog [--million 3] [--turns 3] [--folder FOLDER]

A chart's first load finds no aggregate cached. Its reloads have a range that moves with the clock.
"""

import argparse
import random
import statistics
import tempfile
import time
import urllib.request
from pathlib import Path

from metlog_process import Metlog, free_port, until
from process_cost import cpu_seconds

WEEK = 7 * 86_400
USERS = 100_000
BATCH = 5_000
CHARTS = {
    "count by plan": "by=plan",
    "count by token": "by=token",
    "top 10 of 1,000 customers by errors": "filter=severity%3D3&by=customer&show=top",
    "mean of a field": "measure=mean&field=ms",
    "p95 by 20 routes": "measure=p95&field=ms&by=route",
    "the same as a top list": "measure=p95&field=ms&by=route&show=top",
    "daily users": "measure=distinct&field=user&every=1d",
    "daily users by plan": "measure=distinct&field=user&every=1d&by=plan",
    "ratio of two searches": "kind=ratio&part=token%3Dshare&whole=token%3Dopen",
    "funnel of three steps": "kind=funnel&step=token%3Dopen&step=token%3Dedit&step=token%3Dshare",
    "return by day": "kind=retention",
}


def event(chance: random.Random, timestamp: str) -> str:
    user = chance.randrange(USERS)
    token = chance.choice(["open", "open", "open", "edit", "edit", "share"])
    return (
        f'{{"type":"event","logger":"notes","timestamp":"{timestamp}","severity":{3 if chance.random() < 0.03 else 6},'
        f'"tokens":["{token}"],"payload":"{token}","fields":{{"user":"user-{user}","plan":"plan-{user % 3}",'
        f'"customer":"c{user % 1000}","route":"/r{chance.randrange(20)}","ms":{chance.expovariate(1 / 200):.0f}}}}}'
    )


def fill(metlog: Metlog, port: int, count: int) -> None:
    chance = random.Random(1)
    start = time.time() - WEEK
    for first in range(0, count, BATCH):
        times = (time.gmtime(start + WEEK * number / count) for number in range(first, first + BATCH))
        events = ",".join(event(chance, time.strftime("%Y-%m-%dT%H:%M:%SZ", at)) for at in times)
        address = f"http://127.0.0.1:{port}/api/messages"
        request = urllib.request.Request(address, f"[{events}]".encode(), {"Content-Type": "application/json"})
        urllib.request.urlopen(request, timeout=120).close()
    until("all are stored", lambda: metlog.ledger()["held"] == 0, 300)


def cost(metlog: Metlog, query: str) -> float:
    before = cpu_seconds(metlog.process.pid)
    with urllib.request.urlopen(f"http://127.0.0.1:{metlog.http}/messages/chart?from=-7d&{query}", timeout=300) as sent:
        page = sent.read().decode()
    assert 'class="chart-title"' in page and 'class="empty"' not in page, page[-1000:]
    return float(cpu_seconds(metlog.process.pid) - before)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--binary", required=True)
    parser.add_argument("--million", type=float, default=3)
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--folder", type=Path, help="keeps the events for another run")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        folder = options.folder or Path(temporary)
        folder.mkdir(exist_ok=True)
        port = free_port()
        # The compactor's time would count for whichever chart it coincides with.
        extra = 'time_max = "5m"\n[warehouse]\ncompactor = "none"\n'
        metlog = Metlog(options.binary, folder, listener=f'http = "127.0.0.1:{port}"\n', roll="5s", extra=extra)
        try:
            if metlog.one("select count(*) from messages") == 0:
                fill(metlog, port, int(options.million * 1e6))
            print("| chart | first load, CPU s | reload, CPU s |\n|---|---|---|")
            for title, query in CHARTS.items():
                first = cost(metlog, query)
                reload = statistics.median(cost(metlog, query) for _ in range(options.turns))
                print(f"| {title} | {first:.2f} | {reload:.2f} |", flush=True)
        finally:
            metlog.stop()


main()
