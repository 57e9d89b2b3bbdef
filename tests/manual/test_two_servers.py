"""The guide's pair of servers behind a real nginx: one loses its bucket, and one is killed."""

import contextlib
import re
import subprocess

import pytest
import requests
from graphite_server import serving
from manual_reader import ROOT
from metlog_process import free_port, until
from stub_store import RemoteMetlog, StubStore

GUIDE = ROOT / "docs" / "guides/two-servers.md"


class Pair:
    """Each server has a key of its own, so that the store can refuse one of them."""

    def __init__(self, stack, binary, directories):
        self.refused = set()
        self.store = stack.enter_context(StubStore("s3", self.refuse))
        with RemoteMetlog(binary, directories.mktemp("host"), self.store.url, self.store.options()) as host:
            host.store("hello", 0)
            host.stop()
        password = subprocess.check_output([binary, "password"], input="secret\n", text=True)
        settings = {"command": "serve", "extra": f'[[access.users]]\nname = "ann"\n{password}'}
        self.servers = []
        for key in ("first-key", "second-key"):
            options = self.store.options() | {"access_key_id": key}
            server = RemoteMetlog(binary, directories.mktemp(key), self.store.url, options, **settings)
            self.servers.append(stack.enter_context(server))

    def refuse(self, request):
        if any(key in request.headers["Authorization"] for key in self.refused):
            return 403, {}, b"AccessDenied"
        return None

    def statuses(self, path, cookies=None):
        return [ask(server.http, path, cookies).status_code for server in self.servers]


@pytest.fixture
def pair(binary, tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield Pair(stack, binary, tmp_path_factory)


def ask(port, path, cookies=None, **body):
    origin = f"http://127.0.0.1:{port}"
    options = {"cookies": cookies, "headers": {"Origin": origin}, "allow_redirects": False, "timeout": 120}
    return requests.request("POST" if body else "GET", origin + path, **options, **body)


def log_in(port):
    response = ask(port, "/login", data={"user": "ann", "password": "secret"})
    assert response.status_code == 303
    return response.cookies.get_dict()


def test_nginx_hides_a_server_without_its_bucket_and_a_killed_one(pair, binary, conda_program, tmp_path):
    first, second = pair.servers
    port = free_port()
    moved = {"8080": port, "8081": free_port(), "8082": free_port()}
    moved |= {"10.0.0.1:5580": f"127.0.0.1:{first.http}", "10.0.0.2:5580": f"127.0.0.1:{second.http}"}
    site = re.search(r"```nginx\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    site = re.sub("|".join(moved), lambda found: str(moved[found[0]]), site)
    assert set(re.findall(r"\d+\.\d+\.\d+\.\d+", site)) == {"127.0.0.1"}
    paths = " ".join(f"{name}_temp_path {name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    http = f"{paths} access_log off; {site}"
    (tmp_path / "nginx.conf").write_text(f"user root; daemon off; pid nginx.pid; events {{}} http {{ {http} }}")
    nginx = [conda_program("nginx", "nginx"), "-p", tmp_path, "-c", tmp_path / "nginx.conf", "-e", "stderr"]

    def check_answers():
        for _ in range(4):
            response = ask(port, "/api/sql", cookies, json={"query": "select payload from messages"})
            assert response.ok and "metlog-partial" not in response.headers, response.text
            assert response.json() == [{"payload": "hello"}]

    with serving(nginx, port, tmp_path):
        cookies = log_in(port)
        check_answers()
        pair.refused = {"first-key"}
        until("one is not ready", lambda: pair.statuses("/health/ready") == [503, 200])
        assert ask(first.http, "/health/ready").json() == {"ok": False, "problems": []}
        assert "the warehouse cannot be read" in ask(first.http, "/health/ready", cookies).text
        probes = [[binary, "health", "--ready", "--server", f"127.0.0.1:{it.http}"] for it in pair.servers]
        assert [subprocess.run(probe, check=False).returncode for probe in probes] == [1, 0]
        check_answers()
        pair.refused = set()
        until("both are ready", lambda: pair.statuses("/health/ready") == [200, 200])
        second.kill()
        check_answers()


def test_a_login_holds_on_both_servers_until_the_logout(pair):
    first, second = pair.servers
    expired = "warehouse/.sessions/1000-00"
    pair.store.put(expired, b"")
    ended, kept = log_in(first.http), log_in(first.http)
    assert pair.statuses("/api/user", ended) == [200, 200]
    ask(second.http, "/logout", ended, data="")
    assert pair.statuses("/api/user", ended) == [401, 401]
    until("expired sessions are deleted", lambda: expired not in pair.store.objects)
    first.kill()
    first.start()
    assert (pair.statuses("/api/user", kept), pair.statuses("/api/user", ended)) == ([200, 200], [401, 401])
    cut_short = {name: value[:-2] for name, value in kept.items()}
    assert pair.statuses("/api/user", cut_short) == [401, 401]

    pair.refused = {"first-key"}
    assert pair.statuses("/api/user", kept) == [200, 200]
    assert pair.statuses("/api/user", log_in(first.http)) == [200, 401]
    ask(first.http, "/logout", kept, data="")
    assert ask(first.http, "/api/user", kept).status_code == 401
    pair.refused = set()
    until("the logout reaches the other", lambda: pair.statuses("/api/user", kept) == [401, 401], 60)
