"""The cost of reports as tables, over a year of a shop's events that metlog has stored and merged itself.

    python3 bench_tables.py --binary target/checks/metlog [--million 5] [--turns 9] [--folder FOLDER]

Revenue by plan goes through a report and a CSV file with the plan of each user. It is compared with the same query
without the report, and with DuckDB on the same files. A kept daily report is compared with its source.
No result is cached, and each figure is a median.
"""

import argparse
import json
import random
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import duckdb
from metlog_process import Metlog, free_port, until
from process_cost import cpu_seconds

USERS = 100_000
BATCH = 5_000
PLANS = ["free", "plus", "business"]
TYPES = ["view"] * 6 + ["search", "search", "cart", "purchase"]
PURCHASES = """select timestamp, fields['user'] as user, cast(fields['cents'] as bigint) as cents
from messages where type = 'purchase' and timestamp >= :from and timestamp < :to"""
BY_PLAN = "select plan, sum(cents) as cents from {} join {} using (user) group by 1 order by 1"
DAILY = "select plan, sum(cents) as cents from reports.purchases join reports.users using (user) group by 1"
SCHEDULE = '[schedule]\nevery = "1d"\nkeep = "2555d"\n'
# The compactor's time would count for whichever query it coincides with.
SETTINGS = 'time_max = "5m"\ncache = false\n[warehouse]\ncompactor = "none"\nreplace_after = "0s"\n'

Rows = list[tuple[object, ...]]


@dataclass
class Cost:
    seconds: float
    cpu: float
    rows: Rows


def event(chance: random.Random, timestamp: str) -> str:
    kind = chance.choice(TYPES)
    detail = f'"cents":{chance.randrange(100, 20_000)}' if kind == "purchase" else f'"page":"/p{chance.randrange(200)}"'
    fields = f'"user":"{chance.randrange(USERS):06}",{detail}'
    return f'{{"type":"{kind}","logger":"shop","timestamp":"{timestamp}","fields":{{{fields}}}}}'


def fill(metlog: Metlog, port: int, start: datetime, end: datetime, count: int) -> None:
    chance = random.Random(1)
    step = (end - start).total_seconds() / count
    for first in range(0, count, BATCH):
        times = (time.gmtime(start.timestamp() + step * number) for number in range(first, min(first + BATCH, count)))
        events = ",".join(event(chance, time.strftime("%Y-%m-%dT%H:%M:%SZ", at)) for at in times)
        address = f"http://127.0.0.1:{port}/api/messages"
        request = urllib.request.Request(address, f"[{events}]".encode(), {"Content-Type": "application/json"})
        urllib.request.urlopen(request, timeout=300).close()
    until("all are stored", lambda: metlog.ledger()["held"] == 0, 900)


def write_reports(folder: Path) -> None:
    folder.mkdir(exist_ok=True)
    (folder / "users.csv").write_text(
        "user,plan\n" + "".join(f"{user:06},{PLANS[user % 3]}\n" for user in range(USERS))
    )
    (folder / "purchases.toml").write_text(f'title = "Purchases"\nsql = {json.dumps(PURCHASES)}\n')
    (folder / "daily.toml").write_text(f'title = "Daily revenue"\nsql = {json.dumps(DAILY)}\n{SCHEDULE}')


def command(metlog: Metlog, *arguments: str) -> None:
    subprocess.run([metlog.binary, *arguments, "--config", metlog.config], check=True, stdout=subprocess.DEVNULL)


def measured(run: Callable[[], Rows], cpu: Callable[[], float]) -> Cost:
    before = cpu()
    began = time.perf_counter()
    rows = run()
    return Cost(time.perf_counter() - began, cpu() - before, rows)


def in_metlog(metlog: Metlog, sql: str) -> Callable[[], Cost]:
    def run() -> Rows:
        return [tuple(row.values()) for row in metlog.sql(sql, 600)]

    return lambda: measured(run, lambda: float(cpu_seconds(metlog.process.pid)))


def in_duckdb(folder: Path, purchases: str) -> Callable[[], Cost]:
    connection = duckdb.connect()
    files = f"read_parquet('{folder}/warehouse/messages/**/*.parquet')"
    connection.execute(f"set timezone = 'UTC'; create view messages as from {files}")
    sql = BY_PLAN.format(purchases, f"read_csv('{folder}/reports/users.csv', all_varchar = true)")
    return lambda: measured(lambda: connection.execute(sql).fetchall(), time.process_time)


def compare(heading: str, ways: dict[str, Callable[[], Cost]], turns: int) -> None:
    """Prints the cost of each way to one result, and that of the first as a multiple of it. They take turns."""
    warm = [measure() for measure in ways.values()]
    assert warm[0].rows and all(cost.rows == warm[0].rows for cost in warm), [cost.rows[:3] for cost in warm]
    costs = zip(*([measure() for measure in ways.values()] for _ in range(turns)), strict=True)
    medians = [(statistics.median(it.seconds for it in own), statistics.median(it.cpu for it in own)) for own in costs]

    print(f"\n| {heading} | s | CPU s | the first takes, of its time | of its CPU time |\n|---|---|---|---|---|")
    for title, (seconds, cpu) in zip(ways, medians, strict=True):
        print(f"| {title} | {seconds:.3f} | {cpu:.3f} | {medians[0][0] / seconds:.2f} | {medians[0][1] / cpu:.2f} |")


def measure_all(metlog: Metlog, start: datetime, end: datetime, turns: int) -> None:
    first, last = (f"timestamptz '{day.isoformat()}'" for day in (start, end))
    through_report = f"reports.purchases(from => '{start.date()}', to => '{end.date()}')"
    written_out = f"({PURCHASES.replace(':from', first).replace(':to', last)}) as purchases"
    ways = {
        "through a report and a CSV file": in_metlog(metlog, BY_PLAN.format(through_report, "reports.users")),
        "the report written out": in_metlog(metlog, BY_PLAN.format(written_out, "reports.users")),
        "DuckDB": in_duckdb(metlog.folder, written_out),
    }
    compare("revenue by plan", ways, turns)

    kept = f"select period, plan, cents from kept.daily where period >= {first} and period < {last} order by 1, 2"
    source = f"""select date_trunc('day', timestamp) as period, plan, sum(cents) as cents
        from {through_report} join reports.users using (user) group by 1, 2 order by 1, 2"""
    compare("daily revenue by plan", {"kept": in_metlog(metlog, kept), "its source": in_metlog(metlog, source)}, turns)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--binary", required=True)
    parser.add_argument("--million", type=float, default=5)
    parser.add_argument("--days", type=int, default=365)
    parser.add_argument("--turns", type=int, default=9)
    parser.add_argument("--folder", type=Path, help="keeps the events for another run on the same day")
    options = parser.parse_args()
    end = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=2)
    start = end - timedelta(days=options.days)

    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.folder or Path(temporary)).absolute()
        folder.mkdir(exist_ok=True)
        write_reports(folder / "reports")
        port = free_port()
        extra = f'{SETTINGS}[web]\nreports = "{folder / "reports"}"\n'
        metlog = Metlog(options.binary, folder, listener=f'http = "127.0.0.1:{port}"\n', roll="5s", extra=extra)
        try:
            if metlog.one("select count(*) from messages") == 0:
                fill(metlog, port, start, end, int(options.million * 1e6))
                metlog.stop()
                command(metlog, "compact")
                metlog.start()
                command(metlog, "keep", "daily", "--from", str(start.date()), "--to", str(end.date()))
            measure_all(metlog, start, end, options.turns)
        finally:
            metlog.stop()


main()
