"""Exceptions across services: their history, what editors decide about them, and alerts on new and regressed ones."""

import hashlib
import json
import re
import shutil
import time
import urllib.parse
from pathlib import Path

import clock
import requests
from metlog_process import Receiver, free_port, until
from web_pages import card, links, resource, rows, send_otlp, text

FIXTURES = Path(__file__).parents[2] / "schemas/filter/src/exception/fixtures"
USERS = {"root": 'role = "admin"', "ann": 'role = "editor"\nloggers = ["shop"]', "jo": 'loggers = ["shop"]'}
ACCESS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rest}\n'
    for name, rest in USERS.items()
)


def ask(metlog, path, form=None, user="root"):
    method, headers = "GET" if form is None else "POST", {"Authorization": f"Bearer {user}"} if metlog.headers else {}
    address = f"http://127.0.0.1:{metlog.http}{path}"
    return requests.request(method, address, data=form, headers=headers, allow_redirects=False, timeout=60)


def raised(metlog, service, exception, version="1", hours_ago=0, said=""):
    def count():
        return json.loads(metlog.get("/explore/export?format=json&sql=select+count(*)+as+n+from+messages"))[0]["n"]

    before = count()
    fields = {"exception.type": exception, "exception.message": said, "service.version": version}
    message = {"type": "log", "logger": service, "severity": 3, "fields": fields}
    if hours_ago:
        message["timestamp"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(clock.now() - 3600 * hours_ago))
    metlog.send(metlog.metlog, [json.dumps(message)])
    until("the message", lambda: count() > before)


def decide(metlog, action, service, exception, user="root"):
    path = "/exceptions?" + urllib.parse.urlencode({"of": service, "exception": exception})
    return ask(metlog, path, {"action": action}, user).status_code


def listed(metlog, status="open"):
    """The name and the badge of each exception."""
    found = rows(card(metlog, f"/exceptions?status={status}", "in-this-time-range"))
    return [re.match(r"\S+( new| regressed)?", row)[0] for row in found]


def test_first_occurrence_and_its_version_lie_before_the_range(start_metlog):
    metlog = start_metlog()
    raised(metlog, "shop", "OldError", "v1.0", hours_ago=50)
    for exception in ["OldError", "OldError", "KeyError"]:
        raised(metlog, "shop", exception, "2.0")
    raised(metlog, "mail", "OldError", "7")
    raised(metlog, "mail", "GoneError", hours_ago=3)

    found = rows(card(metlog, "/exceptions", "in-this-time-range"))
    without_times = [" ".join(re.sub(r"\d{4}-\S+ \S+|Resolve Ignore", "", row).split()) for row in found]
    assert without_times == ["OldError new mail 1 7", "KeyError new shop 1 2.0", "OldError shop 2 1.0"]
    first, last = re.findall(r"\d{4}-\d\d-\d\d", found[2])
    assert first < last
    trend = re.search(r'<path class="line" d="M([^"]*)h', card(metlog, "/exceptions", "in-this-time-range"))[1]
    heights = [point.split(",")[1] for point in trend.split()]
    assert len(set(heights[:15])) == 1 and len(set(heights)) == 2
    assert len(rows(card(metlog, "/exceptions?service=mail", "in-this-time-range"))) == 1


def test_an_exception_is_new_only_if_no_stored_occurrence_is_older(start_metlog):
    metlog = start_metlog()
    for exception, days_ago, version in [
        ("Rare", 400, "0.9"),
        ("Rare", 30, "1.0"),
        ("Often", 60, "1.1"),
        ("Often", 2, "1.9"),
    ]:
        raised(metlog, "mail" if exception == "Often" else "shop", exception, version, hours_ago=24 * days_ago)
    raised(metlog, "other", "Fresh", hours_ago=24 * 30)
    for service, exception in [("shop", "Rare"), ("mail", "Often"), ("shop", "Fresh")]:
        raised(metlog, service, exception, "2.0")

    assert sorted(listed(metlog)) == ["Fresh new", "Often", "Rare"]
    pages = dict(links(card(metlog, "/exceptions", "in-this-time-range")))
    summaries = {name: text(metlog.get(pages[name]).decode()) for name in ["Rare", "Often", "Fresh"]}
    firsts = {
        name: re.search(r"status (\w+) .* first seen \S+ \S+ in (\S+)", it).groups() for name, it in summaries.items()
    }
    assert firsts == {"Rare": ("ongoing", "0.9"), "Often": ("ongoing", "1.1"), "Fresh": ("new", "2.0")}
    assert [row.split()[0] for row in rows(card(metlog, "/", "new-exceptions"))] == ["Fresh"]
    for_alerts = json.loads(metlog.get("/explore/export?format=json&sql=select+exception+from+:new_exceptions"))
    assert for_alerts == [{"exception": "Fresh"}]


