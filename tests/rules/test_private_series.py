"""Random series with secrets in their labels, sent by every route under random privacy rules. No secret may remain, and
no number may change."""

import collections
import json
import random
import socket
from dataclasses import dataclass

import clock
import grpc_calls
import otlp_points
import pytest
import remote_write
import requests
from http_stub import Stub
from leaks import alert_on, notified, served, written
from metlog_process import free_port, until
from reloading import command

TARGETS = {
    "password": "fields = 'password'",
    "mail": r"payload = '[a-z]+@example\.org'",
    "card": "payload = '[0-9]{13,16}'",
}
SERIES = 8
# This bound has enough digits for the rule for cards.
BOUND = "0.30000000000000004"


@dataclass
class Series:
    labels: dict[str, str]
    secret: str
    value: int


def random_rules(chance):
    lines = []
    for target in chance.sample([*TARGETS.values()], len(TARGETS)):
        action = chance.choice(["mask", "drop", "hash"])
        lines += ["[[privacy.rules]]", target, f"action = '{action}'"]
        lines += chance.choice([[], ["service = 'shop'"], ["logger = 'shop'"]])
        lines += ["key = 'key-of-the-test'"] * (action == "hash")
    return "\n".join([*lines, ""])


def random_series(chance):
    """Pairs of series that differ only in their secret."""
    for _ in range(SERIES // 2):
        kind = chance.choice([*TARGETS])
        forms = {
            "password": [{"password": "§"}, {"Password": "§", "again": "§"}, {"url": "/x?password=§", "by": "a-§"}],
            "mail": [{"user": "§"}, {"note": "to(§)"}],
            "card": [{"card": "§"}, {"path": "/pay/§/now"}],
        }
        form = chance.choice(forms[kind])
        for _ in range(2):
            word = "".join(chance.choices("ghijklmnopqrstuvwxyz", k=12))
            secret = {"password": word, "mail": f"{word}@example.org", "card": str(chance.randrange(10**15, 10**16))}[
                kind
            ]
            labels = {key: value.replace("§", secret) for key, value in form.items()}
            yield Series(labels | {"zone": "bystander"}, secret, chance.randrange(1, 1000))


def statsd_lines(series):
    """One line for each kind of value in each notation of tags, and a secret as a member of a set."""
    pairs = [f"{key}={value}" for key, value in series.labels.items()]
    for kind, ending in [("counter", "c"), ("gauge", "g"), ("timer", "ms"), ("set", "s")]:
        value = f"{'everyone' if kind == 'set' else series.value}|{ending}"
        yield f"shop.{kind}.dog:{value}|#" + ",".join(f"{key}:{text}" for key, text in series.labels.items())
        yield f"shop.{kind}.container:{value}|#{','.join(pairs)}|c:abc"
        yield f"shop.{kind}.graphite;{';'.join(pairs)}:{value}"
        yield f"shop.{kind}.influx,{','.join(pairs)}:{value}"
        yield f"shop.{kind}.signalfx[{','.join(pairs)}]:{value}"
        yield f"shop.{kind}.mixed;site=a,{';'.join(pairs)}:{value}"
    yield f"shop.members:{series.secret if series.secret.isdigit() else f'password={series.secret}'}|s"


def send_otlp(url, grpc_port, all_series, start, turn):
    """Sends totals that grow by each series' value in every turn, with the labels in each place that OTLP has.
    The second turn goes over gRPC."""
    time = start + turn
    for place in ["point", "resource", "scope"]:
        for series in all_series:
            labels = {it: series.labels if it == place else {} for it in ["point", "resource", "scope"]}
            total = otlp_points.number(time, turn * series.value, start, labels["point"])
            value = otlp_points.number(time, series.value, time - 1, labels["point"])
            histogram = otlp_points.explicit(time, [series.value] * turn, [500], start, labels["point"])
            metrics = [
                otlp_points.metric("counter", f"total.{place}", [total]),
                otlp_points.metric("counter", f"delta.{place}", [value], temporality=otlp_points.DELTA),
                otlp_points.metric("histogram", f"histogram.{place}", [histogram]),
                otlp_points.metric("gauge", f"otlp.gauge.{place}", [value]),
            ]
            resource = {"attributes": otlp_points.pairs({"service.name": "shop", **labels["resource"]})}
            scopes = [{"scope": {"attributes": otlp_points.pairs(labels["scope"])}, "metrics": metrics}]
            request = {"resourceMetrics": [{"resource": resource, "scopeMetrics": scopes}]}
            if turn == 2:
                assert grpc_calls.export(grpc_port, "metrics", request) == b""
            else:
                response = requests.post(url, json=request, timeout=60)
                assert (response.status_code, response.json()) == (200, {})


def push(port, all_series, time):
    labels = {"job": "shop", "le": BOUND}
    request = b"".join(remote_write.series("pushed", [(time, it.value)], **it.labels, **labels) for it in all_series)
    remote_write.write(port, request)


def page(all_series):
    lines = [f"# HELP scraped Tried password={all_series[0].secret} once."]
    for series in all_series:
        labels = ",".join(f'{key}="{value}"' for key, value in series.labels.items())
        lines.append(f"scraped{{{labels}}} {series.value}")
    return "\n".join([*lines, ""]).encode()


def send_oslo(path, all_series):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        for series in all_series:
            action = {"action": "inc", "value": series.value}
            reading = {"module": "shop", "name": "oslo", "action": action, "labels": series.labels}
            sender.sendto(json.dumps(reading).encode(), str(path))


def has_last_lines(metlog, all_series):
    """Whether the last lines of statsd and of oslo are stored. They may fall into different windows."""
    rows = metlog.sql(
        "select name, sum(count) as n from metrics where name in ('shop.members', 'shop.oslo') group by 1"
    )
    expected = {"shop.members": SERIES, "shop.oslo": sum(series.value for series in all_series)}
    return {row["name"]: row["n"] for row in rows} == expected


def check_numbers(metlog, all_series):
    """Each name has the sum of the values that were sent, and each series that cannot be added up is still there."""
    values = sorted(series.value for series in all_series)
    rows = collections.defaultdict(list)
    for row in metlog.sql("select name, tags, count, sum, value from metrics where name not like 'statsd.%'"):
        rows[row["name"]].append(row)

    def gauges(name):
        return sorted({json.dumps(row["tags"]): row["value"] for row in rows[name]}.values())

    def total(name, column):
        return sum(row[column] or 0 for row in rows[name])

    for notation in ["dog", "container", "graphite", "influx", "signalfx", "mixed"]:
        assert total(f"shop.set.{notation}", "count") == SERIES, notation
        assert total(f"shop.counter.{notation}", "count") == sum(values), notation
        assert total(f"shop.timer.{notation}", "sum") == sum(values), notation
        assert gauges(f"shop.gauge.{notation}") == values, notation
    assert total("shop.members", "count") == SERIES
    assert total("shop.oslo", "count") == sum(values)
    for place in ["point", "resource", "scope"]:
        for name in ["total", "delta", "histogram"]:
            assert total(f"{name}.{place}", "sum") == 3 * sum(values), (name, place)
        assert gauges(f"otlp.gauge.{place}") == values, place

    for name in ["pushed", "scraped"]:
        found = metlog.sql(f"select labels, max(value) as value from samples where name = '{name}' group by 1")
        assert sorted(row["value"] for row in found) == values, name
    assert metlog.one(f"select count(*) from samples where labels like '%{BOUND}%'") == 3 * SERIES


@pytest.mark.parametrize("seed", range(4))
def test_random_series_keep_their_numbers_by_every_route_and_leave_no_secret(start_metlog, tmp_path_factory, seed):
    chance = random.Random(seed)
    rules = random_rules(chance)
    all_series = [*random_series(chance)]
    directory = tmp_path_factory.mktemp("series")
    http, otlp, grpc, oslo = free_port(), free_port(), free_port(), directory / "oslo"
    with Stub() as webhook, Stub(lambda _: (200, {"Content-Type": "text/plain"}, page(all_series))) as target:
        job = f'[[listener.scrape]]\njob = "shop"\ntargets = ["{target.address}"]\ninterval = "1s"\n'
        extra = rules + job + alert_on(directory / "reports", webhook, "select name || labels as text from samples")
        listener = f'http = "127.0.0.1:{http}"\notlp_http = "127.0.0.1:{otlp}"\noslo_metrics_unix = "{oslo}"\n'
        listener += f'otlp_grpc = "127.0.0.1:{grpc}"\n'
        metlog = start_metlog(listener=listener, extra=extra + otlp_points.NO_COMPACTOR, roll="1h")

        metlog.send(metlog.statsd, [line for series in all_series for line in statsd_lines(series)])
        send_oslo(oslo, all_series)
        start = int(clock.now()) + 1
        for turn in [1, 2, 3]:
            send_otlp(f"http://127.0.0.1:{otlp}/v1/metrics", grpc, all_series, start, turn)
            push(http, all_series, start + turn)
            if turn == 2:
                # A running total must go on as the same series after a restart.
                until("statsd's windows are closed", lambda: has_last_lines(metlog, all_series))
                metlog.kill()
                metlog.start()

        def check():
            assert metlog.ledger()["rejected"] == 0
            check_numbers(metlog, all_series)
            pages = ["/prometheus/api/v1/series?match[]=pushed&match[]=scraped", "/prometheus/api/v1/metadata"]
            content = notified(webhook, ["pushed", "scraped"]) + written(metlog)
            content += served(metlog, ["metrics", "samples", "sample_metadata"], pages)
            assert [it.secret for it in all_series if it.secret.encode() in content] == [], rules

        until("the target is scraped", lambda: metlog.sql("select 1 from samples where name = 'scraped'"))
        check()
        metlog.stop()
        assert command(metlog, "compact", "--config", str(metlog.config)).returncode == 0
        metlog.start()
        check()
        metlog.stop()


def test_a_series_keeps_its_owner_if_a_covered_label_has_the_same_value(start_metlog):
    http = free_port()
    rule = "[[privacy.rules]]\nfields = 'user'\naction = 'mask'\n"
    metlog = start_metlog(listener=f'http = "127.0.0.1:{http}"\n', extra=rule)
    remote_write.write(http, remote_write.series("open", [(clock.now(), 3)], job="postgres", user="postgres"))
    metlog.send(metlog.statsd, ["logins:1|c|#service:postgres,user:postgres,role:postgres"])

    labels = json.loads(metlog.one("select labels from samples where name = 'open'"))
    assert (labels["job"], labels["user"]) == ("postgres", "***")
    query = "select tags from metrics where name = 'logins'"
    until("the window is closed", lambda: metlog.sql(query))
    assert metlog.sql(query) == [{"tags": {"service": "postgres", "user": "***", "role": "***"}}]


def test_resources_stay_apart_if_their_points_have_a_covered_label_too(start_metlog):
    otlp = free_port()
    rule = "[[privacy.rules]]\nfields = 'address'\naction = 'mask'\n"
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{otlp}"\n', extra=rule)
    time = int(clock.now())
    for address, value in [("10.0.0.1", 3), ("10.0.0.2", 50)]:
        gauge = otlp_points.metric("gauge", "depth", [otlp_points.number(time, value, 0, {"address": "10.9.9.9"})])
        resource = {"service.name": "shop", "pod.address": address}
        otlp_points.send(f"http://127.0.0.1:{otlp}/v1/metrics", gauge, resource=resource)

    def values():
        result = json.loads(metlog.get("/prometheus/api/v1/query?query=depth"))["data"]["result"]
        return sorted(series["value"][1] for series in result)

    until("both series are there", lambda: values() == ["3", "50"])
