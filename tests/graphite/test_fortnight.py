"""Two hosts follow the guide to Graphite and a bucket for a fortnight, and real Graphite has SQL's totals at each zoom.

The warehouse is a directory here, because SeaweedFS does not follow the clock. `tests/path` has the bucket.
"""

import contextlib
import json
import random
import re
import socket

import pytest
import requests
from carbon_cache import CarbonCache
from graphite_server import run_graphite_web
from manual_reader import Reader
from metlog_process import until
from path_guide import PAGE
from shifted_clock import START

UP = "metlog up --config metlog.toml"
HOUR = 3_600
# The hours at which the hosts get values. They are stopped in between, since a running window ignores the clock.
VISITS = [0, 100, 300, 334, 336]
# A range for each of carbon's three archives, in hours.
ZOOMS = [5, 48, 15 * 24]
COUNTS = {"counters.shop.logins": "rate", "timers.shop.login_time": "count_ps"}


def set_up_host(stack, binary, directory, carbon, name):
    listener = f'[listener]\nname = "{name}"\nhostname = "{name}"\n'
    replaced = {
        "s3://metlog/guide": f"file://{directory / 'warehouse'}",
        "options = {": "# options = {",
        "[sink.graphite]": listener + '[sink.graphite]\nconfirm_after = "100ms"',
    }
    (directory / name).mkdir()
    ports = {2003: carbon.ports["plaintext"]}
    host = stack.enter_context(Reader(binary, PAGE, directory / name, ports=ports, paths=replaced))
    host.follow("Send")
    host.stop()
    return host


def get(port, path, **parameters):
    response = requests.get(f"http://127.0.0.1:{port}{path}", parameters, timeout=120)
    response.raise_for_status()
    return response.json()


def send(host, lines):
    received = get(host.port(5580), "/api/ledger")["received"] + len(lines)
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.sendto("\n".join(lines).encode(), ("127.0.0.1", host.port(8125)))
    until("they are received", lambda: get(host.port(5580), "/api/ledger")["received"] == received)


def total(port, target, hours, is_rate=False):
    found = get(port, "/render", target=f"sumSeries(hosts.*.stats.{target})", format="json", **{"from": f"-{hours}h"})
    points = found[0]["datapoints"] if found else []
    seconds = points[1][1] - points[0][1] if is_rate and points else 1
    return sum(value or 0 for value, _ in points) * seconds


def totals(port, hours):
    """Each count, as a sum of counts and as a sum of rates."""
    targets = [(f"{path}.{it}", it != "count") for path, rate in COUNTS.items() for it in ("count", rate)]
    return [total(port, target, hours, is_rate) for target, is_rate in targets]


def test_graphite_has_the_totals_of_sql(binary, tmp_path, clock):
    chance = random.Random(1)
    sent = {}

    def expected(hours):
        recent = [counts for hour, counts in sent.items() if hour > max(sent) - hours]
        logins, timings = map(sum, zip(*recent, strict=True))
        return pytest.approx([logins, logins, timings, timings])

    with contextlib.ExitStack() as stack:
        carbon = stack.enter_context(CarbonCache(tmp_path / "whisper"))
        graphite = stack.enter_context(run_graphite_web(carbon))
        hosts = [set_up_host(stack, binary, tmp_path, carbon, name) for name in ("web1", "web2")]
        for hour in VISITS:
            # Near a window's end, for which a stop waits.
            clock.set(START + hour * HOUR + 10 * chance.randrange(60, 120) + 8)
            for host in hosts:
                host.start(UP)
            logins = [chance.randint(1, 9) for _ in hosts]
            for host, count in zip(hosts, logins, strict=True):
                send(host, [f"shop.logins:{count}|c", "shop.login_time:80|ms", "shop.login_time:120|ms|@0.5"])
            sent[hour] = (sum(logins), 3 * len(hosts))
            for host in hosts:
                host.stop()
            until(f"carbon has hour {hour}", lambda: totals(graphite, 1) == expected(1), 120)

        server = hosts[0]
        server.start(UP)
        for hours in ZOOMS:
            until(f"Graphite has {hours} hours", lambda hours=hours: totals(graphite, hours) == expected(hours), 60)
            sums = ", ".join(f"sum(count) filter (where kind = '{kind}') as {kind}" for kind in ("counter", "timer"))
            query = f"select {sums} from metrics where timestamp > now() - interval '{hours} hours'"
            is_success, output = server.execute(f'metlog query --format json "{query}"')
            assert is_success, output
            (row,) = json.loads(re.search(r"\[.*\]", output, re.DOTALL)[0])
            assert [row["counter"], row["counter"], row["timer"], row["timer"]] == expected(hours)
            assert totals(server.port(5580), hours) == expected(hours)