def test_decisions_are_shared_and_a_resolved_exception_regresses(start_metlog, tmp_path):
    one = start_metlog(warehouse=tmp_path, name="one")
    two = start_metlog(warehouse=tmp_path, name="two")
    for exception in ["KeyError", "Noise"]:
        raised(one, "shop", exception)
    until("the other server has them", lambda: listed(two) == ["KeyError new", "Noise new"])

    assert [decide(one, "resolve", "shop", "KeyError"), decide(two, "ignore", "shop", "Noise")] == [303, 303]
    assert [listed(two), listed(two, "resolved"), listed(one, "ignored")] == [[], ["KeyError"], ["Noise"]]
    assert "No new exceptions" in card(one, "/", "new-exceptions")
    for exception in ["KeyError", "Noise"]:
        raised(one, "shop", exception)
    assert listed(one) == ["KeyError regressed"]
    assert rows(card(one, "/", "new-exceptions"))[0].startswith("KeyError regressed")
    assert [decide(two, "resolve", "shop", "KeyError"), decide(one, "reopen", "shop", "Noise")] == [303, 303]
    assert listed(one) == ["Noise new"]
    assert [decide(one, "forget", "shop", "Noise"), decide(one, "ignore", "shop", "")] == [422, 422]

    resolved = [path for path in tmp_path.glob("saved/exceptions/*.2.toml") if "resolved" in path.read_text()]
    # The one that counts is kept under the exception's ID.
    [mark] = [path for path in resolved if "KeyError" not in path.read_text()]
    mark.write_text(mark.read_text().replace('"resolved"', '"ignored"'))
    assert "does not match its checksum" in card(one, "/exceptions", "in-this-time-range")
    assert decide(one, "resolve", "shop", "KeyError") == 303
    assert listed(one, "resolved") == ["KeyError"]


def test_only_editors_of_a_service_decide_and_others_see_nothing_of_it(start_metlog):
    metlog = start_metlog(extra=ACCESS, token="root")
    raised(metlog, "shop", "KeyError")
    for version in ["secret1", "secret2"]:
        raised(metlog, "mail", "SecretError", version)

    assert decide(metlog, "ignore", "shop", "KeyError", "jo") == 403
    assert decide(metlog, "ignore", "mail", "SecretError", "ann") == 403
    assert decide(metlog, "ignore", "shop", "KeyError") == 303
    assert decide(metlog, "resolve", "shop", "KeyError", "ann") == 303
    assert "Resolved by ann" in ask(metlog, "/exceptions?status=resolved", user="jo").text
    for path in ["/exceptions", "/overview", "/services/deploys", "/explore/export?sql=select+*+from+:new_exceptions"]:
        assert "secret" in ask(metlog, path).text.lower(), path
        assert "secret" not in ask(metlog, path, user="ann").text.lower(), path
    own_page = "/exceptions/one?service=mail&id=SecretError"
    assert ["secret2" in ask(metlog, own_page, user=user).text for user in ["root", "ann"]] == [True, False]


