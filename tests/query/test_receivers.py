"""Receivers, tests and silences through the forms of the web UI: across servers, and with real peers."""

import hashlib
import json
import re
import signal
import ssl
import subprocess
import time

import pytest
import requests
from http_stub import Stub
from mail_server import MailServer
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
        assert "1 alert firing" in request(one, "/overview/pipeline").text, "a silenced alert needs no attention"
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
@pytest.mark.real_clock(reason="Alertmanager ends alerts and silences by the real clock")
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
        assert '<option value="" selected>choose a receiver' in request(metlog, "/alerts/new").text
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


def errors(metlog):
    return {it["name"]: it["error"] for it in request(metlog, "/api/alerts").json()["receivers"] if it["error"]}


def start_with_rule(start_metlog, folder, receivers, sql, **options):
    """A server whose rule `rule.toml` notifies all of these receivers."""
    names = re.findall(r'^name = "(.*)"', receivers, re.MULTILINE)
    alert = f'[alert]\nthreshold = 0\nevery = "1s"\nseverity = "page"\nreceiver = {names}\n'
    (folder / "rule.toml").write_text(f'title = "Orders"\nsql = """{sql}"""\n{alert}')
    return start_metlog(extra=f'[web]\nreports = "{folder}"\n{receivers}{ACCESS}', token="root", **options)


@pytest.fixture
def reports(tmp_path_factory):
    return tmp_path_factory.mktemp("reports")


