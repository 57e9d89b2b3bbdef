"""A fleet's catalog, Graphite's queue, baselines, charts and `sources.json` open whole, as each release stored them."""

import json
import shutil
from collections import Counter

import pytest
import requests
from http_stub import Stub
from metlog_process import Carbon, until
from release_archives import ARCHIVES, MIDNIGHT, NO_COMPACTOR, listener, run
from stub_store import Object, RemoteMetlog, StubStore, key_of
from web_pages import card, chart, rows, text, without_extent

# The archive of d4634b4d has none of these files.
pytestmark = pytest.mark.parametrize(
    "archive", [path for path in ARCHIVES if path.name != "d4634b4d.tar.xz"], ids=lambda path: path.name
)

HOUR = 3_600
DAY = 24 * HOUR
HOSTS = 110
ONSET = MIDNIGHT + 2 * HOUR
# What each chart of `record_shop.py` shows of the rows there.
CHARTS = {
    "measure": "pro 700 ms | free 20 ms",
    "ratio": "50 %",
    "funnel": "type=open 4 100 % | type=pay 1 25 %",
    "retention": "4 25 %",
    "list": "02:00:00 bob 700 | 2025-03-03 23:01:00 ann 20",
    "metric": "[[8.0]]",
    "scraped": "[[180.0]]",
    "exceptions": "shop KeyError new",
    "incidents": "web 1",
}


@pytest.fixture
def store(recorded, tmp_path):
    """The bucket of `record_fleet.py`, with its ETags and times."""
    with StubStore("s3") as store:
        for key, (version, written) in recorded["bucket"].items():
            store.objects[key] = Object((tmp_path / "bucket" / key).read_bytes(), version, written)
        yield store


@pytest.fixture
def reader(binary, store, tmp_path, clock):
    return lambda: RemoteMetlog(
        binary, tmp_path, store.url, store.options(), extra=NO_COMPACTOR, environment=clock.environment
    )


def values(metlog, query):
    return [tuple(row.values()) for row in metlog.sql(query)]


def fetched(store, directory):
    return {key_of(it) for it in list(store.requests) if it.method == "GET" and directory in key_of(it)}


# Once the hours' seals have expired, a reader needs the split's other parts, which have the covers.
@pytest.mark.parametrize("days_later", [0, 4_000])
def test_split_is_read_in_place_of_its_manifest(recorded, store, reader, clock, days_later):
    clock.set(recorded["at"] + 60 + days_later * DAY)
    with reader() as metlog:
        hours = "select payload, count(*) from messages where dt = '2025-03-04' group by 1"
        assert dict(values(metlog, hours)) == {f"hour {hour}": HOSTS for hour in range(24)}
        assert metlog.one("select count(*) from messages") == 25 * HOSTS
    # A reader that cannot open a split gets the same rows from the manifest.
    assert {key.rpartition(".")[2] for key in fetched(store, "catalog/messages/2025-03-04")} == {"split"}


def test_shards_lead_to_each_trace(store, reader):
    with reader() as metlog:
        for trace in range(1, 12):
            store.requests.clear()
            spans = f"select service from spans where trace_id = '{trace:032x}' order by 1"
            assert values(metlog, spans) == [("cart",), ("pay",), ("stock",)]
            # A reader that cannot open the shards finds the same spans, but looks into other hours too.
            assert {key.split("/")[-2] for key in fetched(store, "spans/dt=")} == {f"hour={trace:02}"}


def test_fleet_warehouse_is_whole_and_a_trace_can_be_erased(store, reader):
    with reader() as metlog:
        code, output = metlog.run("verify")
        assert code == 0 and "nothing is damaged" in output, output
        code, output = metlog.run("delete", "--table", "spans", "--where", f"trace_id = '{3:032x}'", "--yes")
        assert code == 0, output
        spans = f"select trace_id, count(*) from spans where trace_id in ('{3:032x}', '{4:032x}') group by 1"
        assert values(metlog, spans) == [(f"{4:032x}", 3)]


def test_carbon_gets_each_unsent_line_once_and_totals_go_on(binary, recorded, tmp_path, clock):
    def orders():
        return [carbon.last().get(("stats.counters.orders.count", at)) for at in [MIDNIGHT, MIDNIGHT + 60]]

    carbon = Carbon()
    unsent = recorded["unsent"]
    options = {"name": "web", "carbon": carbon, "extra": NO_COMPACTOR, "environment": clock.environment}
    with listener(binary, tmp_path / "feeder", **options) as metlog:
        until("the unsent lines", lambda: set(unsent) <= set(carbon.lines), 120)
        metlog.send(metlog.statsd, [f"orders:10|c|T{MIDNIGHT}\norders:10|c|T{MIDNIGHT + 60}"])
        until("the totals", lambda: all((total or 0) >= 10 for total in orders()), 120)
        metlog.stop()
    carbon.close()
    assert orders() == [12, 15]
    assert Counter(line for line in carbon.lines if line in unsent) == Counter(unsent)
    points = {line.rpartition(" ")[0] for line in unsent}
    assert {"stats.counters.hits.count 3", "stats.gauges.queue 7", "stats.timers.query.upper 10"} <= points


