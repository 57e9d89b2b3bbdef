"""Charts, funnels, retention and alerts of a report's rows have the numbers of a plain count."""

import json
import random
from collections import Counter, defaultdict
from datetime import UTC, datetime

import clock
import pytest
import requests
from metlog_process import free_port, until
from saved_reports import dashboard, save
from web_pages import PostedForm, links, text

DAY = 86_400
START = int(datetime(2026, 11, 2, tzinfo=UTC).timestamp())
END = START + 5 * DAY
RANGE = {"from": START, "to": END, "zone": "UTC"}
PLANS = {f"{n:03}": ["free", "pro", "test"][n % 3] for n in range(60)}
# The report has its own condition on the range, and a time in ns. `level` and `pid` also mean something in logs.
EVENTS_SQL = """
select timestamp::timestamptz as timestamp, type, tokens, fields, account as user, plan, plan as level, plan as pid,
       fields['amount']::decimal(10, 2) as amount, fields['amount']::int > 4 as is_large
from messages join reports.accounts on fields['account'] = account
where timestamp >= :from and timestamp < :to and plan != 'test'
"""


def generate():
    chance = random.Random(7)
    times = chance.sample(range(START - 2 * DAY, END + 4 * DAY), 700)
    return [(at, chance.choice(list(PLANS)), chance.choice(["visit", "buy"]), chance.randint(1, 9)) for at in times]


SENT = sorted(generate())
EVENTS = [event for event in SENT if PLANS[event[1]] != "test"]
IN_RANGE = [event for event in EVENTS if START <= event[0] < END]


def send(metlog, events):
    messages = [
        {"type": kind, "timestamp": datetime.fromtimestamp(at, UTC).isoformat(), "tokens": [kind]}
        | {"fields": {"account": user, "amount": amount}}
        for at, user, kind, amount in events
    ]
    requests.post(metlog.intake, json=messages, timeout=60).raise_for_status()


@pytest.fixture
def shop(start_metlog, tmp_path):
    (tmp_path / "accounts.csv").write_text("account,plan\n" + "".join(f"{it},{plan}\n" for it, plan in PLANS.items()))
    (tmp_path / "events.toml").write_text(f'title = "Events"\nsql = """{EVENTS_SQL}"""\n')
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=f'[web]\nreports = "{tmp_path}"\n')
    metlog.intake, metlog.reports = f"http://127.0.0.1:{port}/api/messages", tmp_path
    send(metlog, SENT)
    return metlog


def get(metlog, path, parameters=None):
    return requests.get(f"http://127.0.0.1:{metlog.http}{path}", parameters, timeout=120)


def run(metlog, keys, more="", **values):
    lines = "".join(f"{key} = {json.dumps(value)}\n" for key, value in ({"of": "events"} | keys).items())
    (metlog.reports / "chart.toml").write_text(f'title = "Chart"\n{more}\n[query]\n{lines}')
    return get(metlog, "/api/reports/chart", RANGE | values)


def table(metlog, keys, more="", **values):
    response = run(metlog, keys, more, **values)
    assert response.ok, response.text
    return [tuple(row.values()) for row in response.json()]


def test_the_columns_of_a_report_are_the_fields(shop):
    revenue = Counter()
    for _, user, kind, amount in IN_RANGE:
        revenue[PLANS[user]] += amount * (kind == "buy")
    keys = {"filter": "type=buy", "measure": "sum", "field": "amount", "by": "plan", "show": "top"}
    assert dict(table(shop, keys)) == revenue

    for search, matches in [
        ("level:pro pid!=free", lambda user, kind, amount: PLANS[user] == "pro"),
        ("amount=5 or user=007", lambda user, kind, amount: amount == 5 or user == "007"),
        ("user=7", lambda user, kind, amount: False),
        ("is_large=true amount<8", lambda user, kind, amount: 4 < amount < 8),
        ("-token:buy fields.amount in (1, 2)", lambda user, kind, amount: kind != "buy" and amount < 3),
        ("plan:fr*", lambda user, kind, amount: PLANS[user] == "free"),
    ]:
        assert table(shop, {"filter": search, "show": "number"}) == [(sum(matches(*it[1:]) for it in IN_RANGE),)], (
            search
        )

    variable = {"filter": "plan=${plan} type=buy", "measure": "sum", "field": "amount", "show": "number"}
    assert table(shop, variable, '[[parameters]]\nname = "plan"', plan="pro") == [(revenue["pro"],)]
    assert table(shop, variable, '[[parameters]]\nname = "plan"') == [(revenue.total(),)]
    bins = table(shop, {"kind": "histogram", "field": "amount", "width": 1})
    assert {at_least: count for at_least, _, count in bins} == Counter(event[3] for event in IN_RANGE)

    for keys, cause in [
        ({"by": "plann"}, "did you mean `plan`"),
        ({"filter": "buy"}, "as in type=buy"),
        ({"of": "accounts"}, "`timestamp`"),
        ({"of": "evnts"}, "evnts"),
    ]:
        refused = run(shop, keys)
        assert refused.status_code == 400 and cause in refused.text, refused.text


