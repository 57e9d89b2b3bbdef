"""What a pager that moves from Prometheus needs: labels for all alerts, and a cluster of Alertmanagers."""

import json
import threading

import requests
from http_stub import Stub
from metlog_process import until
from reloading import command, reload

RULES = """groups:
- name: g
  interval: 1s
  rules:
  - alert: Plain
    expr: vector(1)
    for: 2s
    annotations:
      summary: '{{ $externalLabels.env }} at {{ $externalURL }}'
      description: '{{ with query "up" }}{{ . | first | value }}{{ end }} of {{ $value }}'
  - {alert: Own, expr: vector(1), labels: {env: own}}
  - {alert: Broken, expr: vector(1), labels: {team: '{{ query "up" }}'}}
"""
ALL = {("Plain", "prod"), ("Own", "own"), ("team.yml:Broken", "prod")}


def sent(stub):
    """The last form of each alert that a webhook has got, by its name and `env`."""
    alerts = [alert for request in stub.requests for alert in json.loads(request.body)["alerts"]]
    return {(alert["labels"]["alertname"], alert["labels"].get("env")): alert for alert in alerts}


def firing(stub):
    return {key for key, alert in sent(stub).items() if alert["status"] == "firing"}


def start(start_metlog, folder, webhooks):
    (folder / "team.yml").write_text(RULES)
    alert = f'webhook = {json.dumps(webhooks)}\nurl = "https://m.example"\nlabels = {{ env = "prod" }}'
    return start_metlog(extra=f'[web]\nreports = "{folder}"\n[alert]\n{alert}\n')


def silence(metlog, query):
    url, form = f"http://127.0.0.1:{metlog.http}/alerts/silence?{query}", {"until": "1h", "reason": "r", "author": "a"}
    response = requests.post(url, data=form, allow_redirects=False, timeout=60)
    assert response.status_code == 303, response.text


def test_alerts_get_the_labels_that_they_lack_and_resolve_with_those_they_fired_with(start_metlog, tmp_path):
    with Stub() as hook:
        metlog = start(start_metlog, tmp_path, [f"http://{hook.address}"])
        until("all fire", lambda: firing(hook) == ALL, 60)
        before = sent(hook)["Plain", "prod"]
        assert before["annotations"]["summary"] == "prod at https://m.example"
        assert before["annotations"]["description"] == '{{ with query "up" }}{{ . | first | value }}{{ end }} of 1'
        assert "The template of `description` does not work" in metlog.get("/api/alerts").decode()
        checked = command(metlog, "check", "--config", str(metlog.config)).stderr
        assert "team.yml:Plain: The template of `description` does not work" in checked

        silence(metlog, "rule=team.yml:Broken&label.env=live")
        reload(metlog, 'env = "prod"', 'env = "live"')
        until("the labels change", lambda: firing(hook) == {("Plain", "live"), ("Own", "own")}, 60)
        assert sent(hook)["Plain", "prod"]["fingerprint"] == before["fingerprint"]
        assert sent(hook)["Plain", "live"]["startsAt"] == before["startsAt"], "`for` does not begin again"

        metlog.stop()
        (tmp_path / "team.yml").unlink()
        metlog.config.write_text(metlog.config.read_text().replace('env = "live"', 'env = "third"'))
        metlog.start()
        until("all resolve", lambda: not firing(hook), 60)
        assert ("team.yml:Broken", "live") not in sent(hook)


def test_each_default_receiver_gets_every_alert_while_another_is_down(start_metlog, tmp_path):
    released = threading.Event()
    with Stub(lambda _: (200 if released.wait(120) else 500, {}, b"")) as down, Stub() as two, Stub() as three:
        metlog = start(start_metlog, tmp_path, [f"http://{stub.address}" for stub in (down, two, three)])
        until("the others have all", lambda: firing(two) == firing(three) == ALL, 60)
        listed = json.loads(metlog.get("/api/alerts"))
        assert [it["name"] for it in listed["receivers"]] == ["default", "default (2)", "default (3)"]
        assert [len(rule["alerts"]) for rule in listed["rules"]] == [1, 1, 1]
        released.set()
        until("the first catches up", lambda: firing(down) == ALL, 90)
        (tmp_path / "team.yml").unlink()
        until("all resolve", lambda: not any(map(firing, (down, two, three))), 60)


def test_one_member_of_a_cluster_gets_a_silence(start_metlog, tmp_path):
    accept = (200, {}, b'{"silenceID": "s"}')
    with Stub(lambda _: (503, {}, b"")) as down, Stub(lambda _: accept) as two, Stub(lambda _: accept) as three:
        metlog = start(start_metlog, tmp_path, [f"http://{it.address}/api/v2/alerts" for it in (down, two, three)])
        until("Own is sent", lambda: any(b'"Own"' in request.body for request in three.requests), 60)
        silence(metlog, "rule=team.yml:Own")
        assert [sum(it.path == "/api/v2/silences" for it in stub.requests) for stub in (down, two, three)] == [1, 1, 0]
