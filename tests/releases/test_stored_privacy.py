"""`privacy.key` and `.services-covered-since` keep their stored form, which these tests write out."""

import datetime
import hashlib
import hmac
import re

import clock
import requests
from metlog_process import all_stored, free_port, until
from reloading import command, edit

DAY = datetime.timedelta(days=1)
MASK = '[[privacy.rules]]\nfields = "user"\naction = "mask"\n'
SINCE = "warehouse/_owners/.services-covered-since"


def test_a_stored_key_gives_a_masked_series_the_same_label(start_metlog):
    metlog = start_metlog(extra=MASK)
    metlog.stop()
    file = metlog.folder / "data/privacy.key"
    assert len(file.read_bytes()) == 32

    # The key is raw bytes, so neither a line's end nor invalid UTF-8 may change it.
    key = bytes(range(225, 255)) + b" \n"
    file.write_bytes(key)
    metlog.start()
    metlog.send(metlog.statsd, [b"cart:5|g|#user:ann"])
    until("it is stored", lambda: metlog.ledger()["stored"] == 1)

    label = hmac.new(key, b"\x004:user\x003:ann", hashlib.sha256).hexdigest()[:32]
    assert metlog.one("select tags from metrics where name = 'cart'") == {"privacy_series": label, "user": "***"}
    assert file.read_bytes() == key


def test_a_stored_time_spares_the_same_rows_of_a_service(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra='[warehouse]\ncompactor = "none"\n')
    # The originals of the newest segment wait for the next one.
    for ages in ([10, 4], [0]):
        row = {"type": "log", "logger": "debug.sql", "fields": {"service.name": "debug"}}
        rows = [row | {"payload": f"{days}d", "timestamp": (clock.utc() - days * DAY).isoformat()} for days in ages]
        requests.post(f"http://127.0.0.1:{port}/api/messages", json=rows, timeout=60).raise_for_status()
        all_stored(metlog)
    since = metlog.folder / SINCE
    assert since.read_text() == "1970-01-01T00:00:00.000000Z"

    def compact():
        done = command(metlog, "compact", "--config", str(metlog.config))
        assert done.returncode == 0, done.stderr

    edit(metlog, "", '[warehouse.logger_retention]\ndebug = "2d"\n')
    since.unlink()
    compact()
    today = clock.utc().date()
    assert re.fullmatch(rf"{today}T\d\d:\d\d:\d\d\.\d{{6}}Z", since.read_text())

    since.write_text(f"{today - 7 * DAY}T01:02:03.000004Z")
    compact()
    left = "select payload from messages order by timestamp"
    until("the row of after that time expires", lambda: [row["payload"] for row in metlog.sql(left)] == ["10d", "0d"])
