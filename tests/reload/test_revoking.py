"""A credential that a reload removes stops working at once, wherever it is in use."""

import http.client
import json
import subprocess

import clock
import pyarrow.flight
import pytest
import requests
from metlog_process import all_stored, free_port, until
from reloading import edit, reload, token

ADMIN = token("access", "root", 'role = "admin"')
COUNT = "/api/sql?query=select+logger,count(*)+from+messages+group+by+1+order+by+1"


def bearer(secret):
    return {"Authorization": f"Bearer {secret}"}


def send(metlog, logger):
    metlog.send(metlog.metlog, [json.dumps({"type": "t", "logger": logger})])


def password(binary, text):
    return subprocess.run([binary, "password"], input=f"{text}\n", capture_output=True, text=True, check=True).stdout


def tail(metlog, **options):
    response = requests.get(f"http://127.0.0.1:{metlog.http}/api/tail", stream=True, timeout=60, **options)
    assert response.ok
    return response.iter_lines(chunk_size=None)


def assert_cut_off(lines):
    with pytest.raises(requests.exceptions.ChunkedEncodingError):
        next(lines)


def status(connection, method, path, secret, body=None):
    connection.request(method, path, body, bearer(secret))
    response = connection.getresponse()
    response.read()
    return response.status


def test_a_removed_token_loses_its_connection_its_tail_and_its_query(start_metlog):
    metlog = start_metlog(extra='time_max = "5m"\n' + ADMIN + token("access", "ann"), token="root")
    connection = http.client.HTTPConnection("127.0.0.1", metlog.http, timeout=60)
    assert status(connection, "GET", COUNT, "ann") == 200
    removed, kept = tail(metlog, headers=bearer("ann")), tail(metlog, headers=bearer("root"))
    slow = http.client.HTTPConnection("127.0.0.1", metlog.http, timeout=60)
    sql = "select+count(*)+from+range(10000000)+a,range(10000000)+b+where+a.value*b.value=7"
    slow.request("GET", f"/api/sql?query={sql}", headers=bearer("ann"))
    assert status(connection, "GET", COUNT, "ann") == 200
    reload(metlog, token("access", "ann"), "")
    send(metlog, "shop")
    assert status(connection, "GET", COUNT, "ann") == 401
    assert slow.getresponse().status == 401
    assert json.loads(next(kept))["logger"] == "shop"
    assert_cut_off(removed)


def test_sessions_follow_their_user(start_metlog, binary):
    flight, first, second = free_port(), password(binary, "first"), password(binary, "second")
    ann, bob = (f'[[access.users]]\nname = "{name}"\n{first}' for name in ("ann", "bob"))
    metlog = start_metlog(extra=f'flight = "127.0.0.1:{flight}"\n{ADMIN}{ann}{bob}', token="root")
    url = f"http://127.0.0.1:{metlog.http}"
    for logger in ("shop", "mail"):
        send(metlog, logger)
    until("they arrive", lambda: metlog.ledger()["received"] == 2)
    all_stored(metlog)

    def ways(user):
        """A cookie, a session of Flight SQL, and the password itself."""
        form = {"user": user, "password": "first"}
        cookies = requests.post(f"{url}/login", form, allow_redirects=False, timeout=60).cookies
        with pyarrow.flight.connect(f"grpc://127.0.0.1:{flight}") as client:
            session = dict([client.authenticate_basic_token(user, "first")])
        return [{"cookies": cookies}, {"headers": session}, {"auth": (user, "first")}]

    def sees(ways):
        responses = [requests.get(url + COUNT, timeout=60, **way) for way in ways]
        return [[row["logger"] for row in it.json()] if it.ok else it.status_code for it in responses]

    of_ann, of_bob = ways("ann"), ways("bob")
    # The query workers now have this result in their caches.
    assert sees(of_ann) == sees(of_bob) == [["mail", "shop"]] * 3
    tails = [tail(metlog, **way) for way in of_ann]
    reload(metlog, ann, ann + 'loggers = ["shop"]\n')
    assert sees(of_ann) == [["shop"]] * 3
    tails += [tail(metlog, **way) for way in of_ann]
    reload(metlog, ann, ann.replace(first, second))
    assert (sees(of_ann), sees(of_bob)) == ([401] * 3, [["mail", "shop"]] * 3)
    tails += [tail(metlog, **way) for way in of_bob]
    reload(metlog, bob, "")
    assert sees(of_bob) == [401] * 3
    reload(metlog, "", bob)
    assert sees(of_bob) == [401, 401, ["mail", "shop"]], "an ended session does not come back"
    for lines in tails:
        assert_cut_off(lines)


