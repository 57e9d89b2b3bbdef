"""Links keep to the service and the environment of their page, and typed times are read in the page's zone."""

import html
import json
import re
import urllib.parse

import pytest
from metlog_process import until
from shifted_clock import START
from traced_requests import CLIENT, PAST, Traffic, attributes, listed
from web_pages import card, links, row, rows, send_otlp, text


def address(path, **parameters):
    return f"{path}?{urllib.parse.urlencode(parameters)}"


def box(metlog, path, name="filter"):
    content = metlog.get(path).decode().partition("<main")[2]
    return html.unescape(re.search(rf'<input [^>]*name="{name}"[^>]* value="([^"]*)"', content)[1])


def durations(metlog, path):
    return {re.search(r"[\d.,]+ m?s\b", found)[0] for found in rows(card(metlog, path, "results"))}


def test_the_links_of_an_incident_in_production_show_nothing_of_staging(start):
    metlog, traffic = start(), Traffic()
    for number, is_late in traffic.requests():
        # Staging has always had cold starts, which are slower than anything in production.
        for place, ms in [("production", 600 if is_late else 20), ("staging", 20 if number % 50 else 3000)]:
            traffic.span("search", "GET /", ms, place=place)
            request = traffic.span("cart", "GET /", ms + 5, place=place)
            traffic.span("cart", "get", ms, request, CLIENT, about={"db.system": "redis"}, place=place)
            traffic.span("cart", "select", 1, request, CLIENT, about={"db.system": "mysql"}, place=place)
    traffic.send(metlog)
    overview = f"/?{traffic.range}"

    items = listed(metlog, overview).split("<li ")[1:]
    [search] = [dict(links(item)) for item in items if "search is slow in production" in text(item)]
    [redis] = [dict(links(item)) for item in items if "calls to Redis are slow in production" in text(item)]
    assert durations(metlog, search["is slow"]) == {"600 ms"}
    assert box(metlog, search["is slow"]).startswith("service:search env:production ")
    assert all("environment=production" in link for link in [search["search"], search["Details"], redis["cart"]])
    assert "75 selected spans, 225 others" in text(metlog.get(search["Compare"]).decode())
    assert box(metlog, search["Compare"], "base").startswith("service:search env:production ")
    assert durations(metlog, redis["are slow"]) == {"600 ms"}
    assert box(metlog, redis["Redis"]) == "callee:redis env:production"

    for table, name in [("services", "search"), ("dependencies", "Redis")]:
        [line] = [it for it in card(metlog, overview, table).split("<tr>") if text(it).startswith(name)]
        [(p95, behind)] = [(label, link) for label, link in links(line) if label.endswith(" ms")]
        assert "in production" in text(line) and float(p95.split()[0]) == pytest.approx(600, rel=0.1)
        assert durations(metlog, behind) == {"600 ms"}

    assert "No incidents" in metlog.get(f"/incidents?environment=staging&{traffic.range}").decode()
    services = card(metlog, f"/services?environment=staging&{traffic.range}", "all-services")
    assert "300" in dict(links(row(services, "search")))


def test_env_and_callee_find_the_rows_that_pages_count_under_these_names(start):
    metlog, traffic = start(), Traffic()
    next(traffic.requests())
    called = {
        "by-name": {"server.address": "pay.example"},
        "by-url": {"url.full": "https://jo:secret@pay.example/charge"},
        "longer": {"url.full": "https://pay.example.org/?to=//pay.example/"},
    }
    for name, about in called.items():
        traffic.span("cart", name, 5, kind=CLIENT, about=about)
    traffic.span("pay", "served", 5, about=called["by-name"])
    traffic.send(metlog)
    named = {
        "by-namespace": {"k8s.namespace.name": "live"},
        "overruled": {"k8s.namespace.name": "live", "deployment.environment.name": "staging"},
    }
    for name, resource in named.items():
        spans = [traffic.span("pod", name, 5)]
        sent = {"resource": {"attributes": attributes(resource | {"service.name": "pod"})}}
        send_otlp(metlog, "traces", {"resourceSpans": [sent | {"scopeSpans": [{"spans": spans}]}]})

    def found(search):
        path = address("/traces", filter=search, typed="spans", results="spans") + f"&{traffic.range}"
        return sorted(line.split()[3] for line in rows(card(metlog, path, "results")))

    assert found("callee:pay.example") == ["by-name", "by-url"]
    assert [found("service:pod env:live"), found("service:pod -env:live")] == [["by-namespace"], ["overruled"]]


