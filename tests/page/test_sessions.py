"""Browsers log in only by the form, and programs still can by Basic authentication."""

import contextlib
import subprocess
import urllib.request

import pytest
import requests
from metlog_process import Metlog, until
from reloading import token
from web_pages import PostedForm, text

PASSWORD = "made up"
AGENT = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"}
# Over plain HTTP, a browser sends no `Sec-Fetch-…` to a host other than localhost.
PLAIN_PAGE = AGENT | {"Accept": "text/html,*/*"}
PAGE = PLAIN_PAGE | {"Sec-Fetch-Mode": "navigate", "Sec-Fetch-Site": "same-origin"}
SCRIPT = {"Sec-Fetch-Mode": "cors", "Sec-Fetch-Site": "same-origin"}
AL = ("al", PASSWORD)


@pytest.fixture
def access(binary):
    line = subprocess.check_output([binary, "password"], input=f"{PASSWORD}\n", text=True)
    access = token("access", "root", 'role = "admin"')
    for name, team in [("al", "shop"), ("bob", "mail")]:
        access += f'[[access.groups]]\nname = "{team}"\nrole = "editor"\nloggers = ["{team}"]\n'
        access += f'[[access.users]]\nname = "{name}"\ngroups = ["{team}"]\n{line}'
    return access


@pytest.fixture
def site(start_metlog, access):
    return f"http://127.0.0.1:{start_metlog(extra=access, token='root').http}"


def ask(address, headers, form=None, **options):
    method = "GET" if form is None else "POST"
    return requests.request(method, address, data=form, headers=headers, allow_redirects=False, timeout=60, **options)


def test_a_browser_gets_no_basic_challenge(site):
    for headers in [PAGE, PLAIN_PAGE, AGENT | SCRIPT, AGENT]:
        for options in [{}, {"cookies": {"metlog_session": "over"}}, {"auth": ("al", "wrong")}]:
            for form in [None, {"action": "save"}]:
                response = ask(f"{site}/dashboards/-/new", headers, form, **options)
                assert "Basic" not in response.headers.get("WWW-Authenticate", "")
                if headers in [PAGE, PLAIN_PAGE]:
                    assert response.headers["Location"].startswith("/login")
                else:
                    assert response.status_code == 401


@pytest.mark.parametrize("page", [PAGE, PLAIN_PAGE])
def test_the_cookie_decides_in_a_browser_that_remembers_a_password(site, page):
    cookies = ask(f"{site}/login", page, {"user": "bob", "password": PASSWORD}, auth=AL).cookies
    for headers in [page, AGENT | SCRIPT, {}]:
        user = ask(f"{site}/api/user", headers, auth=AL, cookies=cookies).json()
        assert user == {"user": "bob", "role": "editor", "loggers": ["mail"]}
    assert "Log out" in ask(f"{site}/dashboards", page, auth=AL, cookies=cookies).text

    assert ask(f"{site}/logout", page, {}, auth=AL, cookies=cookies).status_code == 303
    for kept in [cookies, None]:
        assert ask(f"{site}/dashboards", page, auth=AL, cookies=kept).headers["Location"].startswith("/login")
        assert 'type="password"' in ask(f"{site}/login", page, auth=AL, cookies=kept).text
        # A tab that is still open refreshes itself.
        for script in [SCRIPT, {"Referer": f"{site}/dashboards"}]:
            assert ask(f"{site}/dashboards", AGENT | script, auth=AL, cookies=kept).status_code == 401


def test_programs_use_basic_authentication(site):
    # Grafana passes on the headers of the browser's request.
    for headers in [{}, AGENT, {"Accept": "text/html"}, SCRIPT | {"User-Agent": "Grafana/12.0.0"}]:
        assert ask(f"{site}/api/user", headers, auth=AL).json()["loggers"] == ["shop"]
    assert ask(f"{site}/prometheus/api/v1/query", AGENT | SCRIPT, {"query": "1"}, auth=AL).ok

    # These send the password only after a challenge.
    passwords = urllib.request.HTTPPasswordMgrWithDefaultRealm()
    passwords.add_password(None, site, *AL)
    opener = urllib.request.build_opener(urllib.request.HTTPBasicAuthHandler(passwords))
    for headers in [{}, {"User-Agent": "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.5.0"}]:
        with opener.open(urllib.request.Request(f"{site}/api/user", headers=headers), timeout=60) as response:
            assert b'"al"' in response.read()


@pytest.fixture
def tls_sites(binary, access, tmp_path):
    """Two servers of one warehouse that speak TLS, and their certificate."""
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=metlog", *extensions]
    subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    extra = f'{access}[access.tls]\ncertificate = "{certificate}"\nkey = "{key}"\n'

    class OverTls(Metlog):
        def get(self, path):
            return ask(f"https://127.0.0.1:{self.http}{path}", {}, verify=str(certificate)).content

    with contextlib.ExitStack() as running:
        sites = []
        for name in ["one", "two"]:
            (tmp_path / name).mkdir()
            metlog = OverTls(binary, tmp_path / name, name=name, warehouse=tmp_path / "warehouse", extra=extra)
            running.callback(metlog.kill)
            sites.append(f"https://127.0.0.1:{metlog.http}")
        yield *sites, str(certificate)


def test_a_session_over_tls_holds_and_ends_on_every_server(tls_sites):
    one, two, certificate = tls_sites

    def visit(address, cookies, form=None):
        return ask(address, PAGE, form, cookies=cookies, verify=certificate)

    login = visit(f"{one}/login", None, {"user": "al", "password": PASSWORD})
    pair, *attributes = login.headers["Set-Cookie"].split("; ")
    name, _, session = pair.partition("=")
    assert name == "__Host-metlog" and {"Secure", "HttpOnly", "Path=/", "SameSite=Lax"} <= set(attributes)
    cookies = {name: session}
    # Whoever can answer a request over plain HTTP can set a cookie without that prefix.
    assert visit(f"{two}/dashboards", {"metlog_session": session}).headers["Location"].startswith("/login")

    new = "/dashboards/-/new"
    form = dict(PostedForm(visit(two + new, cookies).text).fields) | {"title": "Shop", "action": "save"}
    [path] = {visit(site + new, cookies, form).headers["Location"].split("?")[0] for site in [one, two]}
    visit(f"{two}{path}/edit", cookies, form | {"version": "1", "title": "Whole shop"})
    assert "Version 1 , by al, " in text(visit(f"{one}{path}/edit", cookies).text)

    assert "Max-Age=0" in visit(f"{two}/logout", cookies, {}).headers["Set-Cookie"]
    until("the other server knows", lambda: visit(one + new, cookies).is_redirect)
    assert visit(one + new, cookies, form | {"title": "Late"}).headers["Location"] == "/login"
