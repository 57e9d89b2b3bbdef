"""Prometheus's rule files: the same alerts as in a real Prometheus, and the reasons for what is refused or skipped."""

import json
import math
import random
import re
import subprocess

import clock
import pytest
from http_stub import Stub
from metlog_process import free_port, until
from remote_write import api, prometheus, series, write
from saved_reports import post, save
from web_pages import links, text

FORMATS = ["%.2f%%", "%0.0f", "%8.3f", "%-8.1f|", "%+.1e", "%.4g", "%g", "%v", "%d", "%s", "%f and %f", "%.f", "%.3v"]
FUNCTIONS = ["humanize", "humanize1024", "humanizeDuration", "humanizePercentage", "humanizeTimestamp", "print"]
OF_VALUES = [
    "{{ $value }} {{ .Value }}",
    '{{ printf "%.2f%" $value }} {{ printf "a" $value 1 }} {{ print $value 1 "a" 2 }} {{ println "a" $value }}.',
    *(f"{{{{ $value | {function} }}}}" for function in FUNCTIONS),
    *(f'{{{{ printf "{form}" $value }}}}' for form in FORMATS),
    *(f"{{{{ {comparison} $value 1.0 }}}}" for comparison in ["lt", "le", "gt", "ge", "eq", "ne"]),
    "{{ if $value }}some{{ else }}none{{ end }}",
    "{{ if gt $value 5 }}Go cannot compare a float with an integer{{ end }}",
]
OF_LABELS = [
    "{{ $labels }}",
    "{{ $labels.__name__ }} {{ .Labels.instance }} {{ $labels.rule }} {{ $labels.value }} {{ $labels.team }}.",
    '{{ index $labels "none" }}|{{ printf "%s %q %5s %.3s" $labels.none $labels.unit "a" $labels.unit }}',
    '{{ if eq $labels.none "" }}empty{{ end }} {{ or $labels.none "other" }} {{ len $labels.none }}',
    '{{ if and $labels.unit (not (eq $labels.unit "a" "b")) -}}\n  yes\n{{- else if $labels.rule }}rule{{ end }}.',
    "{{ with $labels.unit -}} on {{ . }} {{- else }}nowhere{{ end }}{{/* a comment */}}",
    "{{ range $name, $text := $labels }}{{ $name }}={{ $text | urlquery }}&{{ end }}",
    "{{ $labels.unit | toUpper }} {{ $labels.unit | title }} {{ toLower `ÄB` }} {{ $labels.instance | stripPort }}",
    r'{{ reReplaceAll "(\\w+):\\d+" "${1}!" $labels.instance }} {{ match "{id}" $labels.unit }}',
    '{{ $n := "43200" }}{{ humanizeDuration $n }} {{ humanize 1234 }}',
    "{{ humanize $labels.instance }}",
    '{{ with .Labels }}{{ .instance }}{{ end }} {{ printf "%s %.2v" $labels $labels.instance }}',
]
LABELS = [
    {"instance": "db1:9100", "unit": "mssql$sales"},
    {"instance": "[::1]:80", "unit": "a$to", "severity": "own", "team": "own"},
    {"instance": "::1", "unit": "é /users/{id} it's_a-b <{{ $value }}>", "value": "v", "dropped": "x"},
    {"instance": "web", "rule": "r"},
    *({"instance": "long", "unit": "column, " * 40 + table} for table in ["orders", "users"]),
]


def numbered(templates):
    return {f"t{number}": template for number, template in enumerate(templates)}


RULES = [
    {"alert": "Values", "expr": "reading", "annotations": numbered(OF_VALUES)},
    {
        "alert": "Labels",
        "expr": "state == 0",
        "labels": {"team": "of {{ $labels.team }}", "dropped": "", "copy": "{{ $labels.none }}"},
        "annotations": numbered(OF_LABELS),
    },
    {
        "alert": "Severity",
        "expr": "state * 2 < 1 or state{instance='web'}",
        "labels": {"severity": '{{ if eq $labels.instance "web" }}critical{{ else }}info{{ end }}'},
        "annotations": {"summary": "{{ $labels.instance }} is off", "description": "a\n b", "runbook_url": "/x"},
    },
    {"alert": "Dollar", "expr": 'state{unit="mssql$sales"} or state{unit="a$to"}', "labels": {"severity": "page"}},
    {"alert": "Dollar", "expr": 'absent(none{job="${job}"})', "for": "1s", "annotations": {"value": "own"}},
    {"alert": "Exported", "expr": "prefixed", "annotations": {"own": "{{ $labels.exported_value }}"}},
    {"alert": "Waiting", "expr": "switch == 1", "for": "1h"},
    {"alert": "Kept", "expr": "switch == 1", "keep_firing_for": "1h"},
    {"alert": "Brief", "expr": "switch == 1", "keep_firing_for": "1s"},
]


