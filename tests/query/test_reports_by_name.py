"""A script runs a report by its name, or a query, with a range, a zone and values. It gets those rows or an error."""

import csv
import io
import json
import subprocess

import pyarrow
import pyarrow.parquet
import pytest
import requests
from metlog_process import free_port
from saved_reports import save
from web_pages import links

SALES = [
    ("2026-11-30T23:30:00+01:00", "USD", 1),
    ("2026-12-01T00:30:00+01:00", "USD", 20),
    ("2026-12-15T12:00:00+01:00", "EUR", 300),
    ("2026-12-31T23:30:00+01:00", "USD", 4000),
    ("2027-01-01T00:30:00+01:00", "USD", 50000),
]
DECEMBER = {"from": "2026-12-01", "to": "2027-01-01", "zone": "Europe/Berlin"}
FLAGS = [word for key, value in DECEMBER.items() for word in [f"--{key}", value]]
SALES_SQL = "from messages where type = 'sale' and timestamp >= :from and timestamp < :to"
REVENUE = f"select sum(fields['amount']::int) as revenue {SALES_SQL} and fields['currency'] in (:currency)"
REPORTS = {
    "revenue": f'sql = "{REVENUE}"\n[[parameters]]\nname = "currency"\nchoices = ["EUR", "USD"]\nmultiple = true',
    "november": 'from = "2026-11-01"\nto = "2026-12-01"\nsql = "select * from reports.revenue"',
    "monthly": 'sql = "select * from reports.revenue"\n[schedule]\nevery = "1mo"\nzone = "Europe/Berlin"\nkeep = "99d"',
    "nested": 'sql = "select * from reports.november"',
    "listed": f"""sql = "select :currency as currency, :format as f, :n * 2 as n"
        [[parameters]]\nname = "currency"\nquery = "select distinct fields['currency'] {SALES_SQL}"
        [[parameters]]\nname = "format"\ndefault = "a"\n[[parameters]]\nname = "n"\ntype = "number"\ndefault = 1""",
    "daily": '[query]\nfilter = "type=sale"\nmeasure = "sum"\nfield = "amount"\nevery = "1d"',
    "by-currency": '[query]\nfilter = "type=sale"\nby = "currency"\nshow = "top"',
    "series": 'promql = "vector(7)"\n[chart]\ntype = "none"',
    "fails": 'sql = "select nothing from messages"',
    "broken": "sqll = 1",
}


@pytest.fixture
def shop(start_metlog, tmp_path):
    for name, text in REPORTS.items():
        (tmp_path / f"{name}.toml").write_text(f'title = "{name}"\n{text}\n')
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=f'[web]\nreports = "{tmp_path}"\n')
    metlog.intake = f"http://127.0.0.1:{port}/api/messages"
    sales = [
        {"type": "sale", "logger": "shop", "timestamp": at, "fields": {"currency": currency, "amount": amount}}
        for at, currency, amount in SALES
    ]
    requests.post(metlog.intake, json=sales, timeout=60).raise_for_status()
    return metlog


def get(metlog, path, parameters=None):
    return requests.get(f"http://127.0.0.1:{metlog.http}{path}", parameters, timeout=60)


