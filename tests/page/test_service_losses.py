"""A service's losses: their history, their rows, who may read them, and where they must not appear."""

import html
import json
import re
import struct
import subprocess

import clock
from metlog_process import all_stored, until
from web_pages import links
from wire import wire_datagram

LOST = "select coalesce(sum(count), 0) from metrics where name = 'metlog_lost_datagrams'"


def datagram(logger: str, sender: int, sequence: int, dropped: int = 0) -> bytes:
    whole = wire_datagram(sender, sequence, clock.now_ns() // 1000, 1, "host", logger, [("log", [], "text", {})])
    return whole[:31] + struct.pack("<Q", dropped) + whole[39:]


def card(metlog, path, name):
    return metlog.get(path).decode().split(f'class="card" id="{name}"')[1].split("</section>")[0]


def numbers(metlog, path):
    """Each number in the tiles, and the sum of the rows that it links to."""
    tiles = "".join(re.findall(r'<div class="measure">.*?</div>', card(metlog, path, "lost-on-the-way")))
    found = []
    for link, number in re.findall(r'<a href="([^"]*)">(.*?)</a>', tiles):
        rows = json.loads(metlog.get(html.unescape(link).replace("/explore?", "/explore/export?format=json&")))
        found.append((int(number), sum(row["count"] for row in rows)))
    return found


def test_losses_have_a_history(binary, start_metlog):
    metlog = start_metlog(flush="200ms")
    # In a new data directory, the datagrams before a sender's first would not count as lost.
    metlog.stop()
    metlog.start()
    before = [datagram("shop", 1, 0), datagram("shop", 1, 3, dropped=5), datagram("other", 2, 40)]
    metlog.send(metlog.metlog, before)
    until("the first losses", lambda: metlog.one(LOST) == 42)
    start = int(clock.now()) + 1
    until("the time range begins", lambda: clock.now() > start)
    metlog.send(metlog.metlog, [datagram("shop", 1, 11, dropped=6)])
    until("the gap", lambda: metlog.one(LOST) == 49)
    metlog.send(metlog.metlog, [datagram("shop", 1, 10)])
    until("the late datagram", lambda: metlog.one(LOST) == 48)

    times = f"from={start}&to={start + 600}"
    page = f"/services?service=shop&{times}"
    expected = [(6, 6), (2, 2), (1, 1), (5, 5)]
    assert numbers(metlog, page) == expected
    assert "66.6" in metlog.get(dict(links(card(metlog, page, "lost-on-the-way")))["By sender"]).decode()
    assert b'id="counters"' not in metlog.get(page)
    listed = card(metlog, f"/services?{times}", "all-services")
    assert re.findall(r'<th scope="row"><a [^>]*>(.*?)</a>', listed) == ["shop", "other"]
    all_stored(metlog)
    ledger = metlog.ledger()
    assert [ledger[column] for column in ["received", "stored", "lost", "dropped_by_clients"]] == [5, 5, 48, 6]
    metlog.stop()

    entry = subprocess.run([binary, "token", "shop"], check=True, capture_output=True, text=True).stdout
    token = entry.split("#   ")[1].splitlines()[0]
    access = f'{entry}loggers = ["shop"]\n'
    server = start_metlog(command="serve", warehouse=metlog.folder / "warehouse", extra=access, token=token)
    assert numbers(server, page) == expected
    assert b'id="lost-on-the-way"' not in server.get(f"/services?service=other&{times}")
    server.stop()
