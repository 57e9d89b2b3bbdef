"""Typing a search into the web UI, and reading what it finds."""

import csv
import html
import io
import json
import re

import requests
from web_pages import links, text


def address(metlog, path):
    return f"http://127.0.0.1:{metlog.http}{path}"


def page(metlog, path, **parameters):
    response = requests.get(address(metlog, path), parameters, timeout=60)
    assert response.status_code == 200, response.text
    return response.text


def search(metlog, typed, path="/messages", table="messages", **more):
    return page(metlog, path, typed=table, filter=typed, **more)


def count(markup):
    stated = re.search(r"<strong>([\d,]+) \w+</strong>", markup)
    assert stated or 'class="empty"' in markup, markup
    return int(stated[1].replace(",", "")) if stated else 0


def link(markup, label):
    return next(target for found, target in links(markup) if text(found) == label)


def post_messages(port, messages):
    body = "\n".join(json.dumps({"type": "log", "logger": "shop"} | message) for message in messages)
    requests.post(f"http://127.0.0.1:{port}/api/messages", body, timeout=60).raise_for_status()


def downloaded(metlog, page):
    return list(csv.DictReader(io.StringIO(metlog.get(dict(links(page))["CSV"]).decode("utf-8-sig"))))


def follow_live(metlog, path):
    """Opens the tail as the script of a live page does."""
    wanted = html.unescape(re.search(r'data-filter="([^"]*)"', metlog.get(path).decode())[1])
    tail = f"http://127.0.0.1:{metlog.http}/api/tail"
    return requests.get(tail, {"filter": wanted, "rate": 1_000}, stream=True, timeout=60)
