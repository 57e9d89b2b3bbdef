"""Rules that drop a metric or one of its tags, on every input that has metrics."""

import json
import random
import socket

import clock
import otlp_points
import remote_write
import requests
from metlog_process import all_stored, free_port, until
from reloading import reload

RULES = """
[listener.fields]
env = "prod"
[[rules]]
name = "noise"
table = "metrics"
where = "name~noise tags.env=prod"
drop = true
[[rules]]
name = "users"
table = "metrics"
where = "name~views"
remove = ["user", "env"]
[[rules]]
name = "probes"
table = "metrics"
where = "tags.page=health or tags.user=bot"
drop = true
"""


def spelled(chance, name, tags, values):
    """A statsd line in one of the dialects."""
    pairs = [f"{key}={value}" for key, value in tags.items()]
    if not tags:
        return f"{name}:{values}"
    return chance.choice(
        [
            f"{name}:{values}|#{','.join(pairs).replace('=', ':')}",
            f"{name};{';'.join(pairs)}:{values}",
            f"{name},{','.join(pairs)}:{values}",
            f"{name}[{','.join(pairs)}]:{values}",
        ]
    )


def test_random_statsd_lines_are_stored_as_if_their_sender_had_followed_the_rules(start_metlog):
    ruled, plain = start_metlog(extra=RULES), start_metlog(extra='[listener.fields]\nenv = "prod"\n')
    chance = random.Random(1)
    sent, meant, filtered = [], [], {"noise": 0, "probes": 0}
    for _ in range(1_000):
        kind = chance.choice(["c", "c|@0.5", "g", "ms", "h", "s"])
        name = f"{chance.choice(['web.views', 'web.noise', 'web.other'])}.{kind[0]}"
        options = {"user": ["ann", "bob", "bot"], "user_agent": ["a"], "page": ["home", "health"], "env": ["test"]}
        tags = {key: chance.choice(values) for key, values in options.items() if chance.random() < 0.5}
        values = f"{chance.choice(['', '+']) if kind == 'g' else ''}{chance.randrange(9)}|{kind}"
        sent.append(spelled(chance, name, tags, values))

        if "views" in name:
            tags.pop("user", None)
            tags.pop("env", None)
        if "noise" in name and "env" not in tags:
            filtered["noise"] += 1
        elif tags.get("page") == "health" or tags.get("user") == "bot":
            filtered["probes"] += 1
        else:
            meant.append(spelled(chance, name, tags, values))
    # What is no metric passes unchanged.
    others = ["_e{5,4}:noise|text", "web.views:x|c"]

    rows = []
    for metlog, lines in [(ruled, sent + others), (plain, meant + others)]:
        # The values of one datagram are in one window.
        metlog.send(metlog.statsd, ["\n".join(lines)])
        until("the lines arrive", lambda: metlog.ledger()["received"] == len(lines))  # noqa: B023
        assert metlog.ledger()["rejected"] == 1
        all_stored(metlog)
        columns = "name, kind, tags, count, sum, min, max, value, samples"
        found = metlog.sql(f"select {columns} from metrics where name like 'web.%'")
        rows.append(sorted(found, key=lambda row: json.dumps(row, sort_keys=True)))
        assert metlog.one("select count(*) from messages") == 1
    assert rows[0] == rows[1] and len(rows[0]) > 100
    assert ruled.ledger()["filtered_by_rule"] == filtered


