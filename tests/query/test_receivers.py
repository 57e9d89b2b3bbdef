"""Receivers, tests and silences through the forms of the web UI: across servers, and with a real Alertmanager."""

import hashlib
import json
import re
import subprocess
import time

import pytest
import requests
from http_stub import Stub
from metlog_process import free_port, until
from s3_server import responds

RULE = {
    "action": "save",
    "title": "Errors",
    "sql": "select type, count(*) as n from messages where payload = 'open' group by 1",
    "alert.threshold": "0",
    "alert.every": "1s",
}
USERS = {"root": 'role = "admin"', "ann": 'role = "editor"\nloggers = ["shop"]', "jo": 'loggers = ["shop"]'}
USERS["bob"] = 'role = "editor"\nloggers = ["mail"]'
ACCESS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rest}\n'
    for name, rest in USERS.items()
)


def request(metlog, path, form=None, user="root"):
    url, headers = f"http://127.0.0.1:{metlog.http}{path}", {"Authorization": f"Bearer {user}"}
    method = "GET" if form is None else "POST"
    return requests.request(method, url, data=form, headers=headers, allow_redirects=False, timeout=60)


def submit(metlog, path, form, user="root"):
    response = request(metlog, path, form, user)
    assert response.status_code == 303, response.text


def create_rule(metlog, receiver, user="root"):
    """Returns its name."""
    submit(metlog, "/alerts/new", RULE | {"alert.receiver": receiver}, user)
    return until("it is evaluated", lambda: rules(metlog))[0]["rule"]


def rules(metlog):
    return request(metlog, "/api/alerts").json()["rules"]


def fire(metlog, kind, *others):
    def fires(server):
        return any(alert["labels"] == {"type": kind} for rule in rules(server) for alert in rule["alerts"])

    metlog.send(metlog.metlog, [json.dumps({"type": kind, "logger": "shop", "payload": "open"})])
    until(f"{kind} fires", lambda: all(fires(server) for server in (metlog, *others)), 60)


def end_silence(metlog, user="root"):
    name = re.search(r'value="(silence-\w+)"', request(metlog, "/alerts").text)[1]
    return request(metlog, "/alerts/silence/end", {"name": name}, user).status_code


def test_silence_holds_on_every_server_and_follows_permissions(start_metlog, tmp_path):
    with Stub() as slack:
        extra = (
            f'[[alert.receivers]]\nname = "chat"\ntype = "slack"\nurl = "http://{slack.address}/services/Xy12Xy12"\n'
        )
        extra += f'{ACCESS}[fleet]\ntoken = "0123456789abcdef"\nnetworks = ["127.0.0.1"]\ntimeout = "30s"\n'
        one, two = (start_metlog(name=name, warehouse=tmp_path, extra=extra, token="root") for name in ("one", "two"))

        def messages():
            return [re.findall(r"\(type=(\w+)", json.loads(sent.body)["text"]) for sent in slack.requests]

        typed = RULE | {"alert.receiver": f"http://{slack.address}/"}
        assert request(one, "/alerts/new", typed, "ann").status_code == 422
        rule = create_rule(one, "chat", "ann")
        until("the other server has the rule", lambda: rules(two))
        silence, form = (
            f"/alerts/silence?rule={rule}&label.type=disk",
            {"until": "1h", "reason": "Moving", "author": "x"},
        )
        assert [request(two, silence, form, user).status_code for user in ("jo", "bob")] == [403, 404]
        assert request(two, silence, form | {"reason": ""}, "ann").status_code == 422
        submit(two, silence, form, "ann")
        assert [found["author"] for found in request(one, "/api/alerts").json()["silences"]] == ["ann"]
        pages = {user: request(one, "/alerts", user=user).text for user in USERS}
        assert [user for user, page in pages.items() if "Moving" in page] == ["root", "ann", "jo"]
        assert not any(slack.address in page or "Xy12" in page for page in pages.values())

        fire(one, "disk", two)
        fire(one, "queue", two)
        assert until("the other alert is sent", messages) == [["queue"]]
        assert "1 alert firing" in request(one, "/overview").text, "a silenced alert needs no attention"
        assert [end_silence(one, user) for user in ("jo", "bob", "ann")] == [403, 404, 303]
        until("the first is sent too", lambda: len(slack.requests) > 1, 60)
        assert messages() == [["queue"], ["disk", "queue"]]

        assert request(one, "/alerts/test", {"receiver": "chat"}, "jo").status_code == 403
        submit(one, "/alerts/test", {"receiver": "chat"}, "bob")
        until("the test arrives", lambda: b"Test notification from bob" in slack.requests[-1].body)