def test_a_removed_token_of_an_input_is_refused_on_its_open_connection(start_metlog):
    port = free_port()
    metlog = start_metlog(command="listen", listener=f'http = "127.0.0.1:{port}"\n')
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    paths = ["/api/messages", "/submit/shop", "/loki/api/v1/push", "/elasticsearch/_bulk", "/api/v1/write"]

    def refused(secret):
        return [status(connection, "POST", path, secret, '{"type": "t"}\n') in (401, 403) for path in paths]

    old, new = (token("listener.submit", name, 'loggers = ["*"]') for name in ("old", "new"))
    assert status(connection, "POST", "/submit/shop", "old", "{}") == 404
    reload(metlog, "", old)
    assert (refused("old"), refused("new")) == ([False] * 5, [True] * 5)
    reload(metlog, old, new)
    assert (refused("old"), refused("new")) == ([True] * 5, [False] * 5)
    assert "listener.http now serves anyone" in reload(metlog, new, "")


def test_a_removed_signing_key_is_refused(start_metlog, binary):
    metlog = start_metlog(extra='[listener.keys]\nold = "old secret"\n')

    def accepts(name):
        before = metlog.ledger()
        command = [binary, "send", "--to", f"127.0.0.1:{metlog.metlog}", "--server", f"127.0.0.1:{metlog.http}", "a"]
        subprocess.run(
            command, env=clock.variables() | {"METLOG_KEY_ID": name, "METLOG_KEY": f"{name} secret"}, check=False
        )
        after = until("it arrives", lambda: (now := metlog.ledger())["received"] > before["received"] and now)
        return after["rejected"] == before["rejected"]

    assert (accepts("old"), accepts("new")) == (True, False)
    reload(metlog, 'old = "old secret"', 'new = "new secret"')
    assert (accepts("old"), accepts("new")) == (False, True)
    printed = reload(metlog, 'new = "new secret"', '[listener.fields]\nenv = "prod"')
    assert "reloaded: listener.fields.env" in printed and "until a restart: listener.keys.new" in printed
    assert (accepts("old"), accepts("new")) == (False, True)


def test_the_first_token_closes_the_server_and_its_peers_port(start_metlog, tmp_path):
    listener = start_metlog(command="listen", name="web", warehouse=tmp_path, roll="1h")
    server = start_metlog(name="server", warehouse=tmp_path, extra='[fleet]\ntimeout = "30s"\n')
    send(listener, "shop")
    until("the peer's row is seen", lambda: server.one("select count(*) from messages") == 1, 60)
    anonymous = tail(listener)
    reload(listener, "", ADMIN)
    listener.headers = bearer("root")
    assert_cut_off(anonymous)
    assert server.one("select count(*) from messages") == 0


def test_the_last_token_is_kept_if_its_address_moves(start_metlog):
    metlog = start_metlog(command="listen", extra=ADMIN, token="root")
    edit(metlog, f":{metlog.http}", ":1")
    assert "the present query.listen would be open" in reload(metlog, ADMIN, "", code=2)
    assert requests.get(f"http://127.0.0.1:{metlog.http}/api/ledger", timeout=60).status_code == 401
    assert "query.listen now serves anyone" in reload(metlog, ':1"', f':{metlog.http}"')
