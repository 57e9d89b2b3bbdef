"""The manual's sub-path, through a real nginx with its defaults: the web UI in a browser, and `--server`."""

import json
import re
import subprocess
from pathlib import Path

import pytest
import requests
from manual_reader import ROOT
from metlog_process import free_port, until
from reloading import command, token
from s3_server import responds

PASSWORD = "a made-up password"
SECTION = (ROOT / "docs/reference/security.md").read_text().partition("## Under a sub-path")[2]
SETTINGS, SITE = (re.search(rf"```{kind}\n(.*?)```", SECTION, re.DOTALL)[1] for kind in ("toml", "nginx"))


# With a slash after the server's address, nginx takes the sub-path off.
@pytest.fixture(params=["", "/"], ids=["passed-on", "taken-off"])
def proxied(request, start_metlog, binary, conda_program, tmp_path):
    port = free_port()
    intake = free_port()
    settings = SETTINGS.replace("https://tools.example.org", f"http://127.0.0.1:{port}")
    user = '[[access.users]]\nname = "ann"\n' + subprocess.check_output([binary, "password"], input=PASSWORD, text=True)
    extra = settings + user + token("access", "all")
    metlog = start_metlog(listener=f'http = "127.0.0.1:{intake}"\n', extra=extra, token="all")
    metlog.url = f"http://127.0.0.1:{port}/metlog"
    metlog.intake = f"http://127.0.0.1:{intake}/api/messages"
    message = {"type": "t", "logger": "shop", "severity": 3, "payload": "failed", "fields": {"path": "/cart"}}
    requests.post(metlog.intake, json=message, timeout=60).raise_for_status()

    site = SITE.replace(":5580", f":{metlog.http}{request.param}")
    paths = " ".join(f"{name}_temp_path {name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    http = f"{paths} access_log off; server {{ listen 127.0.0.1:{port}; {site} }}"
    (tmp_path / "nginx.conf").write_text(f"user root; daemon off; pid nginx.pid; events {{}} http {{ {http} }}")
    arguments = ["-p", tmp_path, "-c", tmp_path / "nginx.conf", "-e", "stderr"]
    with subprocess.Popen([conda_program("nginx", "nginx"), *arguments]) as nginx:
        try:
            until("nginx listens", lambda: responds(f"{metlog.url}/health"), 60)
            yield metlog
        finally:
            nginx.terminate()


def test_the_web_ui_stays_under_its_path_and_a_link_keeps_the_session(proxied, node_modules):
    script = ["node", Path(__file__).with_name("sub_path.mjs"), node_modules("browser")]
    seen = json.loads(subprocess.check_output([*script, proxied.url, PASSWORD, proxied.intake], text=True))
    assert seen["astray"] == []
    assert {"/metlog/messages", "/metlog/traces", "/metlog/alerts"} <= set(seen["visited"])
    assert (seen["afterLink"], seen["afterLogout"]) == ("/metlog/messages", "/metlog/login")
    assert not [name for name in seen["cookies"] if "session" in name]


def test_commands_take_the_public_url_the_servers_own_and_that_of_a_page(proxied):
    own = f"http://127.0.0.1:{proxied.http}"
    for server in [proxied.url, f"{proxied.url}/", own, f"{own}/metlog", f"{own}/overview"]:
        options = ["--server", server, "--access-token", "all"]
        done = command(proxied, "query", *options, "--format", "csv", "select payload from messages")
        assert done.stdout.split() == ["payload", "failed"], (server, done.stderr)
        assert command(proxied, "status", *options).returncode == 0, server


def test_a_sub_path_that_hides_a_route_is_refused(start_metlog):
    with pytest.raises(AssertionError, match="web.url: the path would hide the route /metrics"):
        start_metlog(extra='[web]\nurl = "https://tools.example.org/metrics"\n')
