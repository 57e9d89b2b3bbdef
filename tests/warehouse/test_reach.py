"""How far retention, erasure and a gateway's privacy rules reach, and the warnings where they stop."""

import datetime
import json

import clock
import requests
from metlog_process import all_stored, free_port, until
from reloading import command, reload, token

ADDRESS = 'ann"o@example.org'


def start(start_metlog, extra):
    """Returns a server, and a function that posts JSON to its intake and waits until the rows are stored."""
    ports = {"/api/messages": free_port(), "/v1/traces": free_port()}
    listener = 'http = "127.0.0.1:{}"\notlp_http = "127.0.0.1:{}"\n'.format(*ports.values())
    metlog = start_metlog(listener=listener, extra=extra)

    def post(path, body):
        assert requests.post(f"http://127.0.0.1:{ports[path]}{path}", json=body, timeout=60).ok
        all_stored(metlog)

    return metlog, post


def run(metlog, *arguments):
    done = command(metlog, *arguments, "--config", str(metlog.config))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def warnings(metlog):
    """What `check`, the log and `status` say."""
    status = command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}")
    assert status.returncode == 0, status.stdout
    return [run(metlog, "check"), (metlog.folder / "metlog.log").read_text(), status.stdout + status.stderr]


def test_a_longer_retention_covers_the_service_and_a_shorter_one_warns(start_metlog):
    extra = '[warehouse]\ninterval = "200ms"\nretention = { messages = "30d" }\n'
    extra += '[warehouse.logger_retention]\nshop = "365d"\ndebug = "2d"\n'
    metlog, post = start(start_metlog, extra + '[[services]]\nname = "shop"\nloggers = ["werkzeug"]\n')
    owners = [("shop.views", "shop"), ("werkzeug", ""), ("blog", ""), ("debug", "shop"), ("debug.sql", "debug")]

    def message(logger, service, days):
        time = (clock.utc() - datetime.timedelta(days=days)).isoformat()
        return {"type": f"{days}d", "logger": logger, "timestamp": time, "fields": {"service.name": service}}

    def left():
        return {row["it"] for row in metlog.sql("select logger || ' ' || type as it from messages")}

    post("/api/messages", [message(*owner, days) for owner in owners for days in (10, 40)])
    kept = {"shop.views 10d", "shop.views 40d", "werkzeug 10d", "werkzeug 40d", "blog 10d"}
    assert all("service_message_retention" in text for text in warnings(metlog))
    metlog.stop()
    run(metlog, "compact")
    metlog.start()
    assert left() == kept | {"debug.sql 10d"}
    # The server's own compactor, which is another process, also knows of `[[services]]`.
    reload(metlog, new='[warehouse.service_message_retention]\ndebug = "2d"\n')
    assert metlog.health().get("warnings", []) == []
    until("the service's messages expire", lambda: "debug.sql 10d" not in left(), 90)
    assert left() == kept


def test_a_gateway_says_that_its_rules_do_not_cover_its_hosts(start_metlog):
    rule = '[[privacy.rules]]\nfields = "email"\naction = "mask"\n'
    metlog, _ = start(start_metlog, token("listener.gateway", "web", 'hosts = ["web"]') + rule)
    assert all("do not cover the rows that its hosts forward" in text for text in warnings(metlog))
    reload(metlog, rule, "[privacy]\nhosts_have_rules = true\n" + rule)
    assert metlog.health().get("warnings", []) == []


def test_a_text_is_found_and_erased_anywhere_in_a_span(start_metlog):
    metlog, post = start(start_metlog, "")
    pairs = {"attributes": [{"key": "k", "value": {"stringValue": f"to {ADDRESS}."}}]}
    link = {"traceId": "2" * 32, "spanId": "2" * 16}
    parts = [pairs, {"events": [{"name": "a"}, pairs]}, {"links": [link | pairs]}, {"status": {"message": ADDRESS}}]
    parts += [{"name": ADDRESS}, {"name": "kept", "events": [{"name": "ann"}]}]
    same = {"traceId": "1" * 32, "startTimeUnixNano": str(clock.now_ns())}
    spans = [same | {"spanId": f"{at + 1:016}"} | part for at, part in enumerate(parts)]
    post("/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
    for column in ["attributes", "events", "links"]:
        condition = f"cast({column} as varchar) like '%@example.org%'"
        assert metlog.one(f"select count(*) from spans where {condition}") == 1
    assert json.loads(metlog.one("select events::text from spans where name = 'kept'"))[0]["name"] == "ann"
    delete = ["delete", "--table", "spans", "--containing", ADDRESS]
    assert "found 1 matching row" in run(metlog, *delete, "--where", condition, "--dry-run")
    assert "erased 5 rows" in run(metlog, *delete, "--yes")
    assert metlog.sql("select name from spans") == [{"name": "kept"}]


def test_an_erased_value_leaves_the_history_of_alerts(start_metlog, tmp_path):
    sql = "select fields['email'] as email, count(*) as n from messages group by 1"
    (tmp_path / "logins.toml").write_text(f'title = "Logins"\nsql = "{sql}"\n[alert]\nthreshold = 0\nevery = "1s"\n')
    metlog, post = start(start_metlog, f'[web]\nreports = "{tmp_path}"\n')
    state = metlog.folder / "data/alerts.json"

    def places_with(name):
        return [
            name.encode() in text for text in (metlog.get("/alerts"), state.read_bytes() if state.exists() else b"")
        ]

    def fire(name):
        post("/api/messages", {"type": "login", "fields": {"email": name}})
        until(f"{name} is in the history", lambda: all(places_with(name)))

    fire("ann@example.org")
    run(metlog, "delete", "--table", "messages", "--containing", "ann@example.org", "--yes")
    fire("bob@example.org")
    until("the address is gone", lambda: not any(places_with("ann@example.org")))
    history = json.loads(state.read_text())["rules"]["logins"]["history"]
    assert sorted(str(it["labels"]) for it in history) == ["{'email': 'bob@example.org'}", "{}", "{}"]
