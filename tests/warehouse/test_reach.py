"""How far retention and erasure reach."""

import datetime
import json

import clock
import pytest
import requests
from metlog_process import all_stored, free_port, until
from reloading import command, edit, reload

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


def message(logger, service, days):
    time = (clock.utc() - datetime.timedelta(days=days)).isoformat()
    return {"type": f"{days}d", "logger": logger, "timestamp": time, "fields": {"service.name": service}}


def spans_of(service, days):
    start = str(clock.now_ns() - days * 86_400 * 10**9)
    span = {"traceId": f"{days + 1:032}", "spanId": "1" * 16, "name": f"{days}d", "startTimeUnixNano": start}
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}
    return {"resource": resource, "scopeSpans": [{"spans": [span | {"endTimeUnixNano": start}]}]}


def left(metlog):
    query = "select logger || ' ' || type as it from messages union all select service || ' span ' || name from spans"
    return {row["it"] for row in metlog.sql(query)}


def compact(metlog):
    metlog.stop()
    run(metlog, "compact")
    metlog.start()


@pytest.mark.parametrize("replace_after", ["", 'replace_after = "1h"\n'], ids=["default", "replace_after"])
def test_a_logger_s_retention_covers_the_service(start_metlog, replace_after):
    extra = f'[warehouse]\n{replace_after}retention = {{ messages = "30d" }}\n'
    extra += '[warehouse.logger_retention]\nshop = "365d"\ndebug = "2d"\n'
    metlog, post = start(start_metlog, extra + '[[services]]\nname = "shop"\nloggers = ["werkzeug"]\n')
    owners = [("shop.views", "shop"), ("werkzeug", ""), ("blog", ""), ("debug", "shop"), ("debug.sql", "debug")]
    post("/api/messages", [message(*owner, days) for owner in owners for days in (10, 40)])
    post("/v1/traces", {"resourceSpans": [spans_of("debug", 10), spans_of("blog", 10)]})
    # The originals of the newest segment wait for the next one.
    post("/v1/traces", {"resourceSpans": [spans_of("debug", 0)]})
    post("/api/messages", message("debug.sql", "debug", 0))

    assert metlog.health().get("warnings", []) == [] and "logger_retention" not in run(metlog, "check")
    compact(metlog)
    longer = {"shop.views 10d", "shop.views 40d", "werkzeug 10d", "werkzeug 40d"}
    assert left(metlog) == longer | {"blog 10d", "blog span 10d", "debug.sql 0d", "debug span 0d"}


def test_an_upgrade_spares_a_service_s_older_rows_until_the_lines_of_check_are_added(start_metlog):
    metlog, post = start(start_metlog, '[warehouse]\ninterval = "200ms"\n')
    post("/api/messages", [message(logger, "debug", days) for logger in ("debug", "debug.sql") for days in (4, 10)])
    post("/v1/traces", {"resourceSpans": [spans_of("debug", 4), spans_of("debug", 10)]})
    post("/v1/traces", {"resourceSpans": [spans_of("blog", 0)]})
    post("/api/messages", message("blog", "", 0))
    # Earlier releases wrote no such object.
    since = metlog.folder / "warehouse/_owners/.services-covered-since"
    since.unlink()

    edit(metlog, "", '[warehouse.logger_retention]\ndebug = "2d"\n')
    compact(metlog)
    others, older = {"blog 0d", "blog span 0d"}, {"debug.sql 10d", "debug span 10d"}
    assert left(metlog) == others | older | {"debug.sql 4d", "debug span 4d"}
    assert abs(datetime.datetime.fromisoformat(since.read_text()) - clock.utc()) < datetime.timedelta(hours=1)

    # As if the upgrade had been a week ago.
    since.write_text((clock.utc() - datetime.timedelta(days=7)).isoformat())
    compact(metlog)
    assert left(metlog) == others | older

    advice = run(metlog, "check").split("To expire those too, add:\n")[1].split("Not checked")[0]
    reload(metlog, new=advice)
    until("the older rows expire", lambda: left(metlog) == others, 90)
    assert "To expire" not in run(metlog, "check")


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
