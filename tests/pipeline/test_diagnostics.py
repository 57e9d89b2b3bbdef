"""What the log tells with `-v`: enough to name ordinary misconfigurations, and none of users' data or secrets."""

import hashlib
import json
import re

import pytest
import requests
from metlog_process import Metlog, all_stored, until

TOKEN = "right-token-5531"
WRONG_TOKEN = "wrong-token-9072"
CONTENT = "card4111"
RULE = """title = "Errors"
sql = "select payload, count(*) as n from messages where logger = '{logger}' group by 1"
[alert]
threshold = "> 0"
every = "1s"
"""


@pytest.fixture
def start(binary, tmp_path):
    """Starts a server with five mistakes. Its arguments are further flags."""
    started = []

    def start_with(*flags):
        program = tmp_path / "program"
        program.write_text(f'#!/bin/sh\nexec "{binary}" {" ".join(flags)} "$@"\n')
        program.chmod(0o755)
        for folder in ["reports", "logs"]:
            (tmp_path / folder).mkdir()
        (tmp_path / "reports/misspelt.toml").write_text(RULE.format(logger="shpo"))
        (tmp_path / "reports/unheard.toml").write_text(RULE.format(logger="shop"))
        for name in ["app.log", "app.log.1"]:
            (tmp_path / "logs" / name).write_text(f"{CONTENT} in {name}\n")
        settings = (
            f'[web]\nreports = "{tmp_path}/reports"\n'
            f'[[listener.files]]\npaths = ["{tmp_path}/logs/app.log"]\n'
            '[[rules]]\nname = "noise"\nwhere = "logger=mail"\ndrop = true\n'
            f'[[access.tokens]]\nname = "ann"\nsha256 = "{hashlib.sha256(TOKEN.encode()).hexdigest()}"\n'
        )
        started.append(Metlog(str(program), tmp_path, extra=settings, token=TOKEN))
        return started[-1]

    yield start_with
    for metlog in started:
        metlog.kill()


def work(metlog):
    messages = [
        json.dumps({"type": "log", "logger": logger, "payload": CONTENT}) for logger in ["shop", "mail", "mail"]
    ]
    metlog.send(metlog.metlog, [*messages, f"{CONTENT}.hits:1|c"])
    until("all has arrived", lambda: metlog.ledger()["received"] == 5)
    all_stored(metlog)
    url = f"http://127.0.0.1:{metlog.http}/api/status?word={CONTENT}"
    assert requests.get(url, headers={"Authorization": f"Bearer {WRONG_TOKEN}"}, timeout=30).status_code == 401
    assert len(metlog.sql(f"select payload from messages where payload like '{CONTENT}%'")) == 2
    with pytest.raises(AssertionError, match=CONTENT):
        metlog.sql("select cast(payload as int) from messages")
    until("the alert fires", lambda: b'"firing"' in metlog.get("/api/alerts"), 60)


def whole_log(metlog):
    return (metlog.folder / "metlog.log").read_text()


def test_the_log_names_each_mistake_and_quotes_nothing(start):
    metlog = start("-v")
    work(metlog)
    for expected in [
        r'request\{from=127\S+ method=GET path="/api/status"\}.* refused reason=',
        r'request\{from=127\S+ method=GET path="/api/status"\}.* answered status=401',
        r'rejected reason="not_metlog" from=127\.0\.0\.1:\d+ bytes=17',
        r"a new file is read file=\S+/app\.log log=\S+/app\.log bytes=20",
        r"a file is not read: it is named like a rotation.* file=\S+/app\.log\.1 log=\S+/app\.log ",
        r'sealed.* received=5 rejected=\{[^}]*\} filtered=\{"noise": 2\}',
        r'delivered sink="parquet" segment=\d+ written=[12] set_aside=0 rows=\{"messages": [12]\}',
        r'request\{.*query\{language="sql" is_restricted=false\}.* done objects=\d+ .* took=',
        r'query\{language="sql" is_restricted=false\}.* failed kind=Sql',
        r'rule\{name="misspelt"\}.* evaluated .* has_rows=false breaches=0',
        r'rule\{name="unheard"\}.* evaluated .* has_rows=true breaches=1 .* receivers=\[\]',
    ]:
        until(expected, lambda expected=expected: re.search(expected, whole_log(metlog)))
    for private in [CONTENT, TOKEN, WRONG_TOKEN]:
        assert private not in whole_log(metlog)


def test_none_of_it_is_logged_by_default(start):
    metlog = start()
    work(metlog)
    assert " INFO " not in whole_log(metlog)