def test_alert_fires_on_new_and_regressed_exceptions(start_metlog):
    receiver = Receiver()
    metlog = start_metlog(extra=f'[alert]\nwebhook = "{receiver.url.split("submit")[0]}"\n')
    offered = dict(links(metlog.get("/exceptions").decode()))["Alert on new and regressed ones"]
    fields = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(offered).query))
    assert ask(metlog, "/alerts/new", fields | {"action": "save", "alert.every": "1s"}).status_code == 303

    def firing():
        [rule] = json.loads(metlog.get("/api/alerts"))["rules"]
        assert rule["error"] is None
        found = [alert["labels"] for alert in rule["alerts"] if alert["phase"] == "firing"]
        return [{name: value for name, value in labels.items() if name != "id"} for labels in found]

    raised(metlog, "shop", "OldError", hours_ago=30)
    raised(metlog, "shop", "OldError")
    raised(metlog, "shop", "It's :new", "2.0", said="no stock")
    labels = {"service": "shop", "exception": "It's :new", "version": "2.0"}
    until("it fires", lambda: firing() == [labels | {"status": "new"}], 120)
    until("the notification", lambda: receiver.documents)
    [alert] = json.loads(receiver.documents["/"][0])["alerts"]
    assert alert["annotations"]["summary"] == "New exceptions: 1 × It's :new: no stock"
    page = urllib.parse.urlsplit(alert["generatorURL"])
    assert page.path == "/exceptions/one" and "/exceptions/one?" in metlog.get("/alerts").decode()
    decide(metlog, "resolve", "shop", "It's :new")
    assert "status resolved" in text(metlog.get(f"{page.path}?{page.query}").decode())
    until("it resolves", lambda: firing() == [], 120)
    raised(metlog, "shop", "It's :new", "2.1", said="no stock")
    until("it fires again", lambda: firing() == [labels | {"status": "regressed"}], 120)


