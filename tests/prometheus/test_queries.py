"""PromQL wherever a user writes a query: the HTTP API, the command line, reports, dashboards and alerts."""

import gzip
import html
import json
import re
import subprocess

import clock
import pytest
import requests
from metlog_process import all_stored, free_port, until
from remote_write import series, url_of, write
from shifted_clock import START

END = START


@pytest.fixture
def metlog(start_metlog):
    """Ten minutes of two counters, which grow by 1 and by 2 a second, and a target that is down."""
    port, times = free_port(), range(END - 600, END + 1, 15)
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    counters = [series("sent_total", [(t, (t - times[0]) * n) for t in times], job=f"j{n}") for n in (1, 2)]
    now = clock.now()
    write(port, b"".join(counters) + series("up", [(now, 0)], job="j1") + series("up", [(now, 1)], job="j2"))
    return metlog


def test_api_has_the_results_and_statuses_of_prometheus(metlog):
    def post(route, **form):
        response = requests.post(f"{url_of(metlog)}/api/v1/{route}", data=form, timeout=60)
        return response.status_code, response.json()

    matrix = {"resultType": "matrix", "result": [{"metric": {}, "values": [[END - 60, "3"], [END, "3"]]}]}
    found = post("query_range", query="sum(irate(sent_total[1m]))", start=END - 60, end=END, step="1m")
    assert found == (200, {"status": "success", "data": matrix})
    assert post("series", **{"match[]": 'up{job="j2"}'})[1]["data"] == [{"__name__": "up", "job": "j2"}]
    for query, status, kind, words in [
        ("sum(up", 400, "bad_data", "1:7: parse error"),
        ("(" * 50_000, 400, "bad_data", "levels deep"),
        ("limitk(1, up)", 400, "bad_data", "`limitk` is experimental"),
        ("up + on () up", 422, "execution", "many-to-many"),
        ("sum_over_time(up[100y:1ms])", 422, "execution", "MiB of samples"),
    ]:
        code, body = post("query", query=query)
        assert (code, body["status"], body["errorType"]) == (status, "error", kind)
        assert words in body["error"]
    # Billions of additions, in little memory.
    code, body = post("query", query="max_over_time(sum_over_time(vector(1)[1d:1s])[10d:1s])", timeout="50ms")
    assert (code, body["errorType"]) == (503, "timeout")
    longest = "+".join(["up"] * 2) + "+1" * 999
    assert [row["value"][1] for row in post("query", query=longest)[1]["data"]["result"]] == ["999", "1001"]


def test_command_line_reads_a_server_or_a_warehouse(metlog, binary):
    all_stored(metlog)
    for source in (["--server", f"127.0.0.1:{metlog.http}"], ["--warehouse", str(metlog.folder / "warehouse")]):
        command = [binary, "query", *source, "--promql", "--format", "json", "--to", str(END)]

        def run(*arguments, command=command):
            return subprocess.run([*command, *arguments], capture_output=True, text=True, check=False)

        assert json.loads(run("irate(sent_total[1m])").stdout) == [{"job": "j1", "value": 1}, {"job": "j2", "value": 2}]
        rows = json.loads(run("--from", str(END - 60), "--step", "30s", 'sent_total{job="j1"}').stdout)
        assert [(row["series"], row["value"]) for row in rows] == [('sent_total{job="j1"}', n) for n in (540, 570, 600)]
        assert "between 0 and 1" in run("quantile(2, sent_total)").stderr
        failed = run("1 + rat(x)")
        assert (failed.returncode, failed.stdout) == (1, "")
        assert re.search("1:5: .*unknown function `rat`", failed.stderr)


def save(metlog, path, form):
    url = f"http://127.0.0.1:{metlog.http}{path}"
    response = requests.post(url, data={"action": "save", **form}, allow_redirects=False, timeout=60)
    assert response.status_code == 303, response.text
    return response.headers["location"]


def test_dashboard_draws_a_report_with_a_parameter(metlog):
    form = {"title": "Sent", "language": "promql", "sql": 'rate(sent_total{job="$job"}[1m])'}
    report = save(metlog, "/reports/-/new", form | {"parameters.job.default": "j1"})
    dashboard = save(metlog, "/dashboards/-/new", {"title": "Both", "panels.0.report": report.split("/")[-1]})
    for job, rate in (("j1", 1), ("j2", 2)):
        page = metlog.get(f"{dashboard}?from={END - 300}&to={END}&job={job}").decode()
        chart = json.loads(html.unescape(re.search('data-chart="([^"]*)"', page)[1]))
        assert chart["names"] == [f'{{job="{job}"}}']
        assert chart["values"] == [pytest.approx([rate] * 61)]
    assert "No data" in metlog.get(f"{report}?job=j1%22%7D%20or%20up%7Bjob%3D%22j1").decode()


def test_each_returned_series_is_an_alert(metlog):
    save(metlog, "/alerts/new", {"title": "Down", "language": "promql", "sql": "up == 0", "alert.comparison": "any"})

    def firing():
        return [alert for rule in json.loads(metlog.get("/api/alerts"))["rules"] for alert in rule["alerts"]]

    assert [(alert["labels"]["job"], alert["value"]) for alert in until("it fires", firing)] == [("j1", 0)]


def test_a_dashboards_server_gets_what_it_probes_and_posts(metlog):
    def get(path, **options):
        response = requests.get(url_of(metlog) + path, timeout=60, **options)
        assert response.status_code == 200, path
        return response

    assert "ready" in get("/-/ready").text and "ready" in get("/-/healthy").text
    assert get("/api/v1/alerts").json() == {"status": "success", "data": {"alerts": []}}
    assert get("/api/v1/rules").json() == {"status": "success", "data": {"groups": []}}
    assert get("/api/v1/status/config").json()["data"] == {"yaml": "global: {}\n"}
    form = {"query": "sent_total", "start": END - 600, "end": END, "step": 1}
    plain = get("/api/v1/query_range", params=form, headers={"Accept-Encoding": "br, gzip;q=0"})
    headers = {"Origin": "http://dashboards.test:8080", "Accept-Encoding": "br, gzip;q=0.5"}
    posted = requests.post(f"{url_of(metlog)}/api/v1/query_range", data=form, headers=headers, timeout=60, stream=True)
    compressed = posted.raw.read()
    assert (posted.status_code, gzip.decompress(compressed)) == (200, plain.content)
    assert (posted.headers["Content-Encoding"], plain.headers.get("Content-Encoding")) == ("gzip", None)
    assert len(compressed) < len(plain.content) / 2
