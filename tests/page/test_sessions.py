"""Browsers log in only by the form, and programs still can by Basic authentication."""

import subprocess
import urllib.request

import pytest
import requests
from reloading import token

PASSWORD = "made up"
AGENT = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"}
# Over plain HTTP, a browser sends no `Sec-Fetch-…` to a host other than localhost.
PLAIN_PAGE = AGENT | {"Accept": "text/html,*/*"}
PAGE = PLAIN_PAGE | {"Sec-Fetch-Mode": "navigate", "Sec-Fetch-Site": "same-origin"}
SCRIPT = {"Sec-Fetch-Mode": "cors", "Sec-Fetch-Site": "same-origin"}
AL = ("al", PASSWORD)


@pytest.fixture
def site(start_metlog, binary):
    line = subprocess.check_output([binary, "password"], input=f"{PASSWORD}\n", text=True)
    access = token("access", "root", 'role = "admin"')
    for name, team in [("al", "shop"), ("bob", "mail")]:
        access += f'[[access.groups]]\nname = "{team}"\nrole = "editor"\nloggers = ["{team}"]\n'
        access += f'[[access.users]]\nname = "{name}"\ngroups = ["{team}"]\n{line}'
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