def test_json_oslo_otlp_and_prometheus_follow_the_rules(start_metlog, tmp_path_factory):
    http, otlp, oslo = free_port(), free_port(), tmp_path_factory.mktemp("o") / "s"
    listener = f'http = "127.0.0.1:{http}"\notlp_http = "127.0.0.1:{otlp}"\noslo_metrics_unix = "{oslo}"\n'
    listener += 'json_tags = ["user", "page"]\nremote_write_series_max = 3\n'
    # A rule for messages takes them out of a datagram that the rules for metrics have changed.
    metlog = start_metlog(listener=listener, extra=RULES + '[[rules]]\nwhere = "type=old"\ntype = "new"\n')
    now = clock.now()
    series = [("views", {"user": "ann"}), ("views", {"user": "bob"}), ("noise", {}), ("other", {"page": "health"})]

    counters = [
        {"type": "counter", "logger": "json", "payload": 1, "fields": {"name": name, **tags}} for name, tags in series
    ]
    metlog.send(metlog.metlog, ["\n".join(map(json.dumps, [*counters, {"type": "old", "fields": {"user": "ann"}}]))])
    assert requests.post(f"http://127.0.0.1:{http}/api/messages", json=counters, timeout=60).ok
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        for name, labels in series:
            reading = {"module": "oslo", "name": name, "action": {"action": "inc", "value": 1}, "labels": labels}
            sender.sendto(json.dumps(reading).encode(), str(oslo))
    points = [(name, otlp_points.number(now, 1, now - 1, tags)) for name, tags in series]
    metrics = [otlp_points.metric("counter", f"otlp.{name}", [point]) for name, point in points]
    request = {"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}
    refusal = requests.post(f"http://127.0.0.1:{otlp}/v1/metrics", json=request, timeout=60).json()["partialSuccess"]
    assert int(refusal["rejectedDataPoints"]) == 2 and "tag_not_removable" in refusal["errorMessage"]
    otlp_points.send(f"http://127.0.0.1:{otlp}/v1/metrics", metrics[2])
    # A total cannot lose a tag, so only the series without it is stored. A constant field is no obstacle.
    untagged = otlp_points.metric("counter", "otlp.views", [otlp_points.number(now, 1, now - 1)])
    otlp_points.send(f"http://127.0.0.1:{otlp}/v1/metrics", untagged)
    remote_write.write(http, remote_write.series("views", [(now, 1)]))
    # Dropped series take none of the room for three.
    noise = [remote_write.series("noise", [(now - 1, 1), (now, 1)], id=str(number)) for number in range(5)]
    remote_write.write(http, b"".join(noise))
    remote_write.write(http, b"".join(noise + [remote_write.series(name, [(now, 1)], **tags) for name, tags in series]))

    totals = "select name || ' ' || coalesce(tags['user'], '-') as series, sum(count) as n "
    totals += "from metrics where name not like 'statsd.%' group by 1"
    expected = {"json.views -": 4, "oslo.views -": 2, "otlp.views -": 1}
    until("the window closes", lambda: {row["series"]: row["n"] for row in metlog.sql(totals)} == expected)
    users = metlog.sql("select name, json_get_str(labels, 'user') as u from samples order by 2")
    assert users == [{"name": "views", "u": None}]
    assert metlog.sql("select type, fields['user'] as u from messages") == [{"type": "new", "u": "ann"}]
    ledger = metlog.ledger()
    assert (ledger["filtered_by_rule"], ledger["rejected"]) == ({"noise": 2 + 1 + 2 + 21, "probes": 5}, 4)
    assert 'metlog_messages_rejected_total{reason="tag_not_removable"} 4' in metlog.get("/metrics").decode()
    assert (metlog.folder / "metlog.log").read_text().count("the rule `users` rejects") == 1

    # A rule for `samples` is only for Prometheus's series.
    reload(metlog, new='[[rules]]\ntable = "samples"\nwhere = "name=late job!=shop"\ndrop = true\n')
    remote_write.write(http, b"".join(remote_write.series("late", [(now, 1)], job=job) for job in ("shop", "blog")))
    otlp_points.send(
        f"http://127.0.0.1:{otlp}/v1/metrics", otlp_points.metric("gauge", "late", [otlp_points.number(now, 1)])
    )
    all_stored(metlog)
    assert metlog.sql("select job from samples where name = 'late'") == [{"job": "shop"}]
    assert metlog.one("select count(*) from metrics where name = 'late'") == 1
