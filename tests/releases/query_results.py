"""What the recording of a release's queries shares with their test: the stored rows, and the form of a result."""

import json
import re
import urllib.request

from metlog_process import all_stored

# The messages that stay in the listener, so that queries read both stored and hot rows.
HOT_MESSAGES = 40


def options(port):
    """The options of `Metlog` for a server that takes messages on this port, and stores them only when it stops."""
    return {"listener": f'http = "127.0.0.1:{port}"\n', "roll": "1h", "extra": 'time_max = "5m"\n'}


def load(metlog, port, messages):
    def send(part):
        body = "\n".join(map(json.dumps, part)).encode()
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/messages", body) as response:
            assert not json.load(response)["rejected"]

    send(messages[HOT_MESSAGES:])
    metlog.stop()
    metlog.start()
    all_stored(metlog)
    send(messages[:HOT_MESSAGES])


def result(metlog, sql):
    """The rows with their columns' names, or the error as a text. Only a final `limit` keeps their order."""

    def rounded(value):
        # Sums depend on the order in which rows arrive.
        return round(value, 8) + 0.0 if isinstance(value, float) else value

    try:
        rows = [{name: rounded(value) for name, value in row.items()} for row in metlog.sql(sql, timeout=300)]
    except AssertionError as error:
        return str(error).removeprefix(sql)
    return rows if re.search(r"limit \d+$", sql) else sorted(rows, key=json.dumps)
