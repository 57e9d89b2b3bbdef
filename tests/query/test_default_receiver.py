"""Whom a rule notifies, and how `check`, `status` and the forms keep a rule from notifying nobody."""

import json
import re
import subprocess

import pytest
import requests
from http_stub import Stub
from metlog_process import until
from reloading import reload

RULE = 'title = "Orders"\nsql = "select 1 as n"\n[alert]\nthreshold = 0\n'
RULE_FILE = "groups: [{name: a, rules: [{alert: Always, expr: vector(1)}]}]"
FORM = {"action": "save", "title": "Saved", "sql": "select 1 as n", "alert.threshold": "0"}


@pytest.fixture
def reports(tmp_path):
    (tmp_path / "reports").mkdir()
    return tmp_path / "reports"


@pytest.fixture
def hook():
    with Stub() as stub:
        yield stub


def settings(reports, hook, *names, kind="webhook"):
    entries = (f'name = "{name}"\ntype = "{kind}"\nurl = "http://{hook.address}/{name}"\n' for name in names)
    return f'[web]\nreports = "{reports}"\n' + "".join(f"[[alert.receivers]]\n{entry}" for entry in entries)


def run(metlog, command):
    where = ["--config", metlog.config] if command == "check" else ["--server", f"127.0.0.1:{metlog.http}"]
    done = subprocess.run([metlog.binary, command, *where], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def post(metlog, path, form):
    return requests.post(f"http://127.0.0.1:{metlog.http}{path}", form, allow_redirects=False, timeout=60)


def told(hook):
    return {alert["labels"]["rule"] for sent in hook.requests for alert in json.loads(sent.body)["alerts"]}


def choices(metlog, path):
    menu = re.search(r'<select name="(?:alert\.)?receiver">(.*?)</select>', metlog.get(path).decode())[1]
    return re.findall(r'<option value="([^"]*)"', menu), re.findall(r'value="([^"]+)" selected', menu)


def test_only_receiver_gets_every_alert(start_metlog, reports, hook):
    (reports / "orders.TOML").write_text(RULE)
    (reports / "RULES.YML").write_text(RULE_FILE)
    metlog = start_metlog(extra=settings(reports, hook, "on-call"))

    until("both are sent", lambda: told(hook) == {"orders", "RULES.YML:Always"}, 60)
    assert [run(metlog, command)[0] for command in ("check", "status")] == [0, 0]
    assert choices(metlog, "/alerts/new")[0] == ["on-call"]
    (reports / "broken.toml").write_text("[alert]")
    until("an invalid rule is sent too", lambda: "broken" in told(hook), 60)


def test_second_receiver_resolves_no_alert_of_the_first(start_metlog, reports, hook):
    (reports / "orders.toml").write_text(RULE)
    metlog = start_metlog(extra=settings(reports, hook, "chat"))
    until("it is sent", lambda: "orders" in told(hook), 60)

    reload(metlog, new=f'[[alert.receivers]]\nname = "pager"\ntype = "webhook"\nurl = "http://{hook.address}/pager"\n')
    (reports / "later.toml").write_text(f'{RULE}receiver = "chat"')

    until("a later rule is sent", lambda: "later" in told(hook), 60)
    assert {alert["status"] for sent in hook.requests for alert in json.loads(sent.body)["alerts"]} == {"firing"}


def test_among_several_receivers_a_rule_must_name_one(start_metlog, reports, hook):
    (reports / "orders.toml").write_text(RULE)
    metlog = start_metlog(extra=settings(reports, hook, "shop", "mail"))

    until("the problem", lambda: metlog.health()["problems"], 60)
    code, said = run(metlog, "status")
    assert code == 1 and "these alert rules notify nobody: orders" in said
    code, said = run(metlog, "check")
    assert code == 2 and "orders: nobody would be notified: choose one of the receivers (shop, mail)" in said
    for path, form in [("/alerts/new", FORM), ("/alerts/import", {"rules": RULE_FILE})]:
        assert choices(metlog, path) == (["", "shop", "mail"], [])
        refusal = post(metlog, path, form)
        assert refusal.status_code == 422 and "nobody would be notified" in refusal.text

    (reports / "orders.toml").write_text(f'{RULE}receiver = "shpo"')
    code, said = run(metlog, "check")
    assert code == 2 and "`shpo` is not in this server's configuration" in said
    (reports / "orders.toml").write_text(f'{RULE}receiver = "mail"')
    until("it is sent, and all is well", lambda: "orders" in told(hook) and not metlog.health()["problems"], 60)
    assert [run(metlog, command)[0] for command in ("check", "status")] == [0, 0]


def test_server_without_receivers_answers_for_its_files_but_not_for_saved_rules(start_metlog, reports, hook):
    (reports / "orders.toml").write_text(RULE)
    metlog = start_metlog(extra=settings(reports, hook))
    assert post(metlog, "/alerts/new", FORM).status_code == 303
    until("both have run", lambda: len(json.loads(metlog.get("/api/alerts"))["rules"]) == 2, 60)

    [problem] = metlog.health()["problems"]
    assert problem == "these alert rules notify nobody: orders; add [[alert.receivers]] to the configuration"


def test_check_names_every_report_and_rule_that_cannot_run(binary, tmp_path, reports, hook):
    def report(sql, alert=""):
        return f'title = "T"\nsql = "{sql}"\n' + (alert and f"[alert]\nthreshold = 0\n{alert}")

    valid = {
        "count": report("select count(*) as n from messages where timestamp >= :from and timestamp < :to", "#"),
        "exceptions": report("select service, occurrences from :new_exceptions", "#"),
        "incidents": report("select cause, affected from :incidents", "#"),
        "fleet": report("select count(*) as n from listeners", "#"),
        "promql": 'title = "T"\npromql = "rate(up[$__rate_interval])"',
        "chart": 'title = "T"\n[query]\nkind = "measure"',
    }
    invalid = {
        "not-toml": 'title = "T',
        "key": report("select 1") + "chrat = 1",
        "syntax": report("selct 1"),
        "table": report("select 1 from mesages"),
        "column": report("select loger from messages"),
        "writes": report("drop table messages"),
        "no-number": report("select logger from messages", "#"),
        "compared": report("select 1 as n", 'column = "m"'),
        "duration": report("select 1 as n", 'for = "soon"'),
        "of-exceptions": report("select occurences from :new_exceptions", "#"),
        "bad-promql": 'title = "T"\npromql = "rate(up)"',
    }

    def check(files, extra=""):
        for name, text in files.items():
            (reports / f"{name}.toml").write_text(text)
        (config := tmp_path / "metlog.toml").write_text(f'data = "{tmp_path}/data"\n{extra}')
        return subprocess.run([binary, "check", "--config", config], capture_output=True, text=True, check=False)

    accepted = check(valid, settings(reports, hook, "chat"))
    assert accepted.returncode == 0, accepted.stderr
    refused = check(invalid, settings(reports, hook, "chat"))
    assert refused.returncode == 2 and "fine" not in refused.stdout
    assert re.findall(r"^(?:error: )?([\w-]+): ", refused.stderr, re.MULTILINE) == sorted(invalid), refused.stderr
    receivers = settings(reports, hook, "a", "b").split("\n", 2)[2]
    assert "alert.incidents: nobody" in check({}, f"[alert]\nincidents = true\n{receivers}").stderr


def test_alertmanager_gets_annotations_under_names_that_it_accepts(start_metlog, reports, hook):
    (reports / "orders.toml").write_text(f'{RULE}annotations = {{ dashboard-url = "d", "" = "e" }}')
    start_metlog(extra=settings(reports, hook, "am", kind="alertmanager"))

    [alert] = json.loads(until("it is sent", lambda: hook.requests, 60)[0].body)
    assert alert["annotations"].items() >= {"dashboard_url": "d", "_": "e"}.items()
    assert all(re.fullmatch("[A-Za-z_][A-Za-z0-9_]*", name) for name in alert["annotations"])


def test_teams_hears_of_many_rules_in_few_cards(start_metlog, reports, hook):
    titles = [f"Check{number:02}" for number in range(40)]
    for title in titles:
        (reports / f"{title}.toml").write_text(RULE.replace("Orders", title))
    start_metlog(extra=settings(reports, hook, "chat", kind="teams"))

    def named():
        return sorted(re.findall(r"\] (Check\d+)", "".join(sent.body.decode() for sent in hook.requests)))

    until("all are named once", lambda: named() == titles, 120)
    assert len(hook.requests) < 25
