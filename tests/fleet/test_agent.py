"""`metlog-agent` beside `metlog serve`: its rows in queries, its data directory, what it refuses and what it says."""

import hashlib
import json
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import pytest
from metlog_process import Metlog, all_stored, until

PAYLOADS = "select payload from messages order by payload"
# A loaded machine must not make a peer seem slow.
FLEET = '[fleet]\ntimeout = "30s"\ntoken = "0123456789abcdef"\nnetworks = ["127.0.0.1"]\n'
ACCESS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rest}\n'
    for name, rest in [("all", ""), ("shop", 'loggers = ["shop"]')]
)
NOBODY = "nobody merges the warehouse"


@pytest.fixture
def start(binary, agent_binary, tmp_path):
    """Starts the agent, or else `metlog COMMAND`, on one warehouse."""
    started = []

    def start(name, command=None, extra=FLEET, roll="1h", **options):
        (tmp_path / name).mkdir()
        place = {"name": name, "command": command or "listen", "warehouse": tmp_path / "warehouse"}
        program = binary if command else agent_binary
        started.append(Metlog(program, tmp_path / name, extra=extra, roll=roll, **place, **options))
        if command != "serve":
            until("the listener is announced", (tmp_path / f"warehouse/listeners/{name}.json").exists)
        return started[-1]

    yield start
    for process in started:
        process.kill()


def run(*command):
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def request(server, path, token=None):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    try:
        return urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{server.http}{path}", None, headers))
    except urllib.error.HTTPError as error:
        return error


def payloads(server, token=None):
    with request(server, "/api/sql?" + urllib.parse.urlencode({"query": PAYLOADS}), token) as response:
        assert response.headers["metlog-partial"] is None
        return [row["payload"] for row in json.load(response)]


def send(listener, payload, logger="app"):
    before = listener.ledger()["received"]
    listener.send(listener.metlog, [json.dumps({"type": "t", "logger": logger, "payload": payload})])
    until("the message arrives", lambda: listener.ledger()["received"] > before)


def objects(tmp_path):
    return list(tmp_path.glob("warehouse/messages/**/*.parquet"))


def test_rows_are_seen_once_before_and_after_they_are_stored(start, tmp_path):
    agent, server = start("agent"), start("server", "serve")
    send(agent, "a")
    send(agent, "b")
    assert payloads(server) == ["a", "b"]
    assert not objects(tmp_path)
    assert server.sql("select name, state, held from listeners") == [{"name": "agent", "state": "up", "held": 2}]
    agent.stop()
    assert objects(tmp_path)
    assert payloads(server) == ["a", "b"]


def test_queries_and_tails_keep_a_readers_restriction(start):
    agent = start("agent", extra=FLEET + ACCESS, token="all")
    server = start("server", "serve", FLEET + ACCESS, token="all")
    send(agent, "private", "billing")
    send(agent, "own", "shop")
    assert (payloads(server, "all"), payloads(server, "shop")) == (["own", "private"], ["own"])
    for source in (agent, server):
        # With a rate, a line of counts comes every second, so that the tail is never silent.
        with request(source, "/api/tail?rate=100&filter=live", "shop") as tail:

            def shown(tail=tail):
                send(agent, "live secret", "billing")
                send(agent, "not matched", "shop")
                send(agent, "live", "shop")
                return json.loads(tail.readline()).get("payload")

            assert [until("a message is shown", shown) for _ in range(3)] == ["live"] * 3


def test_status_routes_authenticate_as_those_of_listen_do(start):
    agent = start("agent", extra=ACCESS, token="all")
    listener = start("listener", "listen", ACCESS, token="all")
    paths = ["/health", "/login", "/metrics", "/api", "/api/user", "/api/filter"]
    names = ["ledger", "senders", "rejected", "addresses", "sinks", "files", "warehouse", "fleet", "sql"]
    paths += [f"/api/{name}" for name in names]
    for token in (None, "wrong", "shop", "all"):
        found = [{path: request(it, path, token).status for path in paths} for it in (agent, listener)]
        # Someone who is logged in is redirected to the web UI.
        expected = found[1] | ({"/login": 404} if token in ("shop", "all") else {})
        assert found[0] == expected, token
    assert [request(agent, "/metrics", token).status for token in (None, "shop", "all")] == [401, 403, 200]
    assert b"metlog_warehouse_compaction_failing 0" in agent.get("/metrics")
    assert run(agent.binary, "health", "--config", agent.config).returncode == 0
    assert run(agent.binary, "status", "--config", agent.config).returncode == 1
    assert run(agent.binary, "status", "--config", agent.config, "--access-token", "all").returncode == 0


def test_binaries_take_turns_on_one_data_directory(start, binary, agent_binary, tmp_path):
    listener = start("host")
    for payload, successor in [("1", binary), ("2", agent_binary)]:
        send(listener, payload)
        second = run(successor, "listen", "--config", listener.config, "--http", "127.0.0.1:0")
        assert second.returncode == 1
        assert str(listener.folder / "data") in second.stderr
        listener.kill()
        listener.binary = successor
        listener.start()
    all_stored(listener)
    assert listener.ledger()["stored"] == 2
    listener.stop()
    assert [path.name for path in tmp_path.glob("warehouse/listeners/*.json")] == ["host.json"]
    assert payloads(start("server", "serve")) == ["1", "2"]


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ('[sink.kafka]\nbrokers = "127.0.0.1:9"\ntopics = [{table = "messages"}]', "2:11: sink.kafka.brokers"),
        ('[warehouse]\ncompactor = "listener"', "2:13: warehouse.compactor"),
        ('[warehouse]\nretention = {messages = "30d"}', "2:13: warehouse.retention"),
    ],
)
def test_settings_that_it_cannot_honour_are_refused(binary, agent_binary, tmp_path, text, place):
    config = tmp_path / "metlog.toml"
    config.write_text(text)
    assert run(binary, "check", "--config", config).returncode == 0
    data = ["--data", tmp_path / "data"]
    for command in (["check"], data, ["recover", *data]):
        done = run(agent_binary, *command, "--config", config)
        assert done.returncode == 2
        assert f"metlog.toml:{place}: " in done.stderr
        assert "run `metlog listen` instead" in done.stderr
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("command", [None, "up"], ids=["agent", "up"])
def test_says_that_nobody_merges_until_a_server_does(start, command):
    shared = FLEET + '[warehouse]\ncompactor = "serve"\ninterval = "100ms"\nretention = {messages = "30d"}\n'
    shared += '[alert]\nwebhook = "http://127.0.0.1:9"\n'
    agent = start("agent", command, shared, roll="100ms")
    send(agent, "a")
    all_stored(agent)
    until("the notice is logged", lambda: NOBODY in agent.log())
    status = run(agent.binary, "status", "--config", agent.config)
    assert (status.returncode, NOBODY in status.stdout) == (0, True)
    assert ("alert.webhook: left to `metlog up` or `metlog serve`" in agent.log()) == (command is None)

    start("server", "serve", shared)
    until("the notice is withdrawn", lambda: NOBODY not in str(agent.health()), 60)
    assert agent.log().count(NOBODY) == 1


def test_says_nothing_of_merging_on_a_new_warehouse(start):
    agent = start("agent", extra=FLEET + '[warehouse]\ncompactor = "serve"\n', roll="100ms")
    send(agent, "a")
    all_stored(agent)
    assert NOBODY not in agent.log() + str(agent.health())


def test_version_is_that_of_metlog(binary, agent_binary):
    assert run(agent_binary, "--version").stdout == run(binary, "--version").stdout.replace("metlog", "metlog-agent")
