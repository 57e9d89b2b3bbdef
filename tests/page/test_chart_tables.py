"""One chart, one table: its page, its file, its report with any type of chart, and its panel have the numbers that
plain Python computes, in three time zones and across a change of clocks. CI checks the first zone, and the full tier
all three."""

import csv
import io
import json
import math
import random
import re
import urllib.parse
from collections import Counter, defaultdict
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import clock
import pytest
import requests
from metlog_process import all_stored, free_port, until
from remote_write import series, write
from saved_reports import NEW, dashboard, post, save, send
from shifted_clock import START
from web_pages import chart, links, rows, text

HOUR = 3600
DAY = 24 * HOUR
# A zone two hours ahead of UTC, where the tests begin at 14:20, and the start of today there.
ZONE = "Etc/GMT-2"
MIDNIGHT = START // DAY * DAY - 2 * HOUR
# The clocks of Berlin go back on 26 October, and those of Los Angeles on 2 November.
FIRST = int(datetime(2025, 10, 24, tzinfo=UTC).timestamp())
ZONES = ["Europe/Berlin", "America/Los_Angeles", "Asia/Kolkata"]
# The hours in UTC around those changes and the zones' midnights. Using only these keeps the objects few.
HOURS = [0, 1, 7, 8, 9, 18, 22, 23]
SEVERAL = {"measure": "count", "measure2": "count", "only2": "fields.status>=500", "measure3": "p95", "field3": "ms"}