def start_with_otlp(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    metlog.otlp = port
    return metlog


def any_value(value):
    if isinstance(value, dict):
        return {"kvlistValue": {"values": attributes(value)}}
    if isinstance(value, list):
        return {"arrayValue": {"values": [any_value(item) for item in value]}}
    return {"intValue" if isinstance(value, int) else "stringValue": value}


def attributes(values):
    return [{"key": key, "value": any_value(value)} for key, value in values.items()]


def log(metlog, service, *records, minutes_ago=1):
    """Sends records, which are errors unless they say otherwise."""
    before = metlog.one("select count(*) from messages")
    usual = {"timeUnixNano": str(clock.now_ns() - minutes_ago * 60 * 10**9), "severityNumber": 17}
    scope = {"logRecords": [usual | {"body": any_value("request failed")} | record for record in records]}
    send_otlp(metlog, "logs", {"resourceLogs": [{"resource": resource(service), "scopeLogs": [scope]}]})
    until("the records", lambda: metlog.one("select count(*) from messages") == before + len(records))


def thrown(stack):
    return {"attributes": attributes({"exception.stacktrace": stack})}


def printed(language):
    """The stack trace of each bug of a real program, in its first release and in its second."""
    sections = re.split(r"\n=== ([\w-]+).*\n", (FIXTURES / f"{language}.txt").read_text())[1:]
    pairs = list(zip(sections[::2], sections[1::2], strict=True))
    return dict(pairs[: len(pairs) // 2]), dict(pairs[len(pairs) // 2 :])


def inbox(metlog, query=""):
    return card(metlog, f"/exceptions?{query}", "in-this-time-range")


def test_a_release_that_moves_every_line_has_no_new_exception(start_metlog):
    metlog = start_with_otlp(start_metlog)
    bugs = 0
    for language in ["dotnet", "go", "java", "node", "python", "rust", "ruby", "php", "minified"]:
        first, second = printed(language)
        log(metlog, language, *map(thrown, first.values()), minutes_ago=90)
        log(metlog, language, *map(thrown, second.values()))
        bugs += len(first)

    assert len(rows(inbox(metlog))) == bugs
    assert json.loads(metlog.get("/explore/export?format=json&sql=select+*+from+:new_exceptions")) == []


def test_a_decision_under_a_former_name_follows_its_exceptions(start_metlog):
    metlog = start_with_otlp(start_metlog)
    first, second = printed("node")
    log(metlog, "shop", thrown(first["duplicate"]), thrown(first["column"]), minutes_ago=90)
    gson = printed("java")[0]["gson-cart"]
    log(metlog, "shop", thrown(gson), thrown(second["duplicate"]), thrown(second["column"]))
    for name in ["Error at db.js:3", "JsonSyntaxException at Gson.java:1372"]:
        assert decide(metlog, "ignore", "shop", name) == 303

    assert (rows(inbox(metlog)), len(rows(inbox(metlog, "status=ignored")))) == ([], 3)
    ids = re.findall(r"[?;]id=(\w+)", inbox(metlog, "status=ignored"))
    copies = [path.read_text() for path in metlog.folder.glob("warehouse/saved/exceptions/*.toml")]
    assert [sum(own in copy for copy in copies) for own in ids] == [1, 1, 1]
    [one] = re.findall(r"[?;]id=(\w+)", inbox(metlog, "status=ignored&search=DUPLICATE+-totl"))
    assert ask(metlog, "/exceptions", {"action": "reopen", "chosen": [json.dumps(["shop", one])]}).status_code == 303
    assert ["duplicate key" in row for row in rows(inbox(metlog))] == [True]


def test_a_decision_under_a_former_name_does_not_hide_a_later_bug_at_its_line(start_metlog):
    metlog = start_with_otlp(start_metlog)
    node = printed("node")[0]
    log(metlog, "shop", thrown(node["duplicate"]), minutes_ago=30)
    assert decide(metlog, "ignore", "shop", "Error at db.js:3") == 303
    assert rows(inbox(metlog)) == []

    log(metlog, "shop", thrown(node["duplicate"]), thrown(node["column"]))

    assert ["totl" in row for row in rows(inbox(metlog))] == [True]


def test_what_a_release_resolved_stays_so_in_its_new_groups(start_metlog):
    metlog = start_with_otlp(start_metlog)
    # They are for all of Ruby's NoMethodErrors, and for the first build of the minified bug.
    shutil.copytree(Path(__file__).with_name("released_decisions"), metlog.folder / "warehouse/saved/exceptions")
    ruby = printed("ruby")[0]
    stacks = [ruby["total"], ruby["zip"], ruby["closed"], *(build["discount"] for build in printed("minified"))]
    log(metlog, "shop", *[thrown(stack) | {"timeUnixNano": str(1_750_000_000 * 10**9)} for stack in stacks])

    def types(status):
        return sorted(row.split()[0] for row in rows(inbox(metlog, f"from=2025-06-15&to=2025-06-16&status={status}")))

    assert types("resolved") == ["NoMethodError", "NoMethodError", "TypeError"]
    log(metlog, "shop", thrown(ruby["street"]) | {"timeUnixNano": str(1_750_000_060 * 10**9)})
    assert types("open") == ["NoMethodError", "RuntimeError"], "a later bug is not covered"


def test_spans_and_the_warnings_of_failed_requests_have_exceptions(start_metlog):
    metlog = start_with_otlp(start_metlog)
    java, node = printed("java")[0], printed("node")[0]
    start = clock.now_ns() - 61 * 10**9

    def span(number, status, stack=None):
        events = [{"name": "retry"}, {"name": "exception"} | thrown(stack)] if stack else []
        times = {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + 1)}
        ids = {"traceId": f"{number:032x}", "spanId": f"{number:016x}"}
        return {"name": "GET /", "kind": 2, "status": {"code": status}, "events": events} | times | ids

    def warning(number, stack):
        return thrown(stack) | {"severityNumber": 13, "traceId": f"{number:032x}"}

    spans = [span(1, 2), span(2, 1), span(3, 2, node["orders"]), span(4, 2, node["users"])]
    traces = {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [{"spans": spans}]}]}
    send_otlp(metlog, "traces", traces)
    log(metlog, "shop", warning(1, java["redis-down"]), warning(2, java["future"]), *[thrown(node["users"])] * 5)
    log(metlog, "caller", warning(1, java["recursion"]))
    until("the spans", lambda: metlog.one("select count(*) from spans") == 4)

    found = [re.match(r"(\w+) .* shop (\d+) ", row).groups() for row in rows(inbox(metlog))]
    assert found == [("TypeError", "5"), ("JedisConnectionException", "1"), ("TypeError", "1")]
    pages = [url for _, url in links(inbox(metlog)) if url.startswith("/exceptions/one")]
    examples = [[url for _, url in links(card(metlog, page, "example-traces"))] for page in pages]
    assert examples == [[f"/traces/{number:016x}?filter=service%3Dshop&as=service:shop"] for number in [4, 1, 3]]
    stack = card(metlog, pages[1], "stack-trace")
    assert [text(frame).split()[0] for frame in re.findall(r'<li class="own">(.*?)</li>', stack)] == [
        f"com.acme.Shop.{method}" for method in ["level", "show", "main"]
    ]
    assert "orders/index.js:2" in text(card(metlog, pages[2], "stack-trace"))
    assert rows(card(metlog, pages[0], "hosts")) == ["not given 5"]
    assert "a longer one is shown" in metlog.get(f"{pages[0]}&from=-3h&to=-2h").decode()


