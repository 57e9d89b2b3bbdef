"""A request counts in the environment that its row names: in incidents, on a service's page, and in the alert form."""

import json
import re

import pytest
import requests
from metlog_process import free_port, until
from remote_write import series, write
from traced_requests import CLIENT, PAST, Traffic, attributes, incidents, listed
from web_pages import card, links, rows, send_otlp, text

RANGE = Traffic().range
PLACES = ["production", "staging"]


def fails(place, at):
    return place == "staging" and at >= PAST - 600


def logs(metlog, resource, records):
    sent = {"resource": {"attributes": attributes(resource)}, "scopeLogs": [{"logRecords": records}]}
    send_otlp(metlog, "logs", {"resourceLogs": [sent]})


def access_log(metlog, service, key, is_of_resource):
    for place in PLACES:
        own = {} if is_of_resource else {key: place}
        lines = [
            (at, own | {"method": "GET", "status": "500" if fails(place, at) else "200"})
            for at in range(PAST - 2400, PAST, 2)
        ]
        records = [{"timeUnixNano": str(at * 10**9), "attributes": attributes(fields)} for at, fields in lines]
        logs(metlog, {"service.name": service} | ({key: place} if is_of_resource else {}), records)


def plain_log(metlog, service):
    for place in PLACES:
        records = [
            {"timeUnixNano": str(at * 10**9), "severityNumber": 17 if fails(place, at) else 9}
            for at in range(PAST - 2400, PAST, 2)
        ]
        logs(metlog, {"service.name": service, "deployment.environment.name": place}, records)


def timer(metlog, service, key):
    for place in PLACES:
        points = [
            {"startTimeUnixNano": str(at * 10**9), "timeUnixNano": str((at + 15) * 10**9), "count": 30}
            | {"bucketCounts": [30, 0], "explicitBounds": [10]}
            | {"attributes": attributes({"http.response.status_code": "500" if fails(place, at) else "200"})}
            for at in range(PAST - 2400, PAST, 15)
        ]
        histogram = {"aggregationTemporality": 1, "dataPoints": points}
        metric = {"name": "http.server.request.duration", "unit": "ms", "histogram": histogram}
        resource = {"attributes": attributes({"service.name": service, key: place})}
        send_otlp(
            metlog, "metrics", {"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": [metric]}]}]}
        )


def histogram(port, job, label):
    scrapes = range(PAST - 2400, PAST + 1, 15)
    for place in PLACES:
        for code in ["200", "500"]:
            counts = [
                (end, sum(30 for at in scrapes if at < end and fails(place, at) == (code == "500"))) for end in scrapes
            ]
            write(
                port,
                series(
                    "http_request_duration_seconds_count", counts, job=job, instance=place, code=code, **{label: place}
                ),
            )


def test_a_failure_in_staging_is_not_one_in_production_whatever_counts_the_requests(start):
    port = free_port()
    metlog = start(listener=f'http = "127.0.0.1:{port}"\n')
    access_log(metlog, "by-resource", "deployment.environment.name", True)
    access_log(metlog, "by-field", "env", False)
    access_log(metlog, "by-namespace", "k8s.namespace.name", True)
    timer(metlog, "timed", "deployment.environment.name")
    timer(metlog, "timed-pod", "k8s.namespace.name")
    with_page = ["by-resource", "by-field", "by-namespace", "timed", "timed-pod"]
    histogram(port, "scraped", "environment")
    histogram(port, "scraped-env", "env")
    found = {it["cause"]: (it["environment"], it["severity"]) for it in incidents(metlog, RANGE)}
    assert found == dict.fromkeys([*with_page, "scraped", "scraped-env"], ("staging", "critical"))

    for service in with_page:
        page = f"/services?service={service}&{RANGE}"
        tabs = dict(links(metlog.get(page).decode()))
        rates = [re.search(r"error rate (\S+) %", text(card(metlog, tabs[place], "summary")))[1] for place in PLACES]
        assert [round(float(rate)) for rate in rates] == [0, 25], service
        assert [service in listed(metlog, tabs[place]) for place in PLACES] == [False, True]