def values():
    chance = random.Random(1)
    edges = [0, 1, -1, 0.001, 1e-5, 59.9996, 60, 999.96, 1000, 1024, 86400, 999999, 1e6, 1610612736, 0.125, 2.5, 1e-30]
    drawn = [chance.choice([1, -1]) * 10 ** chance.uniform(-9, 9.9) for _ in range(60)]
    return [*edges, 9999.9, math.nan, math.inf, -math.inf, *drawn]


def rules_of(metlog):
    return {rule["rule"]: rule for rule in json.loads(metlog.get("/api/alerts"))["rules"]}


def comparable(alert):
    """The labels and annotations, without the wording of errors, and without what the manual says that metlog adds."""
    labels = {"severity": "warning"} | alert["labels"]
    annotations = {name: re.sub(r"(?s)^<error expanding .*", "error", it) for name, it in alert["annotations"].items()}
    if "fingerprint" in alert:
        del labels["rule"]
        labels = {name.replace("exported_rule", "rule"): value for name, value in labels.items()}
        annotations.pop("threshold", None)
        if annotations["value"] != "own":
            del annotations["value"]
        if annotations["summary"].startswith(labels["alertname"] + ": "):
            del annotations["summary"]
    return json.dumps(labels, sort_keys=True), annotations


def pasted(rule):
    return "".join(f"{key}: {json.dumps(value)}\n" for key, value in rule.items())


@pytest.mark.real_clock(reason="Prometheus is a Go program, and goes by the real clock")
@pytest.mark.parametrize("way", ["directory", "upload", "paste"])
def test_same_alerts_as_prometheus(start_metlog, tmp_path, way):
    folder = tmp_path / "reports"
    folder.mkdir()
    file = tmp_path / "team.yml"
    file.write_text(json.dumps({"groups": [{"name": "team", "interval": "2s", "rules": RULES}]}))
    configuration = {"rule_files": [str(file)]}
    with (
        Stub() as hook,
        prometheus("prometheus", tmp_path, configuration, "--web.enable-remote-write-receiver") as real,
    ):
        port = free_port()
        metlog = start_metlog(
            listener=f'http = "127.0.0.1:{port}"\n',
            extra=f'[web]\nreports = "{folder}"\n[alert]\nwebhook = "http://{hook.address}/"\n',
        )

        def send(switch):
            now = clock.now()
            request = series("switch", [(now, switch)])
            request += b"".join(series("reading", [(now, value)], of=str(value)) for value in values())
            request += b"".join(series("state", [(now, 0)], **labels) for labels in LABELS)
            request += series("prefixed", [(now, 0)], exported_value="a", value="b")
            write(port, request)
            write(real.port, request)

        def theirs():
            return dict(comparable(it) for it in api(real.url, "alerts")["alerts"] if it["state"] == "firing")

        def ours():
            latest = {it["fingerprint"]: it for sent in hook.requests for it in json.loads(sent.body)["alerts"]}
            return dict(comparable(it) for it in latest.values() if it["status"] == "firing")

        def compare(count):
            until(f"both have {count} alerts", lambda: len(theirs()) == len(ours()) == count, 120)
            expected = theirs()
            found = ours()
            assert found.keys() == expected.keys()
            differences = [
                (labels, name, found[labels].get(name), expected[labels].get(name))
                for labels in expected
                for name in expected[labels] | found[labels]
                if found[labels].get(name) != expected[labels].get(name)
            ]
            assert not differences, "\n".join(map(str, differences))

        send(switch=1)
        if way == "directory":
            (folder / file.name).symlink_to(file)
        elif way == "upload":
            assert "refused" not in post(metlog, "/alerts/import", {"rules": file.read_text()}).text
        else:
            for rule in RULES:
                save(metlog, "/reports/-/new", {"sql": pasted(rule), "alert.every": "2s"})
        lasting = len(values()) + 2 * len(LABELS) + 5
        compare(lasting + 1)
        send(switch=0)
        compare(lasting)


