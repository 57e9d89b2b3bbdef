"""A warehouse directory whose `_owners` is closed to metlog: the denial is reported, and every row is stored."""

import ctypes
import hashlib

import pyarrow.parquet
import pytest
import requests
from metlog_process import Metlog, all_stored, free_port, until

PR_CAPBSET_DROP, CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH = 24, 1, 2
TOKEN = "the-token-of-all-hosts-0123456789"


def obey_permissions():
    """Takes from root the right to ignore files' permissions. For other users the calls fail, and are not needed."""
    for capability in CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH:
        ctypes.CDLL(None).prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)


@pytest.fixture
def start(binary, tmp_path):
    """Starts a listener of this name on the test's warehouse, or restarts it."""
    started = []

    def start(name, **options):
        (folder := tmp_path / name).mkdir(exist_ok=True)
        port = free_port()
        options |= {"name": name, "command": "listen", "roll": "100ms", "warehouse": tmp_path / "warehouse"}
        options |= {"listener": f'http = "127.0.0.1:{port}"\n', "before_exec": obey_permissions}
        started.append(metlog := Metlog(binary, folder, **options))
        metlog.url = f"http://127.0.0.1:{port}"
        return metlog

    yield start
    for metlog in started:
        metlog.kill()
    (tmp_path / "warehouse/_owners").chmod(0o755)
    set_modes(tmp_path / "warehouse/_owners", 0o755)


def set_modes(directory, mode):
    for inner in directory.iterdir():
        if inner.is_dir():
            inner.chmod(0o755)
            set_modes(inner, mode)
    directory.chmod(mode)


def store(metlog, payload):
    assert requests.post(f"{metlog.url}/api/messages", json={"type": "t", "payload": payload}, timeout=60).ok
    all_stored(metlog)


@pytest.mark.parametrize("mode", [0o555, 0o000], ids=["read-only", "closed"])
@pytest.mark.parametrize("has_gateway", [False, True], ids=["direct", "gateway"])
def test_a_denied_claim_is_reported_and_stalls_nothing(start, tmp_path, has_gateway, mode):
    options, gateway = {}, None
    if has_gateway:
        sha256 = hashlib.sha256(TOKEN.encode()).hexdigest()
        tokens = f'[[listener.gateway.tokens]]\nname = "all"\nsha256 = "{sha256}"\nhosts = ["*"]\n'
        gateway = start("gateway", extra=tokens)
        options = {"forward": f'gateways = ["{gateway.url}"]\ntoken = "{TOKEN}"\n'}
    # `granted` has claimed its name. `unclaimed` has a journal but no record of a claim, as after an early release.
    for name in "granted", "unclaimed":
        metlog = start(name, **options)
        store(metlog, f"{name} before")
        metlog.stop()
    (tmp_path / "unclaimed/data/owner.json").unlink()
    owners = tmp_path / "warehouse/_owners"
    for path in (owners / "unclaimed").iterdir():
        path.unlink()
    set_modes(owners, mode)

    for name in "granted", "new":
        metlog = start(name, **options)
        store(metlog, f"{name} after")
        if not gateway:
            problems = until("the denial is a problem", lambda metlog=metlog: metlog.health()["problems"])
            assert "in _owners/" in problems[0] and "Permission denied" in problems[0]
    assert "`new` cannot be claimed" in metlog.log() and "Permission denied" in metlog.log()
    store(metlog := start("unclaimed", **options), "unclaimed after")
    assert "`unclaimed` cannot be claimed" in metlog.log() and "Permission denied" in metlog.log()
    if gateway:
        assert 'refused_total{reason="denied"} 0' not in gateway.get("/metrics").decode()
        assert "denies the claim" in gateway.log()

    has_own_name = {}
    for path in tmp_path.glob("warehouse/messages/*/*/*.parquet"):
        for payload in pyarrow.parquet.ParquetFile(path).read()["payload"].to_pylist():
            assert payload not in has_own_name
            has_own_name[payload] = path.name.startswith(payload.split()[0] + "-")
    expected = {"granted before": True, "granted after": True, "unclaimed before": True}
    assert has_own_name == expected | {"unclaimed after": False, "new after": False}
