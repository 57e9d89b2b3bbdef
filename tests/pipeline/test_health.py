"""Health, status and rates tell the truth about a listener in trouble."""

import json
import shutil
import signal
import socket
import subprocess
import time
from collections import Counter

import clock
import pytest
import requests
from metlog_process import Carbon, Receiver, all_stored, free_port, until
from reloading import command, reload

DAY = 86_400
MESSAGE = json.dumps({"type": "t", "logger": "shop", "payload": "x" * 50_000})


def status(metlog, *options):
    return command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}", *options)


def test_drops_fail_status_after_they_have_ended(start_metlog):
    receiver = Receiver()
    receiver.away = True
    limits = {"parquet": 'roll_bytes = "1MiB"\n', "extra": '[journal]\nbudget = "4MiB"\n'}
    metlog = start_metlog(command="listen", receiver=receiver, roll="1s", **limits)
    until("it drops", lambda: metlog.send(metlog.metlog, [MESSAGE]) or metlog.ledger()["dropped"], 60)
    receiver.away = False
    until("it has recovered", lambda: not metlog.health()["problems"], 90)
    loss = f"{metlog.ledger()['dropped']} dropped"
    for done in status(metlog), status(metlog, "--since-start"):
        assert done.returncode == 1 and loss in done.stderr

    metlog.stop()
    metlog.start()
    assert loss in status(metlog).stderr
    done = status(metlog, "--since-start")
    assert done.returncode == 0 and loss in done.stdout, done.stderr


@pytest.mark.parametrize("deleted", ["data", "data/journal"])
def test_without_its_directory_it_acknowledges_nothing(start_metlog, deleted):
    port = free_port()
    metlog = start_metlog(command="listen", listener=f'http = "127.0.0.1:{port}"\n', roll="1h")

    def post():
        return requests.post(f"http://127.0.0.1:{port}/api/messages", MESSAGE, timeout=60).status_code

    assert post() == 200
    directory = metlog.folder / deleted
    until("it is deleted", lambda: shutil.rmtree(directory, ignore_errors=True) or not directory.exists())
    until("health fails", lambda: not metlog.health()["ok"])
    assert "deleted or moved" in metlog.health()["problems"][0]
    (metlog.folder / "data/journal").mkdir(parents=True)
    assert post() == 503
    metlog.send(metlog.metlog, [MESSAGE])
    until("the datagram is counted", lambda: metlog.ledger()["dropped"] == 1)
    assert not metlog.health()["ok"]
    metlog.process.terminate()
    metlog.process.wait(60)
    assert list(metlog.folder.glob("warehouse/messages/**/*.parquet")), "the row in memory is saved"


def test_a_directory_that_is_moved_back_has_lost_nothing(start_metlog):
    metlog = start_metlog(command="listen", roll="1h")
    away = (metlog.folder / "data").rename(metlog.folder / "away")
    until("health fails", lambda: not metlog.health()["ok"])
    metlog.send(metlog.metlog, [MESSAGE])
    until("it is accepted", lambda: metlog.ledger()["held"] == 1)
    away.rename(metlog.folder / "data")
    until("health passes", lambda: metlog.health()["ok"])
    metlog.stop()
    assert "= 1 stored" in metlog.log()


def issue_certificate(directory, first_day, last_day):
    """Writes a certificate that is valid between these days from now, and returns its end."""
    (directory / "index").write_text("")
    (directory / "ca.cnf").write_text(
        "[ca]\ndefault_ca = own\n[own]\ndatabase = index\nnew_certs_dir = .\nserial = serial\ndefault_md = sha256\n"
        "policy = names\nx509_extensions = more\n[names]\ncommonName = supplied\n[more]\nbasicConstraints = CA:FALSE\n"
    )
    times = [int(clock.now()) + days * DAY for days in (first_day, last_day)]
    start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(at)) for at in times)
    request = "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=metlog -keyout key.pem -out csr"
    sign = "ca -batch -config ca.cnf -selfsign -rand_serial -notext -keyfile key.pem -in csr -out cert.pem"
    for arguments in request, f"{sign} -startdate {start} -enddate {end}":
        subprocess.run(["openssl", *arguments.split()], cwd=directory, check=True, capture_output=True)
    return times[1]


def test_a_certificate_is_reported_before_and_after_it_expires(start_metlog, tmp_path):
    issue_certificate(tmp_path, -9, -1)
    tls = f'[listener.tls]\ncertificate = "{tmp_path}/cert.pem"\nkey = "{tmp_path}/key.pem"\n'
    metlog = start_metlog(command="listen", listener=f'http = "127.0.0.1:{free_port()}"\n', extra=tls)
    until("it is logged", lambda: "listener.tls: the certificate expired" in metlog.log())
    for days, kinds, said in [
        ((-9, -1), ["problems"], "expired at"),
        ((1, 90), ["problems"], "not valid before"),
        ((-80, 13), ["warnings"], "expires at"),
        ((-1, 15), [], ""),
        ((-1, 20_000), [], ""),
    ]:
        end = issue_certificate(tmp_path, *days)
        reload(metlog)
        health = metlog.health()
        assert [kind for kind in health if "certificate" in str(health[kind])] == kinds and said in str(health)
        assert f'_expiry_timestamp_seconds{{setting="listener.tls"}} {end}\n' in metlog.get("/metrics").decode()
        check = command(metlog, "check", "--online", "--config", str(metlog.config))
        assert check.returncode == status(metlog).returncode == (kinds == ["problems"]) and said in check.stderr


def test_values_keep_their_windows_across_a_pause(start_metlog, tmp_path):
    carbon, path = Carbon(), str(tmp_path / "statsd.sock")
    metlog = start_metlog(command="listen", carbon=carbon, listener=f'workers = 2\nstatsd_unix = "{path}"\n')
    expected = Counter()
    unsure = 0
    metlog.process.send_signal(signal.SIGSTOP)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as local:
        for turn in range(40):
            began = clock.now()
            if turn % 8:
                metlog.send(metlog.statsd, ["hits:1|c"])
            else:
                local.sendto(b"hits:1|c", path)
            expected[int(began) + 1] += 1
            # A value on the edge between two windows may be in either.
            unsure += int(began - 0.01) != int(clock.now() + 0.01)
            time.sleep(0.1)
    metlog.process.send_signal(signal.SIGCONT)

    def rates():
        return Counter({at: value for (name, at), value in carbon.last().items() if name == "stats.counters.hits.rate"})

    until("carbon has all", lambda: rates().total() == 40)
    assert (rates() - expected).total() <= unsure, (rates(), expected)
    all_stored(metlog)