def test_incidents_outlast_their_past(binary, recorded, tmp_path, clock):
    now = ONSET + 9 * HOUR
    clock.set(now)
    slow = {"name": "get", "kind": "SERVER", "duration": 90_000, "localEndpoint": {"serviceName": "web"}}
    seconds = range(now - 4 * HOUR, now + 900, 20)
    spans = [slow | {"traceId": f"{at:032x}", "id": f"{at:016x}", "timestamp": at * 10**6} for at in seconds]
    with listener(binary, tmp_path / "shop", name="web", extra=NO_COMPACTOR, environment=clock.environment) as metlog:
        requests.post(f"http://127.0.0.1:{metlog.zipkin}/api/v2/spans", json=spans, timeout=120).raise_for_status()
        found = requests.get(f"http://127.0.0.1:{metlog.http}/api/incidents", timeout=300).json()["incidents"]
    sentences = sorted(without_extent(incident["sentence"]) for incident in found)
    assert sentences == ["Since 01:59 UTC, vault is silent.", "Since 02:00 UTC, web is slow."]


def test_open_alerts_of_incidents_go_on_and_resolve(binary, archive, recorded, tmp_path, clock):
    def alerts_after(second):
        clock.set(ONSET + second)

        def evaluated():
            [rule] = json.loads(metlog.get("/api/alerts"))["rules"]
            state = json.loads((tmp_path / "shop/data/alerts.json").read_text())["rules"][rule["rule"]]
            return state["evaluated"] >= (ONSET + second) * 10**6 and rule

        return {it["labels"]["cause"]: it["phase"] for it in until("an evaluation", evaluated, 120)["alerts"]}

    def told():
        alerts = [alert for request in receiver.requests for alert in json.loads(request.body)["alerts"]]
        return {(it["labels"]["cause"], it["labels"]["severity"], it["status"]) for it in alerts}

    shutil.copy(archive.with_name("dcd93f3e-alerts.json"), tmp_path / "shop/data/alerts.json")
    clock.set(ONSET + 2_760)
    with Stub() as receiver:
        extra = f'{NO_COMPACTOR}[alert]\nincidents = true\nwebhook = "http://{receiver.address}/"\n'
        with listener(binary, tmp_path / "shop", name="web", extra=extra, environment=clock.environment) as metlog:
            for second in [2_760, 2_900]:
                assert alerts_after(second) == {"vault": "firing", "web": "firing"}
            assert not receiver.requests
            quick = {"name": "get", "kind": "SERVER", "duration": 30_000, "localEndpoint": {"serviceName": "web"}}
            seconds = range(ONSET + HOUR, ONSET + 2 * HOUR, 20)
            spans = [quick | {"traceId": f"{at:032x}", "id": f"{at:016x}", "timestamp": at * 10**6} for at in seconds]
            requests.post(f"http://127.0.0.1:{metlog.zipkin}/api/v2/spans", json=spans, timeout=120).raise_for_status()
            alerts_after(HOUR + 1_500)
            until("the resolution", told, 120)
    assert told() == {("vault", "warning", "firing"), ("web", "warning", "resolved")}


def shown(markup):
    """The distinct values of a chart over time, or else the text of a table or number."""
    if "data-chart=" in markup:
        return str([sorted(set(series) - {None}) for series in chart(markup)["values"]])
    return " | ".join(rows(markup)) or text(markup)


def test_saved_charts_show_their_numbers(binary, recorded, tmp_path, clock):
    clock.set(ONSET + 2_700)
    with listener(binary, tmp_path / "shop", name="web", extra=NO_COMPACTOR, environment=clock.environment) as metlog:
        time_range = f"from={MIDNIGHT - HOUR}&to={ONSET + 1_800}"
        paths = recorded["charts"]
        for kind, expected in CHARTS.items():
            report = card(metlog, f"{paths[kind]}?{time_range}", "result")
            assert expected in shown(report), kind
        page = metlog.get(f"{paths['dashboard']}?{time_range}").decode()
        for kind, expected in CHARTS.items():
            assert expected in shown(page.partition(f'class="card" id="{kind}"')[2].partition("</section>")[0]), kind


def test_sources_json_lets_outdated_rows_be_replaced(binary, recorded, tmp_path, clock):
    directory = tmp_path / "opened"
    (directory / "app.log").write_text("2025-03-04T05:06:09Z WARN three\n")
    query = "select severity from messages"
    arguments = ["query", "--format", "csv", "--from-files", "app.log", "--data", "kept", query]
    # Without a readable `sources.json`, the two earlier rows would stay.
    assert run(binary, *arguments, environment=clock.environment, cwd=directory).split() == ["severity", "4"]
