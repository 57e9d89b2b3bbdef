"""Collects everything through which a server could reveal a secret: its files, its responses and its notifications."""

import json

import pyarrow.parquet
from metlog_process import until


def written(metlog):
    """All that the server has written, with the compressed pages of Parquet files unpacked."""
    contents = []
    for path in metlog.folder.rglob("*"):
        try:
            if path.is_file() and path != metlog.config:
                contents.append(path.read_bytes())
        except FileNotFoundError:
            continue  # a temporary file that has been renamed
    tables = [pyarrow.parquet.read_table(pyarrow.BufferReader(it)) for it in contents if it.endswith(b"PAR1")]
    return b"".join(contents) + repr([table.to_pylist() for table in tables]).encode()


def served(metlog, tables, paths=()):
    """The rows of these tables, these pages, and what the server says about itself."""
    rows = [metlog.sql(f"select * from {table}") for table in tables]
    pages = [metlog.get(path) for path in ["/api/rejected", "/api/ledger", "/metrics", *paths]]
    return b"".join(pages) + json.dumps([rows, metlog.health()]).encode()


def alert_on(directory, webhook, sql):
    """The settings for an alert that sends each `text` of a query's result to a stub."""
    directory.mkdir()
    query = f"select text, count(*) as n from ({sql}) group by 1"
    (directory / "all.toml").write_text(f'title = "All"\nsql = "{query}"\n[alert]\nthreshold = 0\nevery = "2s"\n')
    return f'[web]\nreports = "{directory}"\n[alert]\nwebhook = "http://{webhook.address}/"\n'


def notified(webhook, expected):
    """The bodies of the notifications, once they have all of the expected texts."""

    def bodies():
        return b"".join(request.body for request in webhook.requests)

    until(f"notifications have {expected}", lambda: all(text.encode() in bodies() for text in expected), 90)
    return bodies()
