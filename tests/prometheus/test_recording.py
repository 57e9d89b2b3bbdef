"""Recording rules, the metric ALERTS, and Prometheus's routes for rules and alerts."""

import json
import random
import re
import subprocess

import clock
import pytest
import requests
from http_stub import Stub
from metlog_process import free_port, until
from remote_write import api, prometheus, series, url_of, write
from shared_server import ROOT, SharedServer, member

BESIDE_PROMETHEUS = pytest.mark.real_clock(reason="Prometheus is a Go program, and goes by the real clock")


def record(metric, expr, **labels):
    return {"record": metric, "expr": expr, "labels": labels}


def group(name, *rules, **settings):
    return {"name": name, "interval": "1s", "rules": rules, **settings}


@pytest.fixture
def file(tmp_path):
    (tmp_path / "reports").mkdir()
    return tmp_path / "reports/team.yml"


def put(file, *groups):
    """Replaces the file at once, so that no server reads half of it."""
    file.with_suffix(".new").write_text(json.dumps({"groups": groups}))
    file.with_suffix(".new").replace(file)


@pytest.fixture
def start(start_metlog, file):
    def start(extra="", listener="", **options):
        port = free_port()
        extra = f'[web]\nreports = "{file.parent}"\n{extra}'
        metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n{listener}', extra=extra, **options)
        metlog.port, metlog.url = port, url_of(metlog)
        return metlog

    return start


def vector(server, query, **parameters):
    found = api(server.url, "query", query=query, **parameters)["result"]
    return {json.dumps(it["metric"], sort_keys=True): it["value"][1] for it in found}


def values(server, query, **parameters):
    return sorted(float(value) for value in vector(server, query, **parameters).values())


def samples(server, selector):
    """The values of the one series of the last ten minutes, by their time."""
    [found] = api(server.url, "query", query=f"{selector}[10m]")["result"] or [{"values": []}]
    return {time: float(value) for time, value in found["values"]}


def listed(server, **parameters):
    """What both servers must say alike about each rule."""
    return {
        (group["name"], group["interval"], group["limit"], rule["type"], rule["name"], rule["query"]): (
            rule["health"],
            bool(rule.get("lastError")),
            rule.get("state"),
            rule.get("duration"),
            json.dumps(rule.get("labels") or {}, sort_keys=True),
            len(rule.get("alerts", [])),
        )
        for group in api(server.url, "rules", **parameters)["groups"]
        for rule in group["rules"]
    }


def told(hook, status):
    alerts = [alert for sent in hook.requests for alert in json.loads(sent.body)["alerts"]]
    return {it["labels"]["rule"]: it["annotations"]["summary"] for it in alerts if it["status"] == status}


COMPARED = [
    group(
        "main",
        record("r:sum", "sum by (job) (depth)", team="ops"),
        record("r:later", "r:sum * 2", team=""),
        record("r:kept", "depth", job="replaced"),
        record("r:scalar", "scalar(count(depth))"),
        record("r:odd", "vector(0) / 0", of="nan"),
        record("r:odd", "vector(-1) / 0", of="minus", value="a", exported_value='"é\\\n$to'),
        record("r:twice", "vector(1)"),
        record("r:twice", "vector(1) + 0"),
        record("r:twice", "vector(2)"),
        record("r:clash", "depth", queue="one", job="one"),
        {"alert": "Deep", "expr": "r:later > 0", "labels": {"severity": "info"}},
        {"alert": "Waiting", "expr": "r:scalar", "for": "1h"},
        {"alert": "Inhibitor", "expr": 'ALERTS{severity="info"} == 1', "labels": {"severity": "none"}},
    ),
    group("other", record("r:across", "sum(r:later)")),
    group("limited", record("r:few", "depth"), {"alert": "Many", "expr": "depth"}, limit=2),
]