GOOD = """groups:
- name: team
  interval: 1s
  rules:
  - record: job:heat:max
    expr: max(oven_heat)
  - alert: Recorded
    expr: job:heat:max > 1 or rate(misspelt_total[5m]) or oven_heat{room="none"}
  - alert: Always on
    expr: vector(1)
"""
BAD = """  - alert: Asks
    expr: vector(1)
    labels: {team: '{{ query "up" }}'}
  - alert: Typo
    expr: rate(up)
"""


def test_directory_names_missing_metrics_and_a_broken_file_resolves_nothing(start_metlog, tmp_path):
    def replace(content):
        (tmp_path / "new").write_text(content)
        (tmp_path / "new").replace(tmp_path / "team.yml")

    def missing():
        return re.findall("`(.*?)`", str(rules_of(metlog).get("team.yml:Recorded", {}).get("notes")))

    replace(GOOD)
    metlog = start_metlog(extra=f'[web]\nreports = "{tmp_path}"\n')
    until("all metrics are missing", lambda: missing() == ["job:heat:max", "misspelt_total", "oven_heat"], 60)
    metlog.send(metlog.statsd, ["oven.heat:1|g|#room:kitchen"])
    until("one has series, though with other labels", lambda: missing() == ["misspelt_total"], 60)
    page = metlog.get("/alerts").decode()
    assert "`misspelt_total` has no series" in metlog.get(dict(links(page))["Recorded"]).decode()

    [before] = until("it fires", lambda: rules_of(metlog).get("team.yml:Always on", {}).get("alerts"), 60)
    replace(GOOD + "  - alert: [")
    until("the file raises an alert", lambda: rules_of(metlog).get("team.yml", {}).get("alerts"), 60)
    assert rules_of(metlog)["team.yml:Always on"]["alerts"] == [before]
    replace(GOOD)
    until("the file is mended", lambda: not any(rule["error"] for rule in rules_of(metlog).values()), 60)
    assert rules_of(metlog)["team.yml:Always on"]["alerts"] == [before]
    (tmp_path / "team.yml").unlink()
    until("the rules are gone", lambda: not rules_of(metlog), 60)


def test_upload_tells_what_became_of_each_rule_and_can_be_repeated(start_metlog):
    metlog = start_metlog()
    for outcome in ["saved", "unchanged"]:
        said = text(post(metlog, "/alerts/import", {"rules": GOOD + BAD}).text)
        assert f"{outcome} Recorded {outcome} Always on skipped job:heat:max" in said
        assert re.search("refused Asks: .*no `query`.* refused Typo: .*range vector", said)
    until("both run", lambda: sorted(it["title"] for it in rules_of(metlog).values()) == ["Always on", "Recorded"], 60)
    changed = post(metlog, "/alerts/import", {"rules": GOOD.replace("vector(1)", "vector(2)")})
    assert changed.text.count("an earlier one of this name") == 1
    for fields, why in [
        ({"rules": "a: b: c"}, "line 1"),
        ({"rules": ""}, "no rules"),
        ({"rules": "#" * 300_000}, "more than 262144 bytes"),
        ({"rules": GOOD, "receiver": "nobody"}, "`nobody`"),
    ]:
        response = post(metlog, "/alerts/import", fields)
        assert response.status_code == 422 and why in response.text


def test_check_fails_for_a_refused_rule(binary, tmp_path):
    folder = tmp_path / "reports"
    folder.mkdir()
    (folder / "users.yml").write_text("users: [{groups: [a]}]")
    (folder / "more").mkdir()
    (folder / "more/team.yml").write_text(GOOD)
    config = tmp_path / "metlog.toml"
    config.write_text(f'data = "{tmp_path}/data"\n[web]\nreports = "{folder}"\n')

    def check(content):
        (folder / "team.yml").write_text(content)
        return subprocess.run([binary, "check", "--config", config], capture_output=True, text=True, check=False)

    good = check(GOOD)
    assert good.returncode == 0
    for warning in ["users.yml has no rules", "more are not read", "notify nobody"]:
        assert warning in good.stderr
    assert re.search(r"alert rules +2\n +recording rules +1", good.stdout)
    bad = check(GOOD + BAD)
    assert bad.returncode == 2 and "fine" not in bad.stdout
    assert re.search("team.yml:Asks: .*`query`", bad.stderr) and re.search("team.yml:Typo: .*range vector", bad.stderr)