def generate():
    chance = random.Random(1)
    times = [FIRST + day * DAY + hour * HOUR + at for day in range(12) for hour in HOURS for at in range(1, HOUR, 2)]
    for number, at in enumerate(sorted(chance.sample(times, 900))):
        user = chance.randrange(5 + (at - FIRST) // (2 * HOUR))
        yield SimpleNamespace(
            at=at,
            token=chance.choice(["visit", "visit", "paid"]),
            user=f"u{user}",
            variant=chance.choice("AB"),
            route=chance.choice(["/", "/", "/", "/cart", "/cart", "/pay"]),
            status=chance.choice([200, 200, 200, 500, 503]),
            ms=chance.randrange(1, 200),
            amount=chance.randrange(100, 20_000) / 100 if number % 300 != 150 else 90_000.25,
        )


EVENTS = list(generate())


def grouped(events, key):
    groups = defaultdict(list)
    for event in events:
        groups[key(event)].append(event)
    return groups


def revenue(events):
    return pytest.approx(sum(event.amount for event in events))


def users(events):
    return len({event.user for event in events})


def p95(events):
    return sorted(event.ms for event in events)[math.ceil(0.95 * len(events) - 1e-9) - 1]


def query_of(address):
    return dict(urllib.parse.parse_qsl(address.partition("?")[2]))


def exact_rows(markup):
    """The exact values in each row, by its name."""
    found = re.findall(r'<th scope="row"[^>]*>(.*?)</th>(.*?)</tr>', markup)
    return {text(name): [float(it) for it in re.findall(r'title="([^"]*)"', cells)] for name, cells in found}


def big_numbers(markup):
    return [text(found) for found in re.findall(r"<strong[^>]* title=.*?</strong>", markup)]


def get(metlog, path, **keys):
    page = metlog.get(f"{path}?{urllib.parse.urlencode(keys, doseq=True)}" if keys else path).decode()
    assert 'class="fault"' not in page, text(page.split('class="fault"')[1])
    return page


def in_file(metlog, page):
    return list(csv.DictReader(io.StringIO(metlog.get(dict(links(page))["CSV"]).decode("utf-8-sig"))))


def save_chart(metlog, page, **changes):
    """Saves a chart with what its form offers, and returns the path of its report."""
    address = dict(links(page))["Save as report"]
    form = get(metlog, address).split('method="post"')[1]
    offered = dict(re.findall(r'<input name="(from|to)" value="([^"]*)"', form))
    offered |= dict(re.findall(r'name="(keep_range)" value="(true)" checked', form))
    keys = {key: value for key, value in query_of(address).items() if key not in ("from", "to")}
    return save(metlog, address, keys | offered | changes).partition("?")[0]


class Reader:
    """Somebody who looks at some days in one time zone."""

    def __init__(self, metlog, zone):
        self.metlog = metlog
        self.zone = ZoneInfo(zone)

    def local(self, at):
        return datetime.fromtimestamp(at, self.zone)

    def midnight(self, date):
        return datetime.fromisoformat(date).replace(tzinfo=self.zone).timestamp()

    def between(self, first, end):
        return [event for event in EVENTS if self.midnight(first) <= event.at < self.midnight(end)]

    def page(self, first, end, /, **keys):
        return get(self.metlog, "/messages/chart", **keys, **{"from": first, "to": end, "zone": self.zone.key})

    def panel(self, page, **changes):
        """The chart with its own days, on a dashboard that shows the last hour."""
        path = dashboard(self.metlog, save_chart(self.metlog, page, keep_range="true", **changes))
        return get(self.metlog, path, zone=self.zone.key)

    def check_days(self):
        days = grouped(EVENTS, lambda event: self.local(event.at).date())
        dates = [datetime(2025, 10, 30).date() + timedelta(count) for count in range(5)]
        expected = [[revenue(days[date - timedelta(back)]) for date in dates] for back in [0, 5]]
        page = self.page("2025-10-30", "2025-11-04", measure="sum", field="amount", every="1d", previous="true")
        for shown in [page, self.panel(page), self.panel(page, **{"chart.type": "columns"})]:
            assert chart(shown)["values"] == expected
            assert chart(shown)["times"] == [self.midnight(str(date)) for date in dates]
        file = in_file(self.metlog, page)
        assert [row["time"][:19] for row in file] == [f"{date}T00:00:00" for date in dates]
        columns = ["sum of amount", "sum of amount, previous period"]
        assert [[float(row[name]) for row in file] for name in columns] == expected

        within = self.between("2025-10-30", "2025-11-04")
        total = {"chart.type": "number", "chart.summary": "sum"}
        amount = f"{sum(event.amount for event in within):,.2f}".removesuffix(".00")
        assert big_numbers(self.panel(page, **total, **{"chart.unit": "€"})) == [f"{amount} €"]
        page = self.page("2025-10-30", "2025-11-04", measure="distinct", field="user", every="1d")
        assert big_numbers(self.panel(page, **total)) == [str(users(within))]

    def check_hours_and_months(self):
        within = self.between("2025-10-25", "2025-11-04")
        for every, hours in [("1h", 1), ("2h", 2), ("6h", 6)]:
            page = self.page("2025-10-25", "2025-11-04", measure="count", measure2="rate", every=every)
            times = chart(page)["times"]
            assert all(self.local(at).minute == 0 and self.local(at).hour % hours == 0 for at in times)
            buckets = list(zip(times, [*times[1:], self.midnight("2025-11-04")], strict=True))
            counts = [sum(start <= event.at < end for event in within) for start, end in buckets]
            assert chart(page)["values"] == [counts] and sum(counts) == len(within)
            file = in_file(self.metlog, page)
            assert [datetime.fromisoformat(row["time"]).timestamp() for row in file] == times
            rates = [count / (end - start) for count, (start, end) in zip(counts, buckets, strict=True)]
            assert [float(row["per second"]) for row in file] == pytest.approx(rates)

        page = self.page("2025-10-01", "2025-12-01", measure="count", measure2="rate", every="1mo")
        starts = [self.midnight(f"2025-{month}-01") for month in [10, 11, 12]]
        counts = [len(self.between("2025-10-01", "2025-11-01")), len(self.between("2025-11-01", "2025-12-01"))]
        assert (chart(page)["times"], chart(page)["values"]) == (starts[:2], [counts])
        rates = [counts[at] / (starts[at + 1] - starts[at]) for at in [0, 1]]
        assert [float(row["per second"]) for row in in_file(self.metlog, page)] == pytest.approx(rates)
        page = self.page("2025-11-01", "2025-12-01", show="number", previous="true")
        assert big_numbers(page) == [str(counts[1])] and f"was {counts[0]}<" in page

    def check_several_measures(self):
        within = self.between("2025-10-26", "2025-11-03")

        def values(events):
            errors = sum(event.status >= 500 for event in events)
            return [len(events), errors, p95(events), 100 * errors / len(events)]

        expected = {route: values(events) for route, events in grouped(within, lambda event: event.route).items()}
        page = self.page("2025-10-26", "2025-11-03", **SEVERAL, divide="2/1", by="route", show="top")
        file = {row.pop("route"): [float(it) for it in row.values()] for row in in_file(self.metlog, page)}
        for found in [exact_rows(page), exact_rows(self.panel(page)), file]:
            assert list(found) == ["/", "/cart", "/pay"]
            assert found == {route: pytest.approx(it) for route, it in expected.items()}

        compared = self.page("2025-10-30", "2025-11-03", by="route", show="top", previous="true")
        periods = [self.between("2025-10-30", "2025-11-03"), self.between("2025-10-26", "2025-10-30")]
        counts = {route: [sum(it.route == route for it in events) for events in periods] for route in expected}
        file = {row.pop("route"): [int(it) for it in row.values()] for row in in_file(self.metlog, compared)}
        assert exact_rows(compared) == file == counts

        by_share = sorted(expected, key=lambda route: expected[route][3])
        heading = "count with status&gt;=500 in % of count"
        descending = get(self.metlog, dict(links(page))[heading] + "&top=1")
        others = [event for event in within if event.route != by_share[-1]]
        assert exact_rows(descending) == {
            by_share[-1]: pytest.approx(expected[by_share[-1]]),
            "(other)": pytest.approx(values(others)),
        }
        assert list(exact_rows(get(self.metlog, dict(links(descending))[heading]))) == [by_share[0], "(other)"]

        orders = [event for event in within if event.token == "paid"]
        keys = {"filter": "token=paid", "measure2": "distinct", "field2": "user", "divide": "1/2"}
        [shown] = big_numbers(self.page("2025-10-26", "2025-11-03", **keys, show="number"))
        assert float(shown) == round(len(orders) / users(orders), 2)
        days = grouped(orders, lambda event: self.local(event.at).date()).values()
        drawn = chart(self.page("2025-10-26", "2025-11-03", **keys, every="1d"))
        assert drawn["values"] == [pytest.approx([len(events) / users(events) for events in days])]

    def check_histogram(self):
        amounts = [event.amount for event in self.between("2025-10-24", "2025-11-05")]
        for width, keys in [(10, {}), (0.1, {"width": "0.1"})]:
            page = self.page("2025-10-24", "2025-11-05", kind="histogram", field="amount", **keys)
            *bins, rest = in_file(self.metlog, page)
            end = float(rest["at_least"])
            expected = Counter(round(amount * 100) // round(width * 100) for amount in amounts if amount < end)
            assert {round(float(it["at_least"]) / width): int(it["count"]) for it in bins} == expected
            # A few extreme amounts have one bin, and leave the others to the usual ones.
            assert rest["below"] == "" and int(rest["count"]) == sum(amount >= end for amount in amounts)
            counts = [expected[at] for at in range(min(expected), round(end / width))] + [int(rest["count"])]
            for shown in [page, self.panel(page)]:
                assert [count for [count] in exact_rows(shown).values()] == counts
        name, address = links(page.split("<tbody>")[1])[0]
        behind = self.page("2025-10-24", "2025-11-05", filter=query_of(address)["filter"], show="number")
        assert big_numbers(behind) == [str(counts[0])], name

    def check_funnel(self):
        starts = grouped([it for it in self.between("2025-11-02", "2025-11-03") if it.token == "visit"], user_of)
        paid = grouped([event for event in EVENTS if event.token == "paid"], user_of)
        bought = {
            user: any(0 < order.at - visit.at <= DAY for visit in visits for order in paid[user])
            for user, visits in starts.items()
        }
        variants = grouped(starts, lambda user: starts[user][0].variant)
        expected = {variant: [len(it), sum(bought[user] for user in it)] for variant, it in variants.items()}
        page = self.page("2025-11-02", "2025-11-03", kind="funnel", step=["token=visit", "token=paid"], by="variant")
        for shown in [page, self.panel(page)]:
            assert [int(row.split()[1]) for row in rows(shown)] == [len(starts), sum(bought.values())]
            groups = [row.split() for row in rows(shown.split("funnel-groups")[1])]
            assert {row[0]: [int(row[1]), int(row[2])] for row in groups} == expected
        file = in_file(self.metlog, page)
        assert {row["variant"]: [int(row["step_1"]), int(row["step_2"])] for row in file} == expected

        losses = [address for label, address in links(page) if label.startswith("−")]
        assert len(losses) == 3
        for address in losses:
            left = {user for user in variants.get(query_of(address).get("group"), starts) if not bought[user]}
            listed = get(self.metlog, address)
            assert (
                {row.split()[0] for row in rows(listed)}
                == {row["user"] for row in in_file(self.metlog, listed)}
                == left
            )

    def check_new_users(self):
        visits = grouped([event for event in EVENTS if event.token == "visit"], user_of)
        paid = grouped([event for event in EVENTS if event.token == "paid"], user_of)
        cohorts = grouped(visits, lambda user: self.local(visits[user][0].at).date())
        expected = {}
        for first in [datetime(2025, 11, day).date() for day in [1, 2]]:
            days = [{self.local(order.at).date() for order in paid[user]} for user in cohorts[first]]
            expected[str(first)] = [len(days)] + [sum(first + timedelta(n) in it for it in days) for n in range(5)]
        keys = {"kind": "retention", "first": "token=visit", "again": "token=paid", "new": "true"}
        page = self.page("2025-11-01", "2025-11-03", **keys)
        for shown in [page, self.panel(page)]:
            assert {row[:10]: [int(it) for it in row.split()[1::3]][:6] for row in rows(shown)} == expected
        own = [row for row in in_file(self.metlog, page) if row["cohort"] == row["period"]]
        assert {it["cohort"][:10]: [int(it["users"]), int(it["returned"])] for it in own} == {
            first: counts[:2] for first, counts in expected.items()
        }


def user_of(event):
    return event.user


@pytest.mark.parametrize("zones", [ZONES[:1], pytest.param(ZONES, marks=pytest.mark.full)], ids=["few", "many"])
def test_page_file_and_panel_equal_plain_python_in_each_zone(start_metlog, zones):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra='[warehouse]\ncompactor = "none"\n')
    messages = [
        {"type": "event", "logger": "shop", "tokens": [event.token]}
        | {"timestamp": datetime.fromtimestamp(event.at, UTC).isoformat()}
        | {"fields": {key: value for key, value in vars(event).items() if key not in ("at", "token")}}
        for event in EVENTS
    ]
    requests.post(f"http://127.0.0.1:{port}/api/messages", json=messages, timeout=60).raise_for_status()
    all_stored(metlog)
    for zone in zones:
        reader = Reader(metlog, zone)
        reader.check_days()
        reader.check_hours_and_months()
        reader.check_funnel()
        reader.check_new_users()
        reader.check_several_measures()
    reader.check_histogram()


def test_today_meets_yesterday_morning_and_yesterday_stays_yesterday(start_metlog):
    metlog = start_metlog()
    for hours, count in [(8, 5), (8 - 24, 4), (20 - 24, 30)]:
        send(metlog, [MIDNIGHT + hours * HOUR] * count)
    today = {"from": "today", "zone": ZONE}
    assert "+25 %</b>, was 4<" in get(metlog, "/messages/chart", show="number", previous="true", **today)
    drawn = chart(get(metlog, "/messages/chart", every="1h", previous="true", **today))
    assert [values[8] for values in drawn["values"]] == [5, 4] and drawn["cut"] == [False, True]
    assert "messages 5 +25 % , was 4 " in text(get(metlog, "/services", service="shop", **today))
    assert "5 +25 %" in text(get(metlog, "/services", **today))

    page = get(metlog, dict(links(get(metlog, "/messages/chart", show="number", zone=ZONE)))["Yesterday"])
    kept = save_chart(metlog, page)
    assert big_numbers(get(metlog, kept, zone=ZONE)) == ["34"]
    shown = get(metlog, dashboard(metlog, kept, save_chart(metlog, page, keep_range="")), **today)
    assert big_numbers(shown) == ["34", "5"] and 'own-range">Yesterday<' in shown

    refused = post(metlog, NEW, {"title": "T", "query.kind": "measure", "from": "today", "to": "yesterday"})
    assert refused.status_code == 422 and "from (today) is not before to (yesterday)" in refused.text


def test_total_of_a_counter_has_its_incomplete_buckets(start_metlog):
    metlog = start_metlog()
    metlog.send(
        metlog.statsd, [f"mails:{count}|c|T{MIDNIGHT + hours * HOUR}" for hours, count in [(-30, 100), (9, 250)]]
    )
    until("the counters", lambda: metlog.one("select count(*) from metrics") == 2)
    page = get(metlog, "/series", name="mails", stat="count", every=DAY, zone=ZONE, **{"from": "-7d"})
    assert [it for it in chart(page)["values"][0] if it] == [int(row["count"]) for row in in_file(metlog, page)]
    # The mean is of the seven complete days, of which six were idle.
    for summary, expected in [("sum", "350"), ("max", "250"), ("mean", f"{100 / 7:.2f}")]:
        path = save_chart(metlog, page, **{"chart.type": "number", "chart.summary": summary})
        assert big_numbers(get(metlog, path, zone=ZONE)) == [expected]
    rates = get(metlog, "/series", name="mails", **{"from": "-7d"})
    assert big_numbers(get(metlog, save_chart(metlog, rates, **{"chart.type": "number", "chart.summary": "sum"}))) == [
        "350"
    ]


def test_every_type_of_chart_has_the_numbers_of_a_scraped_metric(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    start = int(clock.now()) // 60 * 60 - HOUR
    times = range(-600, 615, 15)
    sent = [series("memory_pages", [(start + at, 2**34 + 2 * at) for at in times], instance="a")]
    for plan, per_second in [("free", 1), ("pro", 3)]:
        sent.append(series("orders_total", [(start + at, 10_000 + at * per_second) for at in times], plan=plan))
    write(port, b"".join(sent))
    within = {"from": start, "to": start + 600}

    def saved(page, kind, summary="last"):
        return get(metlog, save_chart(metlog, page, **{"chart.type": kind, "chart.summary": summary}), **within)

    rates = get(metlog, "/series", name="orders_total", by="tag:plan", **within)
    lines = dict(zip(chart(rates)["names"], chart(rates)["values"], strict=True))
    assert [lines["free"][-1], lines["pro"][-1]] == pytest.approx([1, 3])
    for kind in ["line", "columns"]:
        drawn = chart(saved(rates, kind))
        assert dict(zip(drawn["names"], drawn["values"], strict=True)) == lines
        assert (drawn["stack"], drawn["unit"]) == (kind == "columns", "/s")
    assert rows(saved(rates, "bars")) == ["pro 3 /s", "free 1 /s"]
    assert sorted(big_numbers(saved(rates, "number"))) == ["1 /s", "3 /s"]
    assert sorted(big_numbers(saved(rates, "number", "sum"))) == ["1,800", "600"]

    # A point is the increase in five minutes, but a bar is that of the whole range.
    counts = get(metlog, "/series", name="orders_total", stat="count", by="tag:plan", **within)
    assert rows(saved(counts, "bars")) == ["pro 1,800", "free 600"]

    gauge = get(metlog, "/series", name="memory_pages", **within)
    assert rows(saved(gauge, "bars")) == [f"memory_pages: mean {2**34 + 615:,}"]
    # A point is the mean of a minute's four samples.
    for summary, expected in [("last", 2**34 + 1155), ("min", 2**34 + 75), ("max", 2**34 + 1155)]:
        assert big_numbers(saved(gauge, "number", summary)) == [f"{expected:,}"]


def test_file_of_a_top_list_has_times_as_times(start_metlog):
    metlog = start_metlog()
    now = int(clock.now())
    for user, times in [("ann", [now - 600, now - 60]), ("bob", [now - 300])]:
        send(metlog, times, fields={"user": user})
    page = get(metlog, "/messages/chart", measure="max", field="timestamp", by="user", show="top")
    file = [(it["user"], datetime.fromisoformat(it["maximum of timestamp"])) for it in in_file(metlog, page)]
    assert [(user, at.timestamp()) for user, at in file] == [("ann", now - 60), ("bob", now - 300)]


def big_times(markup):
    return [text(found) for found in re.findall(r"<strong data-long>.*?</strong>", markup)]


def test_measure_of_times_is_shown_as_a_time_and_makes_no_line(start_metlog):
    metlog = start_metlog()
    send(metlog, [FIRST + 60, FIRST + 180])
    within = {"from": FIRST, "to": FIRST + 600, "zone": "UTC"}
    for measure, expected in [("min", "00:01:00"), ("mean", "00:02:00"), ("max", "00:03:00")]:
        page = get(metlog, "/messages/chart", measure=measure, field="timestamp", show="number", **within)
        assert big_times(page) == [f"2025-10-24 {expected}"]

    page = get(metlog, "/messages/chart", measure="max", field="timestamp", **within)
    assert "is a time, so it makes no line" in text(page)
    report = save_chart(metlog, page, **{"chart.type": "number", "chart.summary": "last"})
    assert big_times(get(metlog, report, **within)) == ["2025-10-24 00:03:00"]


def test_time_from_sql_is_shown_as_a_time_and_makes_no_line(start_metlog):
    metlog = start_metlog()
    send(metlog, [FIRST + 60, FIRST + 180])
    sql = "select max(timestamp) as latest, cast(max(timestamp) as date) as latest_day from messages"
    report = save(metlog, NEW, {"title": "Latest", "sql": sql, "chart.type": "number"})
    assert big_times(get(metlog, report)) == ["2025-10-24 00:03:00", "2025-10-24"]

    sql = "select timestamp as time, max(received_at) as latest from messages group by 1"
    report = save(metlog, NEW, {"title": "Line", "sql": sql, "chart.type": "line", "chart.values": "latest"})
    assert "needs a column of numbers" in text(metlog.get(report).decode())


def test_titles_name_severities_and_shares_in_words(start_metlog):
    metlog = start_metlog()
    page = get(metlog, "/messages/chart", measure2="count", only2="severity<=error", divide="2/1", by="service")
    assert "Share of logs with severity error or worse by service" in text(page)
    assert "Logs: severity=warning" in text(get(metlog, "/messages/chart", filter="severity=warning"))


def test_funnel_of_today_meets_yesterday_at_the_same_hour(start_metlog):
    metlog = start_metlog()
    for hours, step in [(8, "visit"), (8 - 24, "visit"), (15 - 24, "paid")]:
        send(metlog, [MIDNIGHT + hours * HOUR], fields={"user": f"u{hours < 0}", "step": step})
    keys = {"kind": "funnel", "step": ["fields.step=visit", "fields.step=paid"], "previous": "true", "by": "token"}
    page = get(metlog, "/messages/chart", **keys, zone=ZONE, **{"from": "today"})
    assert [row.split()[-3] for row in rows(page)] == ["1", "0"]
    file = [(row["period"], row["step_1"], row["step_2"]) for row in in_file(metlog, page)]
    assert file == [("current", "1", "0"), ("previous", "1", "0")]


def test_histogram_sets_a_low_extreme_apart(start_metlog):
    metlog = start_metlog()
    amounts = [-5000, *range(1, 200)]
    for first in range(0, len(amounts), 50):
        events = [json.dumps({"type": "order", "fields": {"amount": it}}) for it in amounts[first : first + 50]]
        metlog.send(metlog.metlog, events)
        until("the orders", lambda sent=first + 50: metlog.one("select count(*) from messages") == sent)
    page = get(metlog, "/messages/chart", kind="histogram", field="amount", width=10)
    assert [int(row["count"]) for row in in_file(metlog, page)] == [1, 9, *[10] * 19]
    label, address = links(page.split("<tbody>")[1])[0]
    assert (label, query_of(address)["filter"]) == ("under 0", "fields.amount<0")


def test_one_filter_narrows_every_panel_that_it_can(start_metlog):
    metlog = start_metlog()
    now = int(clock.now())
    for country, count in [("DE", 2), ("FR", 5)]:
        send(metlog, [now - 60] * count, fields={"country": country})
        metlog.send(metlog.statsd, [f"orders:{10 * count}|c|#country:{country}|T{now - 60}"])
    until("the counters", lambda: metlog.one("select count(*) from metrics") == 2)
    total = {"chart.type": "number", "chart.summary": "sum"}
    reports = [
        {"query.kind": "measure", "query.show": "number", "query.filter": "type=log or type=event"},
        {"query.kind": "metric", "query.type": "counter", "query.name": "orders", "query.stat": "count"} | total,
        {"sql": "select count(*) as n from messages"},
    ]
    path = dashboard(metlog, *[save(metlog, NEW, {"title": f"T{at}"} | it) for at, it in enumerate(reports)])
    assert big_numbers(get(metlog, path)) == ["7", "70", "7"]
    narrowed = get(metlog, path, **{"panel-filter": "country:DE"})
    assert big_numbers(narrowed) == ["2", "20", "7"] and narrowed.count(">not filtered<") == 1
    assert metlog.get(f"{path}?panel-filter=(country").decode().count('class="fault"') == 2


def test_alerts_compare_the_last_of_several_measures(start_metlog):
    metlog = start_metlog()
    now = clock.now()
    send(metlog, [now - 7200], fields={"route": "/old", "status": 200, "ms": 1})
    for status in [200, 200, 200, 500]:
        send(metlog, [now - 9], fields={"route": "/pay", "status": status, "ms": 1})
    for title, keys, comparison, threshold in [
        ("Share", SEVERAL | {"divide": "2/1"}, ">", 20),
        ("Silent", {"measure": "mean", "field": "ms", "measure2": "count"}, "<", 1),
    ]:
        address = dict(links(get(metlog, "/messages/chart", **keys, by="route")))["Alert on this"]
        rule = {"title": title, "alert.comparison": comparison, "alert.threshold": threshold, "alert.window": "5m"}
        save(metlog, address, query_of(address) | rule)

    def firing():
        rules = json.loads(metlog.get("/api/alerts"))["rules"]
        return {rule["title"]: [(alert["labels"], alert["value"]) for alert in rule["alerts"]] for rule in rules}

    until(
        "they fire", lambda: firing() == {"Share": [({"route": "/pay"}, 25)], "Silent": [({"route": "/old"}, 0)]}, 120
    )