@BESIDE_PROMETHEUS
def test_same_results_as_prometheus(start, file, tmp_path):
    put(file, *(it | {"interval": "3s"} for it in COMPARED))
    chance = random.Random(1)
    depths = {(job, job + queue): chance.randrange(1, 9999) / 64 for job in "abc" for queue in "xy"}
    flag = "--web.enable-remote-write-receiver"
    with Stub() as hook, prometheus("prometheus", tmp_path, {"rule_files": [str(file)]}, flag) as real:
        metlog = start(f'[alert]\nwebhook = "http://{hook.address}/"\n')

        def state(server):
            rules = {key: it for key, it in listed(server).items() if key[0] in ("main", "other", "limited")}
            # metlog raises an alert about a rule that fails.
            rules = {key: it[:2] if it[0] == "err" else it for key, it in rules.items()}
            return {*vector(server, '{__name__=~"r:.*|ALERTS"}').items(), *rules.items()}

        def compare(depths, inhibitors):
            request = b"".join(series("depth", [(clock.now(), it)], job=j, queue=q) for (j, q), it in depths.items())
            write(metlog.port, request)
            write(real.port, request)
            query = 'ALERTS{alertname="Inhibitor"}'
            until("Prometheus has its results", lambda: len(vector(real, query)) == inhibitors, 120)
            try:
                until("metlog has the same", lambda: state(metlog) == state(real), 180)
            except AssertionError:
                pytest.fail("\n".join(sorted(map(str, state(metlog) ^ state(real)))))

        compare(depths, 3)
        assert values(metlog, "r:across") == [2 * sum(depths.values())]
        assert not vector(metlog, "r:few or r:clash")
        failing = {"team.yml:record:r:clash", "team.yml:record:r:few", "team.yml:Many"}
        until("somebody is told", lambda: told(hook, "firing").keys() >= failing, 60)
        assert "`limit` of 2" in told(hook, "firing")["team.yml:record:r:few"]
        for kind in ["alert", "record"]:
            assert {key for key in listed(metlog, type=kind) if ":record:" not in key[0]} == set(
                listed(real, type=kind)
            )
        assert requests.get(f"{metlog.url}/api/v1/rules?type=other", timeout=60).status_code == 400
        alerts = api(metlog.url, "alerts")["alerts"]
        assert [(it["state"], it["value"]) for it in alerts if it["labels"]["alertname"] == "Waiting"] == [
            ("pending", "6")
        ]

        compare({key: 5 if key == ("a", "ax") else None for key in depths}, 1)
        assert values(metlog, "r:few") == values(metlog, "r:clash") == values(metlog, "r:sum") == [5]
        until("the failures are over", lambda: told(hook, "resolved").keys() >= failing, 60)

    file.write_text("groups: [{rules: [")
    broken = clock.now()
    until("an invalid file goes on recording", lambda: max(samples(metlog, "r:across")) > broken + 3, 60)
    put(file, COMPARED[1])
    until("the series of removed rules end", lambda: not vector(metlog, '{__name__=~"r:.*|ALERTS"}'), 60)


@BESIDE_PROMETHEUS
@pytest.mark.parametrize("external", [{"env": "prod"}, {}])
def test_results_that_prometheus_sends_too_count_once(start, file, tmp_path, external):
    put(file, group("main", record("r:one", "vector(1)", job="a"), {"alert": "Always", "expr": "vector(1)"}))
    metlog = start()
    until("metlog records first", lambda: len(samples(metlog, "r:one")) > 2, 60)
    sending = {"url": f"http://127.0.0.1:{metlog.port}/api/v1/write", "queue_config": {"batch_send_deadline": "200ms"}}
    configuration = {"global": {"external_labels": external}, "rule_files": [str(file)], "remote_write": [sending]}

    sent = "select count(*) as n from samples where name = 'r:one' and labels not like '%recorded%'"
    with prometheus("prometheus", tmp_path, configuration):
        until("Prometheus sends", lambda: metlog.sql(sent)[0]["n"] > 10, 120)
        assert list(vector(metlog, "r:one")) == [json.dumps({"__name__": "r:one", **external, "job": "a"})]
        assert values(metlog, "sum(ALERTS)") == [1]

    def has_taken_over():
        write(metlog.port, series("alive", [(clock.now(), 1)]))
        return max(samples(metlog, 'r:one{__recorded__="true"}')) > stopped + 13

    stopped = clock.now()
    until("metlog goes on alone", has_taken_over, 120)
    assert list(vector(metlog, "r:one")) == [json.dumps({"__name__": "r:one", "job": "a"})]
    own = samples(metlog, 'r:one{__recorded__="true"}')
    [sums] = api(metlog.url, "query_range", query="sum(r:one)", start=min(own), end=max(own), step=0.25)["result"]
    assert {value for _, value in sums["values"]} == {"1"}
    [total] = values(metlog, "sum(sum_over_time(r:one[10m]))", time=max(own))
    assert len(own) - 3 <= total <= len(own)
    assert "__recorded__" not in api(metlog.url, "labels")