def test_funnels_and_retention_read_the_report_beyond_the_range(shop):
    histories = defaultdict(lambda: {"visit": [], "buy": []})
    for at, user, kind, _ in EVENTS:
        histories[user][kind].append(at)

    funnel, cohorts, returned = defaultdict(lambda: [0, 0]), Counter(), Counter()
    for user, history in histories.items():
        starts = [at for at in history["visit"] if START <= at < END]
        if starts:
            funnel[PLANS[user]][0] += 1
            funnel[PLANS[user]][1] += any(start < at <= start + DAY for start in starts for at in history["buy"])
            cohort = starts[0] // DAY
            cohorts[cohort] += 1
            returned.update((cohort, day) for day in {at // DAY for at in history["buy"]} if day >= cohort)

    rows = table(shop, {"kind": "funnel", "step": ["type=visit", "type:buy"], "by": "plan"})
    assert {plan: [first, second] for plan, first, second, _ in rows} == funnel

    def day(time):
        return int(datetime.fromisoformat(time).timestamp()) // DAY

    rows = table(shop, {"kind": "retention", "first": "type=visit", "again": "type=buy"})
    assert {day(cohort): users for cohort, _, _, users in rows} == cohorts
    assert {(day(cohort), day(period)): count for cohort, period, count, _ in rows if count} == returned
    assert any(period >= END // DAY for _, period in returned)


def test_a_chart_of_a_report_is_made_saved_and_watched_in_the_web_ui(shop):
    def page(path, parameters=None):
        found = get(shop, path, parameters).text
        assert 'class="fault"' not in found, text(found.split('class="fault"')[1])[:500]
        return found

    assert get(shop, "/explore/completions", {"table": "reports", "prefix": "ev"}).json() == ["events"]
    assert get(shop, "/explore/completions", RANGE | {"of": "events", "prefix": "p"}).json() == ["plan", "pid"]
    assert get(shop, "/explore/completions", RANGE | {"of": "events", "field": "plan", "prefix": "p"}).json() == ["pro"]

    address = dict(links(page("/reports/events", RANGE)))["Chart these rows"]
    chart = page(address, {"typed": "messages", "filter": "level:pro", "by": "type", "show": "top"})
    bought = sum(kind == "buy" and PLANS[user] == "pro" for _, user, kind, _ in IN_RANGE)
    assert "Rows of events by type: level=pro" in chart and f" buy {bought} " in text(chart) + " "
    behind = dict(links(chart))["buy"].replace("/explore?", "/explore/export?format=json&")
    assert len(get(shop, behind).json()) == bought
    for kind in [{"kind": "funnel", "step": ["type=visit", "type=buy"]}, {"kind": "retention"}]:
        page(address, kind)

    form = dict(links(chart))["Save as report"]
    fields = dict(PostedForm(page(form)).fields)
    assert fields["query.of"] == "events"
    path = save(shop, form, fields | {"title": "Kinds", "query.filter": ""}).partition("?")[0]
    board = dashboard(shop, path).partition("?")[0]
    assert f" buy {bought} " in text(page(board, RANGE | {"panel-filter": "plan:pro"})) + " "
    name = path.split("/")[-1]
    picking = save(shop, "/dashboards/-/new", {"title": "Picking", "panels.0.report": name, "pickers": "plan"})
    picked = page(picking.partition("?")[0], RANGE | {"plan": "pro"})
    assert 'name="plan" value="free"' in picked and f" buy {bought} " in text(picked) + " "
    assert "not filtered: no field country" in page(board, RANGE | {"panel-filter": "country:DE"})

    now = int(clock.now())
    send(shop, [(now - 5, user, "buy", amount) for user, amount in [("000", 1), ("001", 8), ("002", 9), ("004", 3)]])
    alert = {"query.kind": "measure", "query.of": "events", "query.measure": "sum", "query.field": "amount"}
    alert |= {"query.by": "plan", "alert.comparison": ">", "alert.threshold": "5", "alert.window": "30m"}
    save(shop, "/alerts/new", alert | {"title": "Spending", "alert.every": "1s"})

    def firing():
        rules = [rule for rule in get(shop, "/api/alerts").json()["rules"] if rule["title"] == "Spending"]
        return {alert["labels"]["plan"]: alert["value"] for rule in rules for alert in rule["alerts"]}

    assert until("the alert fires", firing, 120) == {"pro": 11}
