"""Rules that are due together share their reads, and still have the results of single queries."""

import json
import random
import subprocess

import clock
from metlog_process import all_stored, free_port, until
from remote_write import api, series, url_of, write

# Samples lie in the middle of ten-minute steps, so that none crosses the edge of a range while the test runs.
AGES_IN_MINUTES = range(5, 200, 10)
RULES = [
    "sum_over_time(a[10m])",
    "sum_over_time(a[3h])",
    'count_over_time(b{job="x"}[1h])',
    'sum by (job) (sum_over_time(b[30m])) / on (job) sum by (job) (sum_over_time(a{instance=~"h[01]"}[2h]))',
    "sum_over_time(a[20m] offset 1h)",
    "sum_over_time(late[40m])",
    'absent_over_time(b{job="none"}[10m])',
    "none",
    "shop_pool",
]
RECORDINGS = {f"copy:{nth}": rule for nth, rule in enumerate(RULES[:6])} | {"chained": "copy:0 + copy:1"}


def test_rules_equal_single_queries_on_merged_stored_and_late_samples(start_metlog, tmp_path):
    folder = tmp_path / "reports"
    folder.mkdir()
    port = free_port()
    extra = f'[warehouse]\ncompactor = "none"\n[web]\nreports = "{folder}"\n'
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=extra)
    chance = random.Random(1)
    began = clock.now()

    def send(*names):
        request = b""
        for name in names:
            for job, instance in [("x", "h0"), ("x", "h1"), ("y", "h1"), ("y", "h2")]:
                samples = [(began - 60 * age - chance.randrange(30), chance.randrange(99)) for age in AGES_IN_MINUTES]
                request += series(name, sorted(samples), job=job, instance=instance)
        write(port, request)

    def is_alive():
        """Rules wait for a sender whose newest sample is old."""
        write(port, series("up", [(clock.now(), 1)], job="x", instance="h0"))
        return True

    def of_queries(rules=RULES):
        results = [api(url_of(metlog), "query", query=rule)["result"] for rule in rules]
        return [sorted(float(it["value"][1]) for it in result) for result in results]

    def of_rules():
        rules = sorted(json.loads(metlog.get("/api/alerts"))["rules"], key=lambda rule: rule["rule"])
        rules = [rule for rule in rules if rule["rule"].startswith("team.yml")]
        return [sorted(it["value"] for it in rule["alerts"] if it["phase"] == "firing") for rule in rules]

    def compare():
        expected = of_queries()
        until(f"the rules have the values {expected}", lambda: is_alive() and of_rules() == expected, 60)
        expected_copies = of_queries([*RULES[:6], f"{RULES[0]} + {RULES[1]}"])
        until("the recorded results are equal", lambda: is_alive() and of_queries(RECORDINGS) == expected_copies, 60)
        return [len(values) for values in expected]

    is_alive()
    send("a", "b")
    all_stored(metlog)
    subprocess.run([metlog.binary, "compact", "--config", metlog.config], check=True, capture_output=True)
    rules = [{"alert": f"R{nth}", "expr": rule} for nth, rule in enumerate(RULES)]
    rules += [{"record": name, "expr": rule} for name, rule in RECORDINGS.items()]
    (folder / "team.yml").write_text(json.dumps({"groups": [{"name": "team", "interval": "2s", "rules": rules}]}))
    assert compare() == [4, 4, 2, 2, 4, 0, 1, 0, 0]
    send("a", "b")
    all_stored(metlog)
    compare()
    send("b", "late")
    metlog.send(metlog.statsd, ["shop.pool:7|g"])
    until("the gauge is there", lambda: of_queries()[-1])
    assert compare() == [4, 4, 2, 2, 4, 4, 1, 0, 1]
