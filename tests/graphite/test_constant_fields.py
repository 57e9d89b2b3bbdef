"""Constant fields stay out of Graphite's paths, unless `keep_tags` lists them."""

import datetime
import json
import urllib.parse

import clock
from metlog_process import Carbon, all_stored, until
from reloading import command, edit, reload

FIELDS = '[listener.fields]\nenv = "prod eu"\n'


def start(start_metlog, carbon, settings=""):
    return start_metlog(
        extra=f'[sink.graphite]\naddress = "127.0.0.1:{carbon.port}"\nconfirm_after = "100ms"\n{settings}'
    )


def in_carbon(carbon, path):
    return [value for (name, _), value in sorted(carbon.last().items()) if name == path]


def rendered(metlog, target, since="-5min"):
    found = json.loads(
        metlog.get("/render?" + urllib.parse.urlencode({"target": target, "from": since, "format": "json"}))
    )
    return [value for series in found for value, _ in series["datapoints"] if value is not None]


def test_keep_tags_puts_a_field_into_paths_and_omit_tags_takes_a_senders_tag_out(start_metlog):
    carbon = Carbon()
    metlog = start(start_metlog, carbon)
    reload(metlog, "", 'keep_tags = ["env"]\nomit_tags = ["pod"]\n' + FIELDS)
    metlog.send(metlog.statsd, ["logins:5|c|#pod:a"])
    path = "stats.counters.logins.count;env=prod_eu"
    until("carbon has the tag", lambda: sum(in_carbon(carbon, path)) == 5)
    assert sum(rendered(metlog, path)) == 5


def test_a_path_outlasts_the_values_of_a_field(start_metlog):
    carbon = Carbon()
    metlog = start(start_metlog, carbon, '[listener.fields]\nrelease = "one"\n')
    path = "stats.counters.logins.count"

    def count(total):
        metlog.send(metlog.statsd, ["logins:1|c"])
        until(f"carbon has {total}", lambda: sum(in_carbon(carbon, path)) == total)

    count(1)
    reload(metlog, '"one"', '"two"')
    count(2)
    metlog.stop()
    edit(metlog, '"two"', '"three"')
    metlog.start()
    count(3)
    assert metlog.one("select count(distinct tags['release']) from metrics") == 3
    assert sum(rendered(metlog, path)) == 3
    assert [it["id"] for it in json.loads(metlog.get(f"/metrics/find?query={path}"))] == [path]
    assert not [line for line in carbon.lines if "release" in line]


def test_an_expired_gauge_counts_once_after_a_field_is_added(start_metlog):
    metlog = start_metlog(statsd='idle_after = "2s"\n')
    metlog.send(metlog.statsd, ["queue:100|g"])

    def has_expired():
        metlog.send(metlog.statsd, ["ticks:1|c"])
        return metlog.one("select count(*) from metrics where name = 'ticks'") >= 5

    until("the gauge has expired", has_expired)
    reload(metlog, "", FIELDS)
    metlog.send(metlog.statsd, ["queue:100|g"])
    until("both are stored", lambda: metlog.one("select count(value) from metrics where name = 'queue'") == 2)
    answer = json.loads(metlog.get("/prometheus/api/v1/query?query=sum(queue)"))
    assert [series["value"][1] for series in answer["data"]["result"]] == ["100"]
    for since in ["-5min", "-3d"]:
        assert set(rendered(metlog, "stats.gauges.queue", since)) == {100}


def test_a_new_field_keeps_the_paths_in_carbon_render_and_resend(start_metlog):
    carbon = Carbon()
    metlog = start(start_metlog, carbon)
    began = int(clock.now())
    lines = ["logins:5|c", "logins:100|c|#env:test", "queue:7|g", "db:20|ms", f"late:3|c|T{began}"]
    metlog.send(metlog.statsd, lines)
    until("it is received", lambda: metlog.ledger()["received"] == len(lines))
    assert "warning" not in reload(metlog, "", FIELDS)
    metlog.send(metlog.statsd, lines)
    until("it is received", lambda: metlog.ledger()["received"] == 2 * len(lines))
    all_stored(metlog)
    assert metlog.one("select sum(count) from metrics where name = 'logins' and tags['env'] = 'prod_eu'") == 5

    resent = Carbon()
    times = [datetime.datetime.fromtimestamp(at, datetime.UTC).isoformat() for at in (began - 5, clock.now() + 1)]
    done = command(
        metlog,
        "resend",
        "--config",
        str(metlog.config),
        "--from",
        times[0],
        "--to",
        times[1],
        "--address",
        f"127.0.0.1:{resent.port}",
    )
    assert done.returncode == 0, done.stderr
    totals = {
        "counters.logins.count": 10,
        "counters.logins.count;env=test": 200,
        "timers.db.count": 2,
        "counters.late.count": 6,
    }
    for name, total in totals.items():
        path = f"stats.{name}"
        until(f"carbon has {path}", lambda path=path, total=total: sum(in_carbon(carbon, path)) == total)
        assert sum(in_carbon(resent, path)) == sum(rendered(metlog, path)) == total, path
    gauge = "stats.gauges.queue"
    for values in (
        in_carbon(carbon, gauge),
        in_carbon(resent, gauge),
        rendered(metlog, gauge),
        rendered(metlog, gauge, "-3d"),
    ):
        assert set(values) == {7}
    assert not [line for line in carbon.lines + resent.lines if "prod" in line]
