"""The whole life of a warehouse on Azurite, Microsoft's emulator of Azure Blob Storage."""

import base64
import hmac
import http.client
import os
import subprocess
import urllib.parse

import pytest
import requests
from http_stub import Stub
from metlog_process import free_port, until
from s3_server import responds
from stub_store import RemoteMetlog

pytestmark = pytest.mark.full
ACCOUNT, KEY = "dummy", base64.b64encode(b"a dummy key for the emulator").decode()
SETTINGS = '[warehouse]\ncompactor = "none"\nretention = { messages = "2d" }\n'


def signature(permissions):
    """An account SAS token."""
    fields = {"sp": permissions, "ss": "b", "srt": "sco", "st": "", "se": "2099-01-01T00:00:00Z", "sip": "", "spr": ""}
    fields["sv"] = "2019-12-12"
    signed = "\n".join([ACCOUNT, *fields.values(), ""])
    fields["sig"] = base64.b64encode(hmac.digest(base64.b64decode(KEY), signed.encode(), "sha256")).decode()
    return urllib.parse.urlencode({name: value for name, value in fields.items() if value})


@pytest.fixture(scope="module")
def azurite(node_modules, tmp_path_factory):
    """Its address."""
    port, directory = free_port(), tmp_path_factory.mktemp("azurite")
    command = [node_modules("azurite") / ".bin/azurite-blob", "--blobHost", "127.0.0.1", "--blobPort", str(port)]
    command += ["--inMemoryPersistence", "--disableTelemetry", "--silent"]
    environment = os.environ | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}"}
    with subprocess.Popen(command, env=environment, cwd=directory, stdout=subprocess.DEVNULL) as server:
        try:
            until("Azurite starts", lambda: responds(f"http://127.0.0.1:{port}"), 180)
            yield f"127.0.0.1:{port}"
        finally:
            server.kill()


@pytest.fixture
def container(azurite):
    name = f"logs{os.urandom(4).hex()}"
    requests.put(
        f"http://{azurite}/{ACCOUNT}/{name}?restype=container&{signature('cw')}", timeout=60
    ).raise_for_status()
    return name


def options(address, **credentials):
    return {"endpoint": f"http://{address}/{ACCOUNT}", "account_name": ACCOUNT, **credentials}


def without_batches(azurite):
    """Passes on all other requests."""

    def respond(request):
        if request.query.get("comp") == "batch":
            return 409, {}, b"FeatureNotSupported"
        connection = http.client.HTTPConnection(azurite, timeout=60)
        connection.request(request.method, request.target, request.body or None, dict(request.headers))
        with connection.getresponse() as response:
            headers = {name.lower(): value for name, value in response.getheaders()}
            headers.pop("transfer-encoding", None)
            content = response.read()
        connection.close()
        return response.status, headers, content

    return respond


# Azurite has no rule for a container's batch under an account SAS token, and responds to that with 500.
@pytest.mark.parametrize(
    ("credentials", "has_batches"),
    [({"account_key": KEY}, True), ({"account_key": KEY}, False), ({"sas_token": signature("rwdlac")}, False)],
    ids=["key", "key without batches", "sas without batches"],
)
def test_rows_are_stored_merged_expired_and_erased(binary, tmp_path, azurite, container, credentials, has_batches):
    with Stub(without_batches(azurite)) as proxy:
        settings = options(azurite if has_batches else proxy.address, **credentials)
        with RemoteMetlog(binary, tmp_path, f"az://{container}/warehouse", settings, extra=SETTINGS) as metlog:
            for payload, age in [("expired", 96), ("kept", 3), ("erased", 3)]:
                metlog.store(payload, age)
            erase = ["delete", "--table", "messages", "--where", "payload = 'erased'", "--yes"]
            listing = f"http://{azurite}/{ACCOUNT}/{container}?restype=container&comp=list&{signature('l')}"
            listings = []
            for command in (["check", "--online"], ["compact"], erase):
                code, output = metlog.run(*command)
                assert code == 0, output
                listings.append(requests.get(listing, timeout=60).text)
            until("only one row is left", lambda: metlog.sql("select payload from messages") == [{"payload": "kept"}])
    assert "warehouse/merged/messages/" in listings[1]
    assert "_probe" not in listings[2]


def test_token_that_may_not_delete_is_reported_without_its_signature(binary, tmp_path, azurite, container):
    token, url = signature("rwlac"), f"az://{container}/warehouse"
    with (
        Stub(without_batches(azurite)) as proxy,
        RemoteMetlog(binary, tmp_path, url, options(proxy.address, sas_token=token), extra=SETTINGS) as metlog,
    ):
        code, output = metlog.run("check", "--online")
        assert code == 1
        assert "objects cannot be deleted" in output
        assert "403 Forbidden" in output
        assert token.rpartition("sig=")[2] not in output + metlog.log()