def test_nested_attributes_are_fields_and_stay_json(start_metlog):
    metlog = start_with_otlp(start_metlog)
    error = {"type": "TypeError", "stack": printed("node")[0]["orders"]}
    nested = {"res": {"statusCode": 500}, "items": [{"sku": "a"}, 2], "a": {"b": "in"}, "a.b": "own", "err": error}
    log(metlog, "shop", {"attributes": attributes(nested | {"k" * 120: [1] * 500})})

    [fields] = [
        row["fields"] for row in json.loads(metlog.get("/explore/export?format=json&sql=select+fields+from+messages"))
    ]
    expected = {"res": '{"statusCode":500}', "res.statusCode": "500", "items[0].sku": "a", "items[1]": "2"}
    assert fields.items() >= (expected | {"a.b": "own", "a.b#2": "in"}).items()
    assert len(json.loads(fields["k" * 120])) == 500 and len(fields) < 100
    found = card(metlog, "/messages?filter=res.statusCode:500&typed=messages", "rows")
    [row] = found.split('<tr class="server-error">')[1:]
    assert "status= 500" in text(row)
    assert rows(inbox(metlog))[0].startswith("TypeError at index.js:2")


def spans(metlog, service, ages, kind=None, said="", environment=None, user=None, fails=True):
    """Sends a request for each age in seconds, with an exception without a stack trace if it has a `kind`."""
    before = metlog.one("select count(*) from spans")
    event = {"name": "exception", "attributes": attributes({"exception.type": kind or "", "exception.message": said})}
    sent = []
    for number, ago in enumerate(ages):
        start = clock.now_ns() - int(ago * 10**9)
        ids = {"traceId": f"{before + number + 1:032x}", "spanId": f"{before + number + 1:016x}"}
        times = {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + 10**6)}
        about = {"attributes": attributes({"enduser.id": f"{user}{number}"} if user else {})}
        outcome = {"status": {"code": 2 * fails}, "events": [event] if kind else []}
        sent.append({"name": "GET /", "kind": 2} | ids | times | about | outcome)
    where = {"service.name": service} | ({"deployment.environment.name": environment} if environment else {})
    own = {"resource": {"attributes": attributes(where)}, "scopeSpans": [{"spans": sent}]}
    send_otlp(metlog, "traces", {"resourceSpans": [own]})
    until("the spans", lambda: metlog.one("select count(*) from spans") == before + len(sent))
    return [span["traceId"] for span in sent]


def news(metlog):
    sql = "select exception, status, occurrences from :new_exceptions order by 1, 3"
    return [
        tuple(row.values())
        for row in json.loads(metlog.get(f"/explore/export?format=json&sql={urllib.parse.quote(sql)}"))
    ]


def test_errors_without_a_stack_trace_are_told_apart_by_their_message(start_metlog):
    metlog = start_with_otlp(start_metlog)
    spans(metlog, "billing", [30 * 3600], "*errors.errorString", "order 7 was canceled")
    spans(metlog, "billing", [60], "*errors.errorString", "order 812 was canceled")
    spans(metlog, "billing", [50, 40], "*errors.errorString", "ledger is out of balance")
    assert news(metlog) == [("errorString", "new", 2)]

    # The log has the stack trace that the spans lack, but only for one of the two bugs.
    log(metlog, "shop", *[thrown("TypeError: no cart 12\n    at find (/app/cart.js:4:9)")] * 3)
    spans(metlog, "shop", [60] * 3, "TypeError", "no cart 5")
    spans(metlog, "shop", [60], "TypeError", "price is not a number")
    assert news(metlog)[:-1] == [("TypeError", "new", 1), ("TypeError at cart.js:4", "new", 3)]


