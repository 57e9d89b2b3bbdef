"""Constant fields become tags of Graphite's paths: metlog warns of that, and `omit_tags` keeps the paths."""

import datetime
import json
import urllib.parse

import clock
from metlog_process import Carbon, all_stored, until
from reloading import command, edit, reload

FIELDS = '[listener.fields]\nenv = "prod eu"\n'
ADVICE = 'add ["env=prod eu"] to sink.graphite.omit_tags'


def start(start_metlog, carbon, settings=""):
    return start_metlog(
        extra=f'[sink.graphite]\naddress = "127.0.0.1:{carbon.port}"\nconfirm_after = "100ms"\n{settings}'
    )


def warnings(metlog):
    """Whether `check` and `status` warn."""
    commands = [("check", "--config", str(metlog.config)), ("status", "--server", f"127.0.0.1:{metlog.http}")]
    return [ADVICE in done.stdout + done.stderr for done in (command(metlog, *arguments) for arguments in commands)]


def in_carbon(carbon, path):
    return [value for (name, _), value in sorted(carbon.last().items()) if name == path]


def rendered(metlog, target, since="-5min"):
    found = json.loads(
        metlog.get("/render?" + urllib.parse.urlencode({"target": target, "from": since, "format": "json"}))
    )
    return [value for series in found for value, _ in series["datapoints"] if value is not None]


def test_by_default_a_field_is_a_tag_and_metlog_warns(start_metlog):
    carbon = Carbon()
    metlog = start(start_metlog, carbon)
    assert warnings(metlog) == [False, False]
    assert ADVICE in reload(metlog, "", FIELDS)
    assert warnings(metlog) == [True, True]
    metlog.send(metlog.statsd, ["logins:5|c"])
    until("carbon has the tag", lambda: sum(in_carbon(carbon, "stats.counters.logins.count;env=prod_eu")) == 5)
    assert "warning" not in reload(metlog, "[listener.fields]", 'keep_tags = ["env"]\n[listener.fields]')
    assert warnings(metlog) == [False, False]


def test_without_carbon_only_a_reload_and_check_warn(start_metlog):
    metlog = start_metlog()
    assert ADVICE in reload(metlog, "", FIELDS)
    assert warnings(metlog) == [True, False]
    assert "warning" not in reload(metlog, "prod eu", "prod us"), "the plain paths have ended before"


def test_a_field_waits_for_the_restart_that_omits_it(start_metlog):
    metlog = start(start_metlog, Carbon())
    edit(metlog, "", 'omit_tags = ["env"]\n')
    assert "until a restart: listener.fields.env, sink.graphite.omit_tags" in reload(metlog, "", FIELDS)


def test_an_expired_gauge_counts_once_after_a_field_is_added(start_metlog):
    metlog = start_metlog(statsd='idle_after = "2s"\n', extra='[sink.graphite]\nomit_tags = ["env"]\n')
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


def test_omitted_tags_keep_the_paths_in_carbon_render_and_resend(start_metlog):
    carbon = Carbon()
    metlog = start(start_metlog, carbon, 'omit_tags = ["env=prod eu"]\n')
    began = int(clock.now())
    lines = ["logins:5|c", "logins:100|c|#env:test", "queue:7|g", "db:20|ms", f"late:3|c|T{began}"]
    metlog.send(metlog.statsd, lines)
    until("it is received", lambda: metlog.ledger()["received"] == len(lines))
    assert "warning" not in reload(metlog, "", FIELDS)
    assert warnings(metlog) == [False, False]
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
