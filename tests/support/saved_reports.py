"""Saving reports and dashboards through their forms, and sending the messages that they count."""

import html
import json
import re
import time

import clock
import requests
from metlog_process import until
from web_pages import PostedForm

NEW = "/reports/-/new"
WITHIN = "from messages where timestamp >= :from and timestamp < :to"
COUNTS = f"select time_bucket(:bucket, timestamp) as time, count(*) as n {WITHIN} group by 1 order by 1"


def post(metlog, path, fields):
    address = f"http://127.0.0.1:{metlog.http}{path}"
    return requests.post(address, {"action": "save", **fields}, allow_redirects=False, timeout=60)


def save(metlog, path, fields):
    response = post(metlog, path, fields)
    assert response.status_code == 303, response.text
    return response.headers["location"]


def dashboard(metlog, *reports):
    panels = {f"panels.{at}.report": path.split("/")[-1] for at, path in enumerate(reports)}
    return save(metlog, "/dashboards/-/new", {"title": "Shop", "from": "-1h", **panels})


def choose_dashboard(metlog, menu, label, **changes):
    """Presses a button in the menu of dashboards, and returns where that leads."""
    address = html.unescape(re.search(r'method="post" action="([^"]*)"', menu)[1])
    name = re.search(f'name="dashboard" value="([^"]*)">{label}<', menu)[1]
    return save(metlog, address, dict(PostedForm(menu).fields) | changes | {"dashboard": name})


def send(metlog, seconds, **more):
    before = metlog.one("select count(*) from messages")
    times = [time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at)) for at in seconds]
    metlog.send(metlog.metlog, [json.dumps({"type": "log", "logger": "shop", "timestamp": at} | more) for at in times])
    until("the messages", lambda: metlog.one("select count(*) from messages") == before + len(seconds))


def minutes_ago(count):
    return int(clock.now()) // 60 * 60 - 60 * count