def test_what_a_release_decided_about_a_type_covers_its_known_messages_only(start_metlog):
    metlog = start_with_otlp(start_metlog)
    # In June 2025, `errorString` was ignored and `wrapError` resolved, each with the ID of the whole type.
    shutil.copytree(Path(__file__).with_name("released_decisions"), metlog.folder / "warehouse/saved/exceptions")
    spans(metlog, "billing", [40 * 86400, 60], "*errors.errorString", "context canceled")
    spans(metlog, "billing", [7200, 60], "*errors.errorString", "stream was closed")
    spans(metlog, "billing", [30], "*errors.errorString", "ledger is out of balance")
    spans(metlog, "billing", [7200, 60], "*fmt.wrapError", "cannot charge")

    def shown(status):
        return sorted(re.match(r"\w+( new| regressed)? \w+", row)[0] for row in rows(inbox(metlog, f"status={status}")))

    for _ in ["as stored", "as copied"]:
        assert shown("ignored") == ["errorString context", "errorString stream"]
        assert shown("open") == ["errorString new ledger", "wrapError regressed cannot"]
    files = [path.read_text() for path in metlog.folder.glob("warehouse/saved/exceptions/*.toml")]
    assert sum("closed =" in file for file in files) == 2, "so the new one is not covered once it is older"


def test_staging_counts_neither_among_the_users_nor_for_the_status_of_production(start_metlog):
    metlog = start_with_otlp(start_metlog)
    spans(metlog, "cart", [60] * 3, "KeyError", environment="production", user="customer")
    spans(metlog, "cart", [86400] + [60] * 20, "KeyError", environment="staging", user="tester")
    spans(metlog, "cart", [60], "DraftError", environment="staging")

    def summary(query):
        return text(metlog.get(f"/exceptions/one?service=cart&id=KeyError&{query}").decode())

    def badges(environment=""):
        return sorted(
            re.match(r"\w+( new| regressed)?", row)[0] for row in rows(inbox(metlog, f"environment={environment}"))
        )

    tab = dict(links(metlog.get("/services?service=cart&environment=production").decode()))["Exceptions"]
    listing = card(metlog, tab, "in-this-time-range")
    assert [row.split()[:4] for row in rows(listing)] == [["KeyError", "new", "cart", "3"]]
    assert "failed spans 3 users 3 first" in text(metlog.get(dict(links(listing))["KeyError"]).decode())
    assert "users 3 in production, 20 in staging" in summary("").replace(" ,", ",")
    assert [badges(), badges("staging")] == [["DraftError new", "KeyError new"], ["DraftError new", "KeyError"]]

    assert [decide(metlog, "resolve", "cart", name) for name in ["KeyError", "DraftError"]] == [303, 303]
    for name in ["KeyError", "DraftError"]:
        spans(metlog, "cart", [0], name, environment="staging")
    assert [badges(), badges("production")] == [["DraftError regressed"], []]
    assert "status regressed" in summary("environment=staging") and news(metlog) == [("DraftError", "regressed", 2)]
    spans(metlog, "cart", [0], "KeyError", environment="production")
    assert [badges(), badges("production")] == [["DraftError regressed", "KeyError regressed"], ["KeyError regressed"]]


def test_a_services_page_calls_new_only_what_is_new(start_metlog):
    metlog = start_metlog()
    raised(metlog, "shop", "OldError", hours_ago=3)
    for exception in ["OldError", "KeyError"]:
        raised(metlog, "shop", exception)

    found = rows(card(metlog, "/services?service=shop", "most-frequent-errors"))
    assert [(row.split()[0], " new " in row) for row in found] == [("KeyError", True), ("OldError", False)]


def test_an_incident_names_only_an_exception_of_its_failed_requests(start_metlog):
    metlog = start_with_otlp(start_metlog)
    stray = {"attributes": attributes({"exception.type": "KeyError"})}
    for service in ["pay", "mail", "stock"]:
        spans(metlog, service, range(5, 3000, 15), fails=False)
        traces = spans(metlog, service, range(65, 245, 15), "TimeoutError" if service == "pay" else None)
        log(metlog, service, *[stray] * 30, minutes_ago=3)
    logged = {"attributes": attributes({"exception.type": "OSError"})}
    log(metlog, "stock", *(logged | {"traceId": trace} for trace in traces), minutes_ago=3)

    sentences = re.findall(r"<li .*?<p>(.*?)</p>", metlog.get("/incidents").decode())
    named = {re.search(r"(\w+) fails", text(it))[1]: re.findall(r"new exception (\w+)", text(it)) for it in sentences}
    assert named == {"pay": ["TimeoutError"], "mail": [], "stock": ["OSError"]}
