"""The log names senders whose data is refused. It does not flood, or quote what privacy rules have not seen."""

import subprocess

import pytest
import requests
from metlog_process import free_port, until

PRIVACY = '[[privacy.rules]]\nfields = "email"\naction = "drop"\n'


@pytest.mark.parametrize("extra", ["", PRIVACY], ids=["plain", "privacy rules"])
def test_each_reason_is_logged_once(start_metlog, extra):
    port = free_port()
    metlog = start_metlog(command="listen", listener=f'otlp_http = "127.0.0.1:{port}"\n', extra=extra)
    for _ in range(3):
        for path, status in [("/v1/logs", 400), ("/ann@example.org", 404)]:
            response = requests.post(f"http://127.0.0.1:{port}{path}", json={"resourceLogs": "ann@"}, timeout=60)
            assert response.status_code == status
    assert metlog.ledger()["rejected_by_reason"] == {"otlp_unreadable": 3, "misdirected": 3}
    unreadable, wrong_path = (line for line in metlog.log().splitlines() if "refused a request from 127.0.0.1" in line)
    assert "listener.otlp_http" in unreadable and "otlp_unreadable" in unreadable
    assert "the paths are /v1/traces" in wrong_path
    assert ("ann@" in metlog.log() + metlog.get("/api/rejected").decode()) == (not extra)


def test_a_client_that_is_wrong_about_tls_is_named(start_metlog, tmp_path):
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=metlog -keyout key -out cert"
    subprocess.run(["openssl", *request.split()], cwd=tmp_path, check=True, capture_output=True)
    plain, secure = free_port(), free_port()
    listener = f'otlp_grpc = "127.0.0.1:{plain}"\notlp_http = "127.0.0.1:{secure}"\n'
    tls = f'[listener.tls]\ncertificate = "{tmp_path}/cert"\nkey = "{tmp_path}/key"\nplain = ["otlp_grpc"]\n'
    metlog = start_metlog(command="listen", listener=listener, extra=tls)
    for url, warning in [
        (f"https://127.0.0.1:{plain}/v1/logs", "listener.otlp_grpc: a client uses TLS"),
        (f"http://127.0.0.1:{secure}/v1/logs", "listener.otlp_http: a client does not use TLS"),
    ]:
        with pytest.raises(requests.ConnectionError):
            requests.post(url, json={}, timeout=60)
        until(warning, lambda warning=warning: warning in metlog.log())