@pytest.fixture
def alertmanager(tmp_path):
    """Its URL, and the webhook that it notifies."""
    with Stub() as webhook:
        route = {"receiver": "hook", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"}
        receiver = {"name": "hook", "webhook_configs": [{"url": f"http://{webhook.address}"}]}
        (config := tmp_path / "alertmanager.yml").write_text(json.dumps({"route": route, "receivers": [receiver]}))
        address = f"127.0.0.1:{free_port()}"
        command = ["prometheus-alertmanager", f"--config.file={config}", f"--storage.path={tmp_path}"]
        with subprocess.Popen([*command, f"--web.listen-address={address}", "--cluster.listen-address="]) as server:
            try:
                until("Alertmanager starts", lambda: responds(f"http://{address}/-/ready"), 120)
                yield f"http://{address}", webhook
            finally:
                server.kill()


@pytest.mark.full
@pytest.mark.parametrize("setting", ['url = "{}/api/v2/alerts?tenant=a"', 'type = "alertmanager"\nurl = "{}"'])
def test_alertmanager_gets_alerts_tests_and_silences(start_metlog, alertmanager, setting):
    url, webhook = alertmanager
    metlog = start_metlog(extra=f'[[alert.receivers]]\nname = "pager"\n{setting.format(url)}\n{ACCESS}', token="root")

    def states():
        alerts = requests.get(f"{url}/api/v2/alerts", timeout=60).json()
        return {alert["labels"]["alertname"]: alert["status"]["state"] for alert in alerts}

    def notified():
        return [
            (body["commonLabels"]["alertname"], body["status"])
            for body in (json.loads(it.body) for it in webhook.requests)
        ]

    rule = create_rule(metlog, "pager")
    fire(metlog, "disk")
    until("Alertmanager notifies", lambda: notified() == [("Errors", "firing")])
    labels = {"alertname": "Errors", "rule": rule, "severity": "warning", "type": "disk"}
    assert json.loads(webhook.requests[0].body)["commonLabels"] == labels

    submit(metlog, f"/alerts/silence?rule={rule}&label.type=disk", {"until": "2h", "reason": "Moving"})
    until("Alertmanager suppresses it", lambda: states() == {"Errors": "suppressed"})
    [copy] = requests.get(f"{url}/api/v2/silences", timeout=60).json()
    assert (copy["createdBy"], copy["comment"]) == ("root", "Moving")
    assert end_silence(metlog) == 303
    until("it is active again", lambda: states() == {"Errors": "active"})

    submit(metlog, f"/reports/{rule}/edit", {"action": "delete", "version": "1"})
    until("its end is passed on", lambda: notified()[-1] == ("Errors", "resolved"))
    submit(metlog, "/alerts/test", {"receiver": "pager"})
    until("the test is passed on", lambda: notified()[-1] == ("Test notification", "firing"))


def test_pagerduty_gets_each_event_once_and_slack_its_pause(start_metlog):
    attempts = []

    def throttle(_):
        attempts.append(time.monotonic())
        return (429, {"Retry-After": "6"}, b"rate_limited") if len(attempts) == 1 else (200, {}, b"ok")

    def refuse_the_second(_):
        return (500 if len(pager.requests) == 1 else 202), {}, b""

    key = "0123456789abcdef" * 2
    with Stub(throttle) as slack, Stub(refuse_the_second) as pager:
        extra = f'[[alert.receivers]]\nname = "chat"\ntype = "slack"\nurl = "http://{slack.address}/"\n'
        extra += f'[[alert.receivers]]\nname = "pager"\ntype = "pagerduty"\nurl = "http://{pager.address}/v2/enqueue"\n'
        metlog = start_metlog(extra=f'{extra}routing_key = "{key}"\n{ACCESS}', token="root")
        assert '<option value="chat" selected>' in request(metlog, "/alerts/new").text
        sql = "select unnest(['a', 'b', 'c']) as service, 1 as n"
        both = {"alert.receiver": "chat", "alert.also": "pager", "alert.severity": "page"}
        submit(metlog, "/alerts/new", RULE | both | {"sql": sql})
        until("Slack's reason is shown", lambda: "rate_limited" in metlog.log(), 60)
        until("both have it", lambda: len(attempts) == 2 and len(pager.requests) == 4, 60)
        assert attempts[1] - attempts[0] >= 6

        [rule] = rules(metlog)
        form = f"/reports/{rule['rule']}/edit"
        assert len(rule["alerts"]) == 3 and 'name="alert.also" value="pager" checked' in request(metlog, form).text
        submit(metlog, form, {"action": "delete", "version": "1"})
        until("they resolve", lambda: len(pager.requests) == 7, 60)
        submit(metlog, "/alerts/test", {"receiver": "pager"})

    *events, test = [json.loads(sent.body) for sent in pager.requests]
    assert [event["event_action"] for event in events] == ["trigger"] * 4 + ["resolve"] * 3
    assert [event["payload"]["source"] for event in events[:4]] == ["a", "b", "c", "b"]
    keys = [event["dedup_key"] for event in events]
    assert keys[:3] == keys[4:] and len(set(keys)) == 3 and {event["routing_key"] for event in events} == {key}
    payload = events[0]["payload"]
    assert (payload["summary"], payload["severity"]) == ("Errors: 1, threshold > 0 (service=a)", "critical")
    assert test["payload"]["summary"].startswith("Test notification from root")
