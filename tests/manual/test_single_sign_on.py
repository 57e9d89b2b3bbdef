"""The manual's single sign-on, through a real nginx: groups choose a user's role and loggers."""

import json
import re
import subprocess

import requests
from http_stub import Stub
from manual_reader import ROOT
from metlog_process import free_port, until
from s3_server import responds

GROUPS = {"ann": "shop", "bob": "staff, shop,mail", "cy": "sre,shop", "dee": "staff", "eve": "", "jo": "sre"}


def log_in(request):
    """As oauth2-proxy's /oauth2/auth does."""
    user = request.headers.get("Cookie", "").removeprefix("user=")
    if user not in GROUPS:
        return 401, {}, b""
    return 202, {"X-Auth-Request-User": user, "X-Auth-Request-Groups": GROUPS[user]}, b""


def test_groups_choose_role_and_loggers(start_metlog, binary, conda_program, tmp_path):
    section = (ROOT / "docs/reference/security.md").read_text().partition("## Single sign-on")[2]
    settings, site = (re.search(rf"```{kind}\n(.*?)```", section, re.DOTALL)[1] for kind in ("toml", "nginx"))
    metlog, port = start_metlog(extra=settings + '[[access.users]]\nname = "jo"\nloggers = ["mail"]\n'), free_port()
    metlog.headers = {"X-Forwarded-User": "cy", "X-Forwarded-Groups": "sre"}
    metlog.send(metlog.metlog, [json.dumps({"type": "t", "logger": name}) for name in ("shop", "mail", "bank")])
    until("the messages arrive", lambda: metlog.ledger()["received"] == 3)

    def request(user, path, form=None, **headers):
        method, url = "POST" if form else "GET", f"http://127.0.0.1:{port}{path}"
        headers["Cookie"] = f"user={user}"
        return requests.request(method, url, data=form, headers=headers, allow_redirects=False, timeout=60)

    def sees(user, **headers):
        rows = request(user, "/api/sql?query=select+logger+from+messages+order+by+1", **headers).json()
        return request(user, "/api/user", **headers).json()["role"], [row["logger"] for row in rows]

    with Stub(log_in) as provider:
        site = site.replace("127.0.0.1:4180", provider.address).replace(":5580", f":{metlog.http}")
        paths = " ".join(f"{name}_temp_path {name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        http = f"{paths} access_log off; server {{ listen 127.0.0.1:{port}; {site} }}"
        (tmp_path / "nginx.conf").write_text(f"user root; daemon off; pid nginx.pid; events {{}} http {{ {http} }}")
        command = [conda_program("nginx", "nginx"), "-p", tmp_path, "-c", tmp_path / "nginx.conf", "-e", "stderr"]
        with subprocess.Popen(command) as nginx:
            try:
                until("nginx listens", lambda: responds(f"http://127.0.0.1:{port}/health"), 60)
                assert sees("ann") == ("editor", ["shop"])
                assert sees("bob") == ("editor", ["mail", "shop"])
                assert sees("cy") == ("admin", ["bank", "mail", "shop"])
                assert sees("jo") == ("reader", ["mail"]), "a listed user's own entry wins"
                own = {"X-Forwarded-Groups": "sre"}
                assert sees("ann", **own) == ("editor", ["shop"])
                refused = [request(user, "/api/user", **own).status_code for user in ("dee", "eve", "nobody")]
                assert refused == [403, 403, 401]

                rule = {"action": "save", "title": "All", "alert.threshold": "0", "alert.every": "1s"}
                rule["sql"] = "select logger, count(*) as n from messages group by 1"
                assert request("ann", "/alerts/new", rule).status_code == 303
                alerts = until("it fires", lambda: [it for it in rules(metlog) if it["alerts"]], 60)[0]["alerts"]
                assert [alert["labels"] for alert in alerts] == [{"logger": "shop"}]

                metlog.config.write_text(metlog.config.read_text().replace('name = "shop"', 'name = "former"'))
                subprocess.run([binary, "reload", "--config", metlog.config], check=True)
                assert request("ann", "/api/user").status_code == 403
                assert sees("bob") == ("reader", ["mail"])
            finally:
                nginx.terminate()


def rules(metlog):
    return json.loads(metlog.get("/api/alerts"))["rules"]


def test_groups_count_only_from_a_trusted_proxy_and_with_a_user(start_metlog):
    groups = '[[access.groups]]\nname = "sre"\nrole = "admin"\n'
    for proxy, user, status in [("192.0.2.1", "ann", 401), ("127.0.0.1", None, 401), ("127.0.0.1", "", 403)]:
        metlog = start_metlog(command="listen", extra=f'[access]\ntrusted_proxies = ["{proxy}"]\n{groups}')
        headers = {"X-Forwarded-User": user, "X-Forwarded-Groups": "sre"}
        response = requests.get(f"http://127.0.0.1:{metlog.http}/api/ledger", headers=headers, timeout=60)
        metlog.kill()
        assert response.status_code == status