def tls_context(certificate):
    """For a server on loopback, with a new certificate."""
    key = certificate.with_suffix(".key")
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
    command += ["-subj", f"/CN={certificate.stem}", "-keyout", key, "-out", certificate]
    subprocess.run(command, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


def test_mail_needs_a_trusted_server_and_the_right_password(start_metlog, tmp_path, reports):
    trusted = tls_context(tmp_path / "trusted.pem")
    with (
        MailServer("starttls", trusted, "open sesame") as starttls,
        MailServer("implicit", trusted, "open sesame") as implicit,
        MailServer("starttls", tls_context(tmp_path / "stranger.pem")) as stranger,
        MailServer() as plain,
    ):
        receivers = stranger.receiver("stranger") + plain.receiver("plain", tls="starttls")
        receivers += starttls.receiver("wrong", password="open barley")
        receivers += starttls.receiver("starttls", ["jo@example.org"]) + implicit.receiver(
            "implicit", ["li@example.org"]
        )
        sql = "select 'Zürich' || chr(10) || 'Bcc: x' as city, 3 as n"
        environment = {"SSL_CERT_FILE": str(tmp_path / "trusted.pem")}
        metlog = start_with_rule(start_metlog, reports, receivers, sql, environment=environment)
        until("all were tried", lambda: starttls.messages and implicit.messages and len(errors(metlog)) == 3, 60)
        why = errors(metlog)
        assert "certificate" in why["stranger"] and "STARTTLS" in why["plain"] and "535" in why["wrong"], why
        assert "barley" not in f"{why}{metlog.log()}{request(metlog, '/alerts').text}"

        (reports / "rule.toml").unlink()
        until("it resolves", lambda: len(starttls.messages) == len(implicit.messages) == 2, 60)
        line = "Orders: 3, threshold > 0 (city=Zürich Bcc: x)"
        for server in (starttls, implicit):
            assert [mail["Subject"] for mail in server.messages] == [f"[FIRING, page] {line}", f"[RESOLVED] {line}"]
        assert starttls.logins == 3, "two mails, and the wrong password once"
        mail = starttls.messages[0]
        assert (mail["From"], mail["To"], mail["Bcc"]) == ("metlog <metlog@example.org>", "jo@example.org", None)
        assert line in mail.get_content() and f"http://127.0.0.1:{metlog.http}/alerts/rules/rule?" in mail.get_content()
        submit(metlog, "/alerts/test", {"receiver": "implicit"})
        assert "Test notification from root" in implicit.messages[2]["Subject"]
        assert stranger.messages == plain.messages == []


def test_each_recipient_gets_one_mail_whatever_happens_to_the_others(start_metlog, reports):
    with MailServer() as server:
        server.refusals = {"gone@example.org": ["550 no such user"] * 9, "busy@example.org": ["451 try later"]}
        receiver = server.receiver("team", [*server.refusals, "ann@example.org"])
        metlog = start_with_rule(start_metlog, reports, receiver, "select 1 as n")
        until("the bad address is named", lambda: "gone@example.org" in errors(metlog).get("team", ""), 60)
        assert server.recipients == ["ann@example.org", "busy@example.org"]
        assert len(server.refusals["gone@example.org"]) == 8, "an address that is refused for good is tried once"
        (reports / "rule.toml").unlink()
        until("it resolves", lambda: len(server.messages) >= 3, 60)
        assert [mail["Subject"].startswith("[RESOLVED]") for mail in server.messages] == [False, False, True]
        assert server.recipients[2:] == ["busy@example.org", "ann@example.org"]


def test_mail_is_delivered_later_or_never_as_the_server_says(start_metlog, reports):
    with MailServer() as busy, MailServer() as slow, MailServer() as final, MailServer() as unknown:
        busy.message_replies = ["451 try later"]
        slow.delays = [30]
        final.message_replies = ["554 no thanks"]
        unknown.refusals = {"ann@example.org": ["550 no such user"] * 9}
        servers = {"busy": busy, "slow": slow, "final": final, "unknown": unknown}
        receivers = "".join(server.receiver(name) for name, server in servers.items())
        metlog = start_with_rule(start_metlog, reports, receivers, "select '=?utf-8?q?RESOLVED?= é' as host, 1 as n")
        until("the slow server is reported", lambda: "not answered" in errors(metlog).get("slow", ""), 60)
        until("it has accepted the mail", lambda: "slow" not in errors(metlog), 90)
        why = errors(metlog)
        assert sorted(why) == ["final", "unknown"] and "no thanks" in why["final"] and "550" in why["unknown"], why
        assert [len(server.messages) for server in servers.values()] == [2, 1, 1, 0]
        assert len(unknown.refusals["ann@example.org"]) == 8
        assert slow.messages[0]["Subject"] == "[FIRING, page] Orders: 1, threshold > 0 (host==?utf-8?q?RESOLVED?= é)"

        (reports / "rule.toml").unlink()
        until("it resolves", lambda: len(busy.messages) == 3, 60)
        refused, repeated, resolution = (mail["Message-ID"] for mail in busy.messages)
        assert refused == repeated != resolution


def test_subject_names_a_firing_alert_while_there_is_one(start_metlog, reports):
    with MailServer() as server:
        start_with_rule(start_metlog, reports, server.receiver("team"), "select unnest(['a']) as host, 1 as n")
        rule = reports / "rule.toml"
        for count, hosts in enumerate(["['b', 'c']", "['c']"], 1):
            until("the last change is mailed", lambda count=count: len(server.messages) == count, 60)
            (reports / "next").write_text(re.sub(r"unnest\(.*?\)", f"unnest({hosts})", rule.read_text()))
            (reports / "next").rename(rule)
        until("all are mailed", lambda: len(server.messages) == 3, 60)
    ends = ["(host=a)", "(host=b) and 2 more, 2 firing", "(host=c) and 1 more, 1 firing"]
    subjects = [f"[FIRING, page] Orders: 1, threshold > 0 {end}" for end in ends]
    assert [mail["Subject"] for mail in server.messages] == subjects
    assert "[RESOLVED] Orders: 1, threshold > 0 (host=b)" in server.messages[2].get_content()


def test_page_passes_warnings_and_keeps_its_severity_in_a_chart_by_severity(start_metlog, reports):
    with Stub(lambda _: (202, {}, b"")) as pager:
        receiver = f'[[alert.receivers]]\nname = "default"\ntype = "pagerduty"\nurl = "http://{pager.address}/"\n'
        sql = "select 's' || value as host, 'warning' as severity, 1 as n from range(300)"
        metlog = start_with_rule(start_metlog, reports, f'{receiver}routing_key = "key"\n', sql)
        until("the warnings have used their share", lambda: len(pager.requests) >= 80, 60)
        metlog.send(metlog.metlog, [json.dumps({"type": "t", "logger": "shop", "severity": 2})])
        chart = '[query]\nby = "severity"\n[alert]\nthreshold = 0\nevery = "1s"\nseverity = "page"\n'
        (reports / "next").write_text(f'title = "Trouble"\n{chart}')
        (reports / "next").rename(reports / "chart.toml")
        [page] = until("the page arrives", lambda: [sent for sent in pager.requests if b"Trouble" in sent.body], 60)
        assert pager.requests.index(page) < 300
    payload = json.loads(page.body)["payload"]
    labels = payload["custom_details"]["labels"]
    assert (payload["severity"], labels["severity"], labels["exported_severity"]) == ("critical", "page", "2")


def test_event_that_pagerduty_rejects_waits_for_a_new_key(start_metlog, reports):
    def check_key(sent):
        refusal = json.dumps({"message": "Event object is invalid", "errors": ["mistyped is too short"]})
        return (400, {}, refusal.encode()) if b"mistyped" in sent.body else (202, {}, b"")

    with Stub(check_key) as pager, Stub(lambda _: (500, {}, b"")) as failing:
        receivers = f'[[alert.receivers]]\nname = "hook"\nurl = "http://{failing.address}/"\n'
        receivers += f'[[alert.receivers]]\nname = "pager"\ntype = "pagerduty"\nurl = "http://{pager.address}/"\n'
        sql = "select 's' || value as service, 1 as n from range(12)"
        metlog = start_with_rule(start_metlog, reports, f'{receivers}routing_key = "mistyped"\n', sql)
        until("another error was retried twice", lambda: len(failing.requests) >= 3 and len(pager.requests) >= 12, 60)
        assert len(pager.requests) == 12
        assert errors(metlog)["pager"] == "it returned 400 Bad Request: … is too short"
        metlog.config.write_text(metlog.config.read_text().replace("mistyped", "corrected"))
        metlog.process.send_signal(signal.SIGHUP)
        until("all arrive", lambda: len(pager.requests) == 24 and "pager" not in errors(metlog), 60)
        assert len({json.loads(sent.body)["dedup_key"] for sent in pager.requests[12:]}) == 12


def test_teams_gets_a_card_within_its_size_limit(start_metlog, reports):
    with Stub() as teams:
        receiver = f'[[alert.receivers]]\nname = "chat"\ntype = "teams"\nurl = "http://{teams.address}/"\n'
        long = "🛒" * 200
        sql = f"select 's' || value as a, '{long}' as b, '{long}' as c, 1 as n from range(30)"
        start_with_rule(start_metlog, reports, receiver, sql)
        [sent] = until("it arrives", lambda: teams.requests, 60)
    card = json.loads(sent.body)["attachments"][0]["content"]
    first, *_, last = (block["inlines"][0]["text"] for block in card["body"])
    assert first.startswith("[FIRING, page] Orders: 1") and "does not fit" in last and len(sent.body) < 20_000
    assert "/alerts/rules/rule?" in card["actions"][0]["url"]
