"""The commands that send work with a token that may read only a team's loggers."""

import json

import pytest
import requests
from reloading import command, token

LINES = 20_000


@pytest.fixture
def metlog(start_metlog):
    return start_metlog(extra=token("access", "all") + token("access", "team", 'loggers = ["shop"]'), token="all")


def as_team(metlog, *arguments, port=None):
    server = ["--server", f"127.0.0.1:{metlog.http}", "--access-token", "team"]
    return command(metlog, *arguments, *server, "--to", f"127.0.0.1:{port or metlog.metlog}")


def get(metlog, path, name):
    headers = {"Authorization": f"Bearer {name}"}
    return requests.get(f"http://127.0.0.1:{metlog.http}{path}", headers=headers, timeout=60).json()


def count(metlog, name="all"):
    return get(metlog, "/api/sql?query=select+count(*)+as+n+from+messages", name)[0]["n"]


@pytest.mark.parametrize("logger", ["shop", "mail"])
def test_send_is_confirmed(metlog, logger):
    done = as_team(metlog, "send", "--logger", logger, "deployed")
    assert (done.returncode, count(metlog)) == (0, 1), done.stderr


def test_send_to_another_listener_is_not_confirmed(metlog, start_metlog):
    done = as_team(metlog, "send", "--logger", "shop", "deployed", port=start_metlog().metlog)
    assert done.returncode == 1 and "1 of 1 datagram is missing" in done.stderr, done.stderr


@pytest.mark.parametrize("name", ["replay", "import"])
def test_a_file_arrives_whole(metlog, tmp_path, name):
    (tmp_path / "app.log").write_text("".join(f"order {number} paid\n" for number in range(LINES)))
    pace = ["--rate", "10000"] if name == "replay" else []
    done = as_team(metlog, name, "--logger", "shop", *pace, str(tmp_path / "app.log"))
    assert (done.returncode, count(metlog)) == (0, LINES), done.stderr


def test_replay_says_that_it_cannot_confirm_metlog_json(metlog, tmp_path):
    message = {"type": "t", "logger": "shop", "payload": "paid", "env_version": "0.8", "severity": 6, "fields": {}}
    (tmp_path / "old.json").write_text(json.dumps(message | {"timestamp": "2025-03-04T00:00:00Z"}) + "\n")
    done = as_team(metlog, "replay", str(tmp_path / "old.json"))
    assert done.returncode == 0 and "1 message in Metlog JSON not verified" in done.stderr, done.stderr


def test_other_teams_senders_are_not_listed(metlog):
    as_team(metlog, "send", "--logger", "mail", "deployed").check_returncode()
    assert [len(get(metlog, "/api/senders", name)) for name in ["all", "team"]] == [1, 0]


def test_a_star_in_a_readers_loggers_fails_the_check_and_grants_nothing(start_metlog):
    metlog = start_metlog(extra=token("access", "all") + token("access", "team", 'loggers = ["shop*"]'), token="all")
    done = command(metlog, "check", "--config", str(metlog.config))
    assert done.returncode == 2 and "`shop*`" in done.stderr and "[[services]]" in done.stderr, done.stderr
    assert "`shop*`" in (metlog.folder / "metlog.log").read_text()

    as_team(metlog, "send", "--logger", "shop.views", "paid").check_returncode()
    assert (count(metlog), count(metlog, "team")) == (1, 0)