@pytest.mark.parametrize("replica_label", ["", "replica"])
def test_random_handovers_double_nothing_and_leave_no_hole(start, replica_label):
    metlog = start()
    if replica_label:
        metlog.stop()
        setting = f'[query]\nreplica_label = "{replica_label}"\n'
        metlog.config.write_text(metlog.config.read_text().replace("[query]\n", setting))
        metlog.start()
    chance = random.Random(2)
    first = int(clock.now()) // 60 * 60 - 6000
    for case in range(30):
        step = chance.choice([15, 30, 60])
        extra = chance.choice([{}, {"env": "prod"}, {"A": "a", "z": "z"}])
        cuts = sorted(chance.sample(range(0, 91, 10), 4))
        sent = [*range(cuts[0], cuts[1]), *range(cuts[2], cuts[3])]
        labels = {"case": str(case)}
        request = series("r", [(first + at * step, 1) for at in range(100)], __recorded__="true", **labels)
        for replica in ["a", "b"] if replica_label else [""]:
            phase = chance.uniform(0, step)
            times = [(first + at * step + phase, 1) for at in sent]
            request += series("r", times, replica=replica, **extra, **labels)
        # Another series of the metric is no reason to give way.
        request += series("r", [(first + at * step, 1) for at in range(100)], other=str(case))
        write(metlog.port, request)

        selector = f'r{{case="{case}"}}'
        end = first + 99 * step
        [sums] = api(metlog.url, "query_range", query=f"sum({selector})", start=first + step, end=end, step=7)["result"]
        assert [value for _, value in sums["values"]] == ["1"] * len(range(first + step, end + 1, 7)), case
        [total] = values(metlog, f"sum(sum_over_time({selector}[{100 * step}s]))", time=end)
        assert 100 - 4 <= total <= 100, case
        for at in chance.sample(range(first + 5 * step, end), 5):
            assert values(metlog, f"sum({selector})", time=at) == [1], (case, at)
            [recent] = values(metlog, f"sum(sum_over_time({selector}[{5 * step}s]))", time=at)
            assert 3 <= recent <= 6, (case, at)


def test_a_scraped_series_hides_no_result(start):
    metlog, now = start(), int(clock.now())
    times = range(now - 60, now, 15)
    target = {"job": "node", "instance": "web-1"}
    for name, labels, expected in [
        ("threshold", {}, [80, 95]),
        ("threshold_of_job", {"job": "node"}, [80, 95]),
        # These are a Prometheus's results of the same rule.
        ("threshold_of_target", target, [95]),
        ("job:threshold:max", {"job": "node"}, [95]),
    ]:
        recorded = series(name, [(at, 80) for at in times], __recorded__="true", **labels)
        write(metlog.port, recorded + series(name, [(at + 1, 95) for at in times], site="a", **target))
        assert values(metlog, name) == expected, name