def test_an_environment_that_got_its_name_hours_ago_is_not_silent_but_a_dead_one_is(start):
    metlog, change = start(), PAST - 5 * 3600
    times = [*range(PAST - 29 * 3600, PAST - 21 * 3600, 10), *range(change - 3600, PAST, 10)]
    for service, before, after in [
        ("named", [""], ["production"]),
        ("renamed", ["prod", "staging"], ["production", "staging"]),
        ("dead", ["production", "staging"], ["staging"]),
    ]:
        lines = [(at, {"env": place} if place else {}) for at in times for place in (before if at < change else after)]
        records = [
            {"timeUnixNano": str(at * 10**9), "attributes": attributes(own | {"method": "GET", "status": "200"})}
            for at, own in lines
        ]
        logs(metlog, {"service.name": service}, records)
    found = [(it["cause"], it["state"], it["environment"]) for it in incidents(metlog, RANGE)]
    assert found == [("dead", "silent", "production")]


def test_error_messages_count_for_the_environments_that_have_them(start):
    metlog = start()
    plain_log(metlog, "job")
    assert [(it["state"], it["environment"]) for it in incidents(metlog, RANGE)] == [("more errors", "staging")]


def test_each_card_of_a_service_follows_the_chosen_environment(start):
    metlog, traffic = start(), Traffic()
    for _ in traffic.requests(40):
        for place, route, callee, store in [("production", "/a", "cart", "redis"), ("staging", "/b", "pay", "mysql")]:
            request = traffic.span("web", f"GET {route}", 20, place=place)
            traffic.span(callee, "GET /", 5, traffic.span("web", "GET", 6, request, CLIENT, place=place), place=place)
            traffic.span("web", "get", 2, request, CLIENT, about={"db.system": store}, place=place)
    traffic.send(metlog)
    for place in PLACES:
        record = {
            "timeUnixNano": str((PAST - 9) * 10**9),
            "severityNumber": 17,
            "body": {"stringValue": f"oops in {place}"},
        }
        # The namespace counts only where no other field names an environment.
        record["attributes"] = attributes({"namespace": "production"})
        logs(metlog, {"service.name": "web", "deployment.environment": place, "service.version": place[0]}, [record])

    def names(place, name):
        found = rows(card(metlog, f"/services?service=web&environment={place}&{RANGE}", name))
        return sorted(re.match(r"(GET |calls |oops in )?\S+", row)[0] for row in found)

    cards = ["routes", "dependencies", "most-frequent-errors", "versions"]
    production = [["GET /a"], ["calls Redis", "calls cart"], ["oops in production"], ["p"]]
    staging = [["GET /b"], ["calls MySQL", "calls pay"], ["oops in staging"], ["s"]]
    assert [[names(place, name) for name in cards] for place in PLACES] == [production, staging]
    assert [names("", name) for name in cards] == [
        sorted(one + two) for one, two in zip(production, staging, strict=True)
    ]
    page = f"/services?service=web&environment=staging&{RANGE}"
    assert len(rows(card(metlog, dict(links(card(metlog, page, "summary")))["10"], "results"))) == 10
    assert len(rows(card(metlog, dict(links(card(metlog, page, "summary")))["1"], "rows"))) == 1
    assert 'class="fault"' not in metlog.get(page).decode()


SHOUTED = "SELECT cause, environment, affected FROM :incidents"


@pytest.mark.parametrize(
    ("typed", "causes"),
    [
        ({"query.kind": "incidents", "query.environment": "production"}, ["outage"]),
        ({"sql": SHOUTED, "alert.paging": "true"}, ["outage", "staged"]),
        ({"query.kind": "incidents", "alert.paging": "false"}, ["mild", "outage", "staged"]),
    ],
)
def test_the_form_chooses_the_environment_and_whether_a_rule_pages(start, clock, typed, causes):
    metlog, traffic = start(), Traffic(int(clock.now()) + 240)
    for n, _ in traffic.requests(1800, 1):
        is_bad = traffic.at > traffic.end - 600
        traffic.span("outage", "GET /", 9, fails=is_bad, place="production")
        traffic.span("staged", "GET /", 9, fails=is_bad, place="staging")
        # Failing calls that no request suffers from wake nobody.
        request = traffic.span("web", "GET /", 9, place="production")
        traffic.span("web", "GET", 2, request, CLIENT, is_bad and n % 2, {"server.address": "mild"}, place="production")
    traffic.send(metlog)
    form = {"title": "Own", "alert.threshold": "0", "alert.window": "5m", "alert.every": "1s", "action": "save"} | typed
    response = requests.post(f"http://127.0.0.1:{metlog.http}/alerts/new", form, allow_redirects=False, timeout=60)
    assert response.status_code == 303, text(response.text)

    def firing():
        rules = json.loads(metlog.get("/api/alerts"))["rules"]
        return sorted(alert["labels"]["cause"] for rule in rules for alert in rule["alerts"])

    assert until("the alerts", firing, 120) == causes