def test_a_chart_marks_only_the_deploys_in_its_scope(start):
    metlog = start()
    for service, place in [("cart", "production"), ("cart", "staging"), ("mail", "production")]:
        for version, ago in [("1", 1200), ("2", 600)]:
            resource = {"service.name": service, "service.version": version, "deployment.environment": place}
            records = [{"logRecords": [{"timeUnixNano": str((PAST - ago) * 10**9)}]}]
            sent = {"resource": {"attributes": attributes(resource)}, "scopeLogs": records}
            send_otlp(metlog, "logs", {"resourceLogs": [sent]})

    def marks(search):
        page = metlog.get(address("/messages/chart", filter=search) + f"&{Traffic().range}").decode()
        deploys = json.loads(metlog.get(html.unescape(re.search(r'data-deploys-at="([^"]*)"', page)[1])))
        return sorted(f"{it['service']} {it['label']}" for it in deploys)

    assert marks("service=cart") == ["cart 2 in production", "cart 2 in staging"]
    assert marks("service=cart field.env=production") == ["cart 2 in production"]
    assert marks("field.env=production") == ["cart 2 in production", "mail 2 in production"]


def test_typed_times_are_read_in_the_zone_in_which_times_are_shown(start):
    metlog = start()
    message = {"timestamp": "2027-01-02T12:00:30Z", "payload": "noon", "fields": {"at": "2027-01-02 21:00:30"}}
    metlog.send(metlog.metlog, [json.dumps(message | {"type": "log"})])
    until("the message", lambda: metlog.one("select count(*) from messages") == 1)

    def explore(condition, zone="Asia/Tokyo"):
        sql = f"select payload from messages where {condition}"
        return metlog.get(address("/explore/result", sql=sql, zone=zone)).decode()

    local = "timestamp between '2027-01-02 21:00' and '2027-01-02 21:01:00'"
    for condition in [local, "timestamp = timestamp '2027-01-02 21:00:30'", "fields['at'] = '2027-01-02 21:00:30'"]:
        assert 'data-rows="1"' in explore(condition), condition
    assert 'data-rows="0"' in explore(local, "utc")
    download = dict(links(explore(local)))["JSON"].replace("zone=Asia%2FTokyo", "zone=utc")
    assert "zone=utc" in download and json.loads(metlog.get(download)) == [{"payload": "noon"}]
    assert f'data-column="{len("select payload from messages where  and ") + len(local) + 1}"' in explore(
        f"{local} and nothing"
    )

    search = {
        "filter": 'timestamp>="2027-01-02 21:00" timestamp<2027-01-02T21:01',
        "typed": "messages",
        "from": START - 3600,
    }
    found = [metlog.get(address("/messages", **search, zone=zone)).decode() for zone in ["Asia/Tokyo", "utc"]]
    assert ["noon" in page for page in found] == [True, False]


def test_the_users_of_one_environment_lead_to_the_same_number(start):
    metlog = start()
    sent = [{"user": f"{place}{n}", "env": place} for place, users in [("live", 3), ("test", 20)] for n in range(users)]
    metlog.send(metlog.metlog, [json.dumps({"type": "log", "logger": "cart", "fields": fields}) for fields in sent])
    until("the messages", lambda: metlog.one("select count(*) from messages") == 23)

    users = card(metlog, "/services?service=cart&environment=live", "unique-users-per-day")
    behind = next(link for label, link in links(users) if label == "3")
    numbers = re.findall(r"\b\d+\b", text(card(metlog, behind, "result")))
    assert "3" in numbers and "23" not in numbers