def query(metlog, *arguments, source=None):
    command = [metlog.binary, "query", *(source or ["--server", f"127.0.0.1:{metlog.http}"]), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def printed(metlog, *arguments, **options):
    ended = query(metlog, "--format", "ndjson", *arguments, **options)
    assert ended.returncode == 0, ended.stderr
    return [json.loads(line) for line in ended.stdout.splitlines()]


def test_a_report_has_the_same_rows_in_every_format(shop):
    def rows(name, form, **values):
        response = get(shop, f"/api/reports/{name}", DECEMBER | {"format": form} | values)
        assert response.ok, response.text
        return response.content

    def from_frames(body):
        schema, *rest, done = map(json.loads, body.splitlines())
        assert done["done"]["partial"] is None
        names = [column["name"] for column in schema["schema"]]
        return [dict(zip(names, row, strict=True)) for line in rest for row in line.get("rows", [])]

    readers = {
        "json": json.loads,
        "ndjson": lambda body: map(json.loads, body.splitlines()),
        "csv": lambda body: csv.DictReader(io.StringIO(body.decode())),
        "spreadsheet": lambda body: csv.DictReader(io.StringIO(body.decode("utf-8-sig"))),
        "arrow": lambda body: pyarrow.ipc.open_stream(body).read_all().to_pylist(),
        "parquet": lambda body: pyarrow.parquet.read_table(io.BytesIO(body)).to_pylist(),
        "frames": from_frames,
    }
    for form, read in readers.items():
        assert [int(row["revenue"]) for row in read(rows("revenue", form, currency="USD"))] == [4020], form
        days = [(str(row["time"])[:10], int(row["sum of amount"])) for row in read(rows("daily", form))]
        assert len(days) == 31, form
        assert [day for day in days if day[1]] == [("2026-12-01", 20), ("2026-12-15", 300), ("2026-12-31", 4000)], form
    assert b"4020" in rows("revenue", "table", currency="USD")
    assert json.loads(rows("by-currency", "json")) == [{"currency": "USD", "count": 2}, {"currency": "EUR", "count": 1}]
    assert [row["value"] for row in json.loads(rows("series", "json"))] == [7]

    # The page's own address and its download lead there too.
    assert get(shop, "/reports/revenue", DECEMBER | {"format": "csv"}).text == "revenue\n4320\n"
    link = dict(links(get(shop, "/reports/revenue", DECEMBER | {"currency": "EUR"}).text))["JSON"]
    assert link.startswith("/api/reports/revenue?") and get(shop, link).json() == [{"revenue": 300}]


def test_range_and_values_are_the_callers_or_the_reports_own(shop):
    assert printed(shop, "--report", "revenue", *FLAGS) == [{"revenue": 4320}]
    assert printed(shop, "--report", "revenue", *FLAGS[:4], "--set", "currency=USD") == [{"revenue": 54000}]
    assert printed(shop, "--report", "monthly", *FLAGS[:4]) == [{"revenue": 4320}]
    both = ["--set", "currency=USD", "--set", "currency=EUR"]
    assert printed(shop, "--report", "revenue", *FLAGS, *both) == [{"revenue": 4320}]
    for name in ["november", "nested"]:
        assert printed(shop, "--report", name) == [{"revenue": 21}]
        assert printed(shop, "--report", name, "--zone", "Europe/Berlin") == [{"revenue": 1}]
        assert printed(shop, "--report", name, *FLAGS) == [{"revenue": 4320}]
    values = ["--set", "format=o'x=1", "--set", "n=4"]
    assert printed(shop, "--report", "listed", *FLAGS, *values) == [{"currency": "EUR", "f": "o'x=1", "n": 8}]

    name = save(shop, "/reports/-/new", {"title": "Saved", "sql": "select 5 as n"}).partition("?")[0].split("/")[-1]
    assert printed(shop, "--report", name) == [{"n": 5}]

    listed = get(shop, "/api/reports").json()
    reports = {report["name"]: report for report in listed["reports"]}
    assert set(reports) >= set(REPORTS) - {"broken"} | {name, "fields"}
    currency = {"name": "currency", "title": "currency", "type": "text", "default": [], "multiple": True}
    assert reports["revenue"]["parameters"] == [currency | {"choices": ["EUR", "USD"]}]
    assert [(it["name"], "sqll" in it["error"]) for it in listed["invalid"]] == [("broken", True)]


def test_bad_input_is_refused(shop):
    for name, arguments, status, code, cause in [
        ("revenue", DECEMBER | {"curency": "USD"}, 400, 2, "no parameter `curency`; it has currency"),
        ("revenue", DECEMBER | {"currency": "GBP"}, 400, 2, "not one of EUR, USD"),
        ("listed", DECEMBER | {"n": "many"}, 400, 2, "n: `many` is not a number"),
        ("listed", DECEMBER | {"n": ["1", "2"]}, 400, 2, "takes one value"),
        ("revenue", DECEMBER | {"from": "1.12.2026"}, 400, 2, "invalid time"),
        ("revenue", DECEMBER | {"to": ""}, 400, 2, "invalid time"),
        ("revenue", DECEMBER | {"to": "2026-12-01"}, 400, 2, "is not before"),
        ("revenue", DECEMBER | {"zone": "Europe/Berln"}, 400, 2, "is unknown"),
        ("revenue", {"to": "2027-01-01"}, 400, 2, "no start"),
        ("revenue", {}, 400, 2, "no time range"),
        ("daily", {}, 400, 2, "no time range"),
        ("revenu", DECEMBER, 404, 2, "no report `revenu`"),
        ("broken", {}, 400, 1, "sqll"),
        ("fails", {}, 400, 1, "`nothing`"),
    ]:
        response = get(shop, f"/api/reports/{name}", arguments)
        assert response.status_code == status and cause in response.json()["error"]["message"], response.text
        flags = []
        for key, given in arguments.items():
            for value in given if isinstance(given, list) else [given]:
                flags += [f"--{key}", value] if key in DECEMBER else ["--set", f"{key}={value}"]
        ended = query(shop, "--report", name, *flags)
        assert (ended.returncode, ended.stdout) == (code, "") and cause in ended.stderr, (name, ended.stderr)
    assert get(shop, "/api/reports/november", {"format": "xml"}).status_code == 400
    assert query(shop, "--report", "november", "select 1").returncode == 2


def test_a_query_takes_the_same_arguments(shop, tmp_path):
    url = f"http://127.0.0.1:{shop.http}/api/sql"
    assert get(shop, "/api/sql", DECEMBER | {"query": REVENUE, "currency": "USD"}).json() == [{"revenue": 4020}]
    body = DECEMBER | {"query": REVENUE, "values": {"currency": ["USD", "EUR"]}}
    assert requests.post(url, json=body, timeout=60).json() == [{"revenue": 4320}]
    of_report = "select * from reports.revenue(currency => :c)"
    assert printed(shop, *FLAGS, "--set", "c=EUR", of_report) == [{"revenue": 300}]

    log = tmp_path / "sales.log"
    log.write_text("".join(json.dumps({"time": at, "currency": c, "amount": n}) + "\n" for at, c, n in SALES))
    script = REVENUE.replace("type = 'sale' and ", "") + "; select :time_zone as zone, :n::int + 1 as n"
    for source in [None, ["--from-files", str(log)]]:
        expected = [{"revenue": 4020}, {"zone": "Europe/Berlin", "n": 3}]
        assert printed(shop, *FLAGS, "--set", "currency=USD", "--set", "n=2", script, source=source) == expected
        # An error is placed in the text as it was written.
        assert "1:15: no column `nothing`" in query(shop, *FLAGS, "select :from, nothing", source=source).stderr

    for arguments, flags, cause in [
        ({"from": "-1h"}, ["--from", "-1h"], "ignores the time range"),
        ({"user": "25"}, ["--set", "user=25"], "no parameter `:user`"),
        ({"zone": "Mars"}, ["--zone", "Mars"], "is unknown"),
    ]:
        response = get(shop, "/api/sql", arguments | {"query": "select count(*) from messages"})
        assert response.status_code == 400 and cause in response.text
        ended = query(shop, *flags, "select count(*) from messages")
        assert (ended.returncode, ended.stdout) == (2, "") and cause in ended.stderr


def test_the_report_of_fields_finds_one_that_stopped_being_a_number(shop):
    sent = [
        ("coupon", {"off": 5, "code": "A1", "n": 1}),
        ("coupon", {"off": "1e1", "code": "77", "n": "NaN"}),
        ("coupon", {"off": "5%", "code": "B2", "n": 3}),
        ("ping", {}),
    ]
    at = [f"2026-12-0{day}T00:00:00Z" for day in [1, 2, 3, 4]]
    messages = [
        {"type": kind, "logger": "till", "timestamp": time, "fields": fields}
        for time, (kind, fields) in zip(at, sent, strict=True)
    ]
    requests.post(shop.intake, json=messages, timeout=60).raise_for_status()

    rows = printed(shop, "--report", "fields", *FLAGS, "--set", "logger=till")
    assert [list(row.values())[1:] for row in rows] == [
        ["coupon", "off", 3, at[0], at[2], pytest.approx(200 / 3), at[1], at[2], "no longer a number"],
        ["coupon", None, 3, at[0], at[2], None, None, None, None],
        ["coupon", "code", 3, at[0], at[2], pytest.approx(100 / 3), at[1], at[2], "not always a number"],
        ["coupon", "n", 3, at[0], at[2], pytest.approx(200 / 3), at[2], at[1], "not always a number"],
        ["ping", None, 1, at[3], at[3], None, None, None, None],
    ]
    assert {row["logger"] for row in printed(shop, "--report", "fields", *FLAGS)} == {"shop", "till"}