def test_two_servers_record_each_result_once(start, file, tmp_path):
    put(file, group("main", record("r:time", "vector(time())"), record("r:next", "r:time + 1"), interval="2s"))
    fleet = '[fleet]\ntimeout = "30s"\n'
    servers = [
        start(fleet, f'fields = {{ site = "{name}" }}\n', name=name, warehouse=tmp_path / "warehouse") for name in "ab"
    ]
    repeats = "select count(*) as n from samples where name = 'r:next' group by timestamp having count(*) > 1"
    until("both record", lambda: len(samples(servers[0], "r:next")) > 3 and servers[0].sql(repeats), 60)
    servers[0].stop()
    stopped = clock.now()
    until("one goes on", lambda: max(samples(servers[1], "r:next")) > stopped + 2, 60)
    found = samples(servers[1], "r:next")
    assert found == {time: time + 1 for time in range(min(found) // 2 * 2, max(found) + 1, 2)}


def test_recording_waits_for_a_backlog_and_leaves_no_hole(start, file):
    late = group("late", record("r:late", "vector(time())"), query_offset="1m")
    stuck = {"alert": "Up", "expr": "r:second > 0"}
    put(
        file,
        group("first", record("r:first", "sum(ticks)")),
        group("second", record("r:second", "r:first"), stuck),
        late,
    )
    with Stub() as hook:
        metlog = start(f'[alert]\nwebhook = "http://{hook.address}/"\n')
        sent = [int(clock.now()) - 60]

        def send():
            due = range(sent[0], int(clock.now()) + 2)
            if due:
                ticks = series("ticks", [(at, at) for at in due], job="a")
                write(metlog.port, ticks + series("up", [(at, 1) for at in due], job="a"))
                sent[0] = due.stop
            return samples(metlog, "r:second")

        until("it fires", lambda: len(send()) > 3 and "team.yml:Up" in told(hook, "firing"), 60)
        metlog.stop()
        until("the sender has a backlog", lambda: clock.now() > sent[0] + 12, 60)
        metlog.start()
        started = clock.now()
        until("a rule of no sender goes on", lambda: max(samples(metlog, "r:late"), default=0) > started - 58, 60)
        assert max(samples(metlog, "r:second")) <= sent[0] + 1
        until("it has caught up", lambda: max(send()) > started, 90)
        found = samples(metlog, "r:second")
        assert list(found) == list(range(min(found), max(found) + 1))
        # A result is made as soon as the next sample is not yet overdue.
        assert all(time - 1 <= value <= time for time, value in found.items())
        assert "team.yml:Up" not in told(hook, "resolved")
        assert max(samples(metlog, "r:late")) <= clock.now() - 60


def test_a_generated_file_may_be_large(start, file):
    put(file, group("main", *(record(f"r:n{n}", "vector(1)", note="x" * 30_000) for n in range(20)), interval="1h"))
    assert len(listed(start(), type="record")) == 20


def test_a_hashed_label_is_not_hashed_again(start, file):
    put(file, group("main", record("r:logins", "sum by (user) (logins)")))
    metlog = start('[[privacy.rules]]\nfields = "^user$"\naction = "hash"\nkey = "0123456789abcdef0123456789abcdef"\n')
    write(metlog.port, series("logins", [(clock.now(), 3)], user="ann"))
    [labels] = until("both have one user", lambda: vector(metlog, "r:logins and on (user) logins"), 60)
    assert "ann" not in labels


def test_restricted_readers_get_the_results_of_their_job_and_no_other_team_s_alerts(start_metlog, file):
    everyone = {"alert": "Everyone", "expr": "vector(1)"}
    put(file, group("main", record("r:given", "vector(1)", job="zebra"), record("r:kept", "vector(1)"), everyone))
    teams = {"red": ["zebra"], "blue": ["otter"], "wide": ["zebra", "otter"]}
    server = SharedServer(start_metlog, teams, {}, f'[web]\nreports = "{file.parent}"\n')
    red, blue, wide = (member(team, team) for team in teams)
    for user, name, job in [(red, "Own", "zebra"), (red, "Foreign", "otter"), (wide, "Wide", "zebra")]:
        rules = json.dumps({"alert": name, "expr": "vector(1)", "labels": {"job": job}})
        assert "saved" in server.post(user, "/alerts/import", {"rules": rules}).text

    def get(user, route, **parameters):
        return server.get(user, f"/prometheus/api/v1/{route}", **parameters).json()["data"]

    def names(user):
        found = get(user, "query", query='{__name__=~"r:.*|ALERTS"}')["result"]
        return {it["metric"].get("alertname", it["metric"]["__name__"]) for it in found}

    until("all are there", lambda: names(ROOT) == {"r:given", "r:kept", "Everyone", "Own", "Foreign", "Wide"}, 60)
    assert (names(red), names(blue)) == ({"r:given", "Own"}, set())
    for user, expected in [(red, {"Own", "Foreign"}), (blue, set()), (wide, {"Own", "Foreign", "Wide"})]:
        assert {rule["name"] for it in get(user, "rules")["groups"] for rule in it["rules"]} == expected
        assert {it["labels"]["alertname"] for it in get(user, "alerts")["alerts"]} == expected


def test_a_server_without_a_listener_records_and_keeps_its_results(start, file, tmp_path):
    warehouse = tmp_path / "warehouse"
    listener = start(name="web", command="listen", warehouse=warehouse)
    write(listener.port, series("depth", [(int(clock.now()) - 5, 3)], job="shop"))
    with Stub() as hook:
        extra = f'[alert]\nwebhook = "http://{hook.address}/"\n[fleet]\ntimeout = "30s"\n'
        server = start(extra, name="web2", command="serve", warehouse=warehouse, roll="1h")
        assert values(server, "depth") == [3] and not list(server.folder.glob("data/*.results"))

        rules = record("r:sum", "sum(depth)"), record("r:twice", "r:sum * 2"), {"alert": "Deep", "expr": "r:twice > 5"}
        put(file, group("main", *rules))
        until("the alert on a result", lambda: "team.yml:Deep" in told(hook, "firing"), 60)
        before = samples(server, "r:twice")
        server.kill()
        file.unlink()
        server.start()
        assert samples(server, "r:twice").items() >= before.items() and set(before.values()) == {6}
        server.stop()

    other = start(name="other", command="serve", warehouse=warehouse)
    assert samples(other, "r:twice").items() >= before.items()
    assert other.sql("select count(*) as n from listeners") == [{"n": 1}]
    other.stop()


def test_check_counts_recording_rules_and_refuses_invalid_ones(file, binary, tmp_path):
    put(file, group("main", record("r:one", "vector(1)")))
    (config := tmp_path / "metlog.toml").write_text(f'data = "{tmp_path}/data"\n[web]\nreports = "{file.parent}"\n')

    def check():
        return subprocess.run([binary, "check", "--config", config], capture_output=True, text=True, check=False)

    assert re.search("recording rules +1\n", check().stdout)
    for rule, why in [
        (record("r", "rate(up)"), "range vector"),
        (record("r", "up[5m]"), "range vector"),
        (record('r{a="b"}', "up"), "name of a metric"),
        (record("r", ""), "`expr` is missing"),
        (record("r", "up", __name__="x"), "cannot be named"),
        (record("r", "up") | {"for": "1m"}, "no key `for`"),
    ]:
        put(file, group("main", rule))
        refusal = check()
        assert refusal.returncode == 2 and re.search(f"team.yml:record:r.*{why}", refusal.stderr)
