"""Real hosts that forward to real gateways, with faults between them: each row is stored once."""

import hashlib
import json
import random
import shutil
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections import Counter
from pathlib import Path

import backups
import clock
import pyarrow
import pyarrow.parquet
import pytest
from gateway_proxy import Proxy, SlowLink, request
from metlog_process import Carbon, Metlog, all_stored, balanced, free_port, until

HOSTS = ("web", "db")
FIXTURE = Path(__file__).parent / "fixtures/forward-v1/segment.zst"
ID = "0123456789ab"


def token(host):
    return f"SECRET-of-{host}-0123456789"


def bearer(host):
    return {"Authorization": f"Bearer {token(host)}"}


class Site:
    """Gateways on one warehouse, each with a proxy, and their hosts."""

    def __init__(self, binary, folder):
        self.binary, self.folder, self.warehouse = binary, folder, folder / "warehouse"
        self.processes, self.proxies = [], []

    def start(self, name, **options):
        folder, port = self.folder / f"{name}-{len(self.processes)}", free_port()
        folder.mkdir()
        options = {"command": "listen", "roll": "200ms", "flush": "200ms", "warehouse": self.warehouse, **options}
        process = Metlog(self.binary, folder, name=name, listener=f'http = "127.0.0.1:{port}"\n', **options)
        process.intake = port
        self.processes.append(process)
        return process

    def gateway(self, name="gateway", hosts=HOSTS, extra="", **options):
        for host in hosts:
            sha256 = hashlib.sha256(token(host).encode()).hexdigest()
            extra += f'[[listener.gateway.tokens]]\nname = "{host}"\nsha256 = "{sha256}"\nhosts = ["{host}"]\n'
        gateway = self.start(name, extra=extra, **options)
        gateway.proxy = Proxy(gateway.intake)
        self.proxies.append(gateway.proxy)
        return gateway

    def host(self, name, *gateways, token_of=None, urls=None, **options):
        urls = urls or [gateway.proxy.url for gateway in gateways]
        return self.start(
            name, forward=f'gateways = {json.dumps(urls)}\ntoken = "{token(token_of or name)}"\n', **options
        )

    def stored(self, table="messages", column="payload"):
        """The values of a column in the objects themselves, by the listener in their names."""
        values = {}
        for path in self.warehouse.glob(f"{table}/*/*/*.parquet"):
            if found := pyarrow.parquet.ParquetFile(path).read([column])[column].to_pylist():
                values.setdefault(path.name.split("-")[0], []).extend(found)
        return {listener: sorted(found) for listener, found in values.items()}


@pytest.fixture
def site(binary, tmp_path):
    site = Site(binary, tmp_path)
    yield site
    for process in site.processes:
        process.kill()
    for proxy in site.proxies:
        proxy.close()
    for process in site.processes:
        assert "SECRET" not in (process.folder / "metlog.log").read_text()


def send(host, *payloads, **more):
    body = json.dumps([{"type": "t", "payload": payload, **more} for payload in payloads])
    status, response = request(host.intake, "/api/messages", {}, body)
    assert (status, json.loads(response)["accepted"]) == (200, len(payloads))


def run(process, *arguments):
    return subprocess.run([process.binary, *arguments], capture_output=True, text=True, check=False, timeout=60)


def wait_for_problem(host, expected):
    until(expected, lambda: any(expected in problem for problem in host.health()["problems"]))
    status = run(host, "status", "--server", f"127.0.0.1:{host.http}")
    assert status.returncode == 1 and "SECRET" not in status.stdout + status.stderr
    return status.stdout


def listeners(server):
    return {row["name"]: row for row in json.loads(server.get("/api/fleet"))["listeners"]}


def query(server, sql):
    """The first column of the rows at hand, and why they are partial."""
    url = f"http://127.0.0.1:{server.http}/api/sql?" + urllib.parse.urlencode({"query": sql, "partial": "true"})
    with urllib.request.urlopen(url, timeout=90) as response:
        return [next(iter(row.values())) for row in json.load(response)], response.headers["metlog-partial"]


def unpack(envelope):
    label, content = pyarrow.input_stream(pyarrow.py_buffer(envelope), "zstd").read().split(b"\n", 1)
    return json.loads(label), content


def pack(label, content):
    return pyarrow.compress(json.dumps(label).encode() + b"\n" + content, "zstd", asbytes=True)


def test_each_row_is_stored_once_through_kills_and_faults(site):
    gateways = [site.gateway("one"), site.gateway("two", parquet='compression = "snappy"\nroll_bytes = "64KiB"\n')]
    hosts = {name: site.host(name, *gateways) for name in HOSTS}
    chance, sent, faults = random.Random(1), {name: [] for name in HOSTS}, Counter()
    # Successes in between keep the hosts' waits short.
    plan = [step for fault in Proxy.FAULTS for step in (fault, None, None)]
    turn, arrived = threading.Lock(), threading.Event()

    def fault():
        with turn:
            chosen = plan[faults.total() % len(plan)]
            faults[chosen] += 1
        arrived.set()
        return chosen

    for gateway in gateways:
        gateway.proxy.fault = fault
    for nth in range(24):
        for name, host in hosts.items():
            # Three hours make three objects, so that a kill can leave part of a segment.
            for hour in range(3):
                payloads = [f"{name} {nth} {hour} {row}" for row in range(50)]
                stamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(clock.now() - 3600 * hour))
                send(host, *payloads, timestamp=stamp)
                sent[name] += payloads
            received = host.ledger()["received"]
            host.send(host.statsd, ["hits:3|c"])
            until("the value arrives", lambda: host.ledger()["received"] > received)  # noqa: B023
        arrived.clear()
        assert arrived.wait(60)
        time.sleep(chance.uniform(0, 0.03))
        victim = site.processes[nth % 4]
        victim.kill()
        victim.start()
    for gateway in gateways:
        gateway.proxy.fault = lambda: None
    for host in hosts.values():
        all_stored(host)
    assert all(faults[fault] for fault in Proxy.FAULTS), faults
    bodies = [{body for *_, body in gateway.proxy.segments} for gateway in gateways]
    assert bodies[0] & bodies[1], "no segment was retried through the other gateway"

    def compact():
        done = run(gateways[0], "compact", "--config", str(gateways[0].config))
        assert done.returncode == 0, done.stderr

    expected = {name: sorted(payloads) for name, payloads in sent.items()}
    assert site.stored() == expected
    # Requests that the hosts gave up on arrive only after their rows are merged.
    compact()
    for delayed in gateways[0].proxy.delayed + gateways[1].proxy.delayed:
        label, _ = unpack(delayed[2])
        entries = site.warehouse.glob(f"_owners/.segments/{label['listener']}/[0-9]*")
        # On a slow machine the hosts get so far that the register has forgotten the oldest numbers.
        is_forgotten = max(int(entry.name.split("-")[0]) for entry in entries) > label["segment"] + 64
        assert request(gateways[1].intake, *delayed)[0] == (409 if is_forgotten else 200)
    compact()
    server = site.start("server", command="serve", extra='[fleet]\ntimeout = "30s"\n')
    total = len(sent["web"]) + 24
    until("the ledgers are announced", lambda: all(listeners(server)[it]["ledger"]["stored"] == total for it in HOSTS))
    assert query(server, "select payload from messages order by 1") == (expected["db"] + expected["web"], None)
    assert query(server, "select sum(count) from metrics where name = 'hits'") == ([2 * 24 * 3], None)
    for name, row in listeners(server).items():
        balanced(row["ledger"])
        assert row["ledger"]["received"] == row["ledger"]["stored"] == (total if name in HOSTS else 0)
    assert not any((host.folder / "data/warehouse").exists() for host in hosts.values())


def test_traces_are_found_whichever_gateways_stored_them(site):
    gateways, zipkin = [site.gateway("one"), site.gateway("two", command="up")], free_port()
    host = site.host("web", *gateways)
    host.stop()
    host.config.write_text(host.config.read_text().replace('zipkin = ""', f'zipkin = "127.0.0.1:{zipkin}"'))
    host.start()
    # More segments than the trace index merges at once.
    traces = [f"{nth + 1:032x}" for nth in range(18)]
    for nth, trace in enumerate(traces):
        gateways[nth % 2].proxy.answer, gateways[1 - nth % 2].proxy.answer = (502, b""), None
        span = {"traceId": trace, "id": "0" * 15 + "1", "name": "get", "timestamp": 1772600400000000, "duration": 1}
        assert request(zipkin, "/api/v2/spans", {"Content-Type": "application/json"}, json.dumps([span]))[0] == 202
        all_stored(host)
    assert list(site.warehouse.glob("trace_index/web-1-*"))
    assert site.stored("spans", "trace_id") == {"web": traces}
    indexed = [
        pyarrow.parquet.read_table(path)["trace_id"].to_pylist() for path in site.warehouse.glob("trace_index/*")
    ]
    assert sorted(trace for part in indexed for trace in part) == traces


def test_a_token_is_valid_only_for_its_own_name(site):
    gateway = site.gateway()
    owner = site.host("db", gateway)
    send(owner, "real")
    all_stored(owner)
    thief = site.host("db", gateway, token_of="web")
    send(thief, "forged")
    assert "not valid for the name `db`" in wait_for_problem(thief, "403")
    assert thief.ledger()["held"] == 1
    # Nor does it help to name the other host only inside the request.
    path, _, envelope = gateway.proxy.segments[0]
    path = path.replace("/db/", "/web/")
    report = json.dumps({"listener": "db", "overdue_seconds": 1, "stopped": True, "report": {}})
    assert request(gateway.intake, path, bearer("web"), envelope)[0] == 403
    assert request(gateway.intake, path.replace("segment", "report"), bearer("web"), report)[0] == 403
    owner.stop()
    assert request(gateway.intake, f"/api/forward/v1/web/{ID}/withdraw", bearer("web"), '{"listener": "db"}')[0] == 200
    assert json.loads((site.warehouse / "listeners/db.json").read_text())["ledger"]["stored"] == 1
    assert site.stored() == {"db": ["real"]}


def test_two_hosts_of_one_name_overwrite_nothing(site):
    gateways = [site.gateway("one"), site.gateway("two")]
    first, twin = (site.host("web", gateway) for gateway in gateways)
    # A listener with credentials claims its name in the same place.
    local = site.start("db")
    remote = site.host("db", *gateways)
    for host, payload in ((first, "first"), (twin, "twin"), (local, "local"), (remote, "remote")):
        send(host, payload)
        all_stored(host)
    twin_id, remote_id = (json.loads((it.folder / "data/owner.json").read_text())["id"] for it in (twin, remote))
    expected = {"web": ["first"], f"web.{twin_id}": ["twin"], "db": ["local"], f"db.{remote_id}": ["remote"]}
    assert site.stored() == expected
    label, content = unpack(gateways[1].proxy.segments[0][2])
    forged = pack({**label, "listener": "web"}, content)
    assert request(gateways[0].intake, f"/api/forward/v1/web/{twin_id}/segment", bearer("web"), forged)[0] == 409
    assert site.stored() == expected


def test_clones_of_a_host_keep_all_rows_once(site, tmp_path):
    gateway = site.gateway()
    first, clone = site.host("web", gateway, roll="1h"), site.host("web", gateway)
    send(first, "in the image")
    backups.back_up(first.folder / "data", tmp_path / "image")
    send(first, "after the image")
    first.stop()
    first.config.write_text(first.config.read_text().replace('"1h"', '"200ms"'))
    first.start()
    clone.kill()
    backups.restore(tmp_path / "image", clone.folder / "data", is_image=True)
    clone.start()
    for nth in range(3):
        for host, name in ((first, "first"), (clone, "clone")):
            send(host, f"{name} {nth}")
            all_stored(host)
    name = json.loads((clone.folder / "data/owner.json").read_text())["name"]
    assert site.stored() == {
        "web": ["after the image", "first 0", "first 1", "first 2", "in the image"],
        name: ["clone 0", "clone 1", "clone 2"],
    }
    until("both are announced", lambda: {"web", name} <= {it.stem for it in site.warehouse.glob("listeners/*.json")})


def test_a_reverted_host_reads_no_line_again(site, tmp_path):
    log = tmp_path / "app.log"
    host = site.host("web", site.gateway(), extra=f'[[listener.files]]\npaths = ["{log}"]\n')

    def stored():
        return sorted(line for lines in site.stored().values() for line in lines)

    def log_and_store(line):
        with log.open("a") as file:
            file.write(f"{line}\n")
        until(f"{line} is stored", lambda: line in stored())
        all_stored(host)

    log_and_store("a")
    host.stop()
    backups.back_up(host.folder / "data", tmp_path / "image")
    host.start()
    log_and_store("b")
    host.kill()
    backups.restore(tmp_path / "image", host.folder / "data", is_image=True)
    host.start()
    log_and_store("c")
    assert stored() == ["a", "b", "c"]


def test_check_names_each_gateway_that_is_unusable(site, tmp_path):
    good, other = site.gateway(), site.gateway("other", warehouse=tmp_path / "other")
    host = site.host("web", good, site.gateway("second"))
    text = host.config.read_text()

    def check(*urls):
        host.config.write_text(text.replace(f'"{good.proxy.url}"', ", ".join(map(json.dumps, (good.proxy.url, *urls)))))
        return run(host, "check", "--online", "--config", str(host.config))

    assert (done := check()).returncode == 0 and done.stdout.count("reachable and usable") == 3, done
    faults = {
        site.gateway("strict", hosts=["db"]).proxy.url: "403",
        f"http://127.0.0.1:{free_port()}": "error sending request",
        other.proxy.url: f"it has another warehouse than {good.proxy.url}",
    }
    done = check(*faults)
    assert done.returncode == 1 and all(f"{url}: {why}" in done.stderr for url, why in faults.items()), done
    assert f"gateway {good.proxy.url}: reachable" in done.stdout
    wait_for_problem(site.host("db", good, other), "another warehouse")


def test_a_gateway_warns_of_its_open_inputs(site):
    gateway = site.gateway()
    assert "[[listener.submit.tokens]]" in (gateway.folder / "metlog.log").read_text()
    assert "[[listener.submit.tokens]]" in run(gateway, "check", "--config", str(gateway.config)).stderr
    closed = site.gateway(extra=f'[[listener.submit.tokens]]\nname = "a"\nsha256 = "{"0" * 64}"\nloggers = ["a"]\n')
    assert "listener.submit" not in run(closed, "check", "--config", str(closed.config)).stderr
    for path in ("/api/messages", "/loki/api/v1/push", "/elasticsearch/_bulk", "/api/v1/write"):
        assert request(closed.intake, path, {}, "{}")[0] in (401, 403), path


@pytest.mark.parametrize(("rate", "timeout"), [(100_000, "1s"), (12_000, "2m")])
def test_a_slow_link_only_delays_a_segment(site, rate, timeout):
    """The segment takes longer than the host's `timeout`, or than a gateway allows any other request."""
    link = SlowLink(site.gateway().intake, rate)
    site.proxies.append(link)
    host = site.host("web", urls=[link.url], parquet=f'timeout = "{timeout}"\n')
    payloads = [random.Random(nth).randbytes(10_000).hex() for nth in range(40)]
    send(host, *payloads)
    until("it is stored", lambda: host.ledger()["stored"] == len(payloads), 180)
    assert site.stored() == {"web": sorted(payloads)}


def test_a_host_that_loses_its_claim_stores_nothing_under_that_name(site):
    host, owner = site.host("web", site.gateway()), site.warehouse / "_owners/web"
    shutil.rmtree(owner)
    send(host, "claimed again")
    all_stored(host)
    (owner / "owner.json").write_text(json.dumps({"id": ID}))
    send(host, "renamed")
    wait_for_problem(host, "restart to store under a unique name")
    host.kill()
    host.start()
    all_stored(host)
    own = json.loads((host.folder / "data/owner.json").read_text())["name"]
    assert site.stored() == {"web": ["claimed again"], own: ["renamed"]}


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (None, "it is not a gateway: upgrade it"),
        ((200, b"<html>Welcome</html>"), "not a gateway's response"),
        ((401, json.dumps({"error": {"message": f"no {token('web')}"}}).encode()), "401 Unauthorized: no ***"),
        ((422, b'{"error": {"kind": "undecodable", "message": "upgrade me"}}'), "upgrade me"),
    ],
)
def test_a_host_keeps_its_journal_and_says_why(site, answer, expected):
    gateway = site.gateway()
    host = site.host("web", gateway)
    # Without tokens, a listener responds as one of an earlier release does.
    gateway.proxy.port, gateway.proxy.answer = site.gateway("old", hosts=()).intake, answer
    send(host, "kept")
    assert expected in wait_for_problem(host, expected)
    until("it tries again", lambda: json.loads(host.get("/api/sinks"))["sinks"][0]["failures"] > 2)
    assert (host.ledger()["held"], site.stored()) == (1, {})
    gateway.proxy.port, gateway.proxy.answer = gateway.intake, None
    all_stored(host)
    assert site.stored() == {"web": ["kept"]}


def test_the_fleet_knows_when_a_host_is_behind(site):
    gateway = site.gateway(command="up")
    host, payloads = site.host("web", gateway), "select payload from messages order by 1"
    send(host, "a")
    all_stored(host)
    until("it is announced", lambda: listeners(gateway)["web"]["ledger"]["stored"] == 1)
    assert (listeners(gateway)["web"]["state"], query(gateway, payloads)) == ("isolated", (["a"], None))
    # Its reports still arrive.
    gateway.proxy.fault = lambda: "lose_request"
    send(host, "b")
    until("it is down", lambda: listeners(gateway)["web"]["state"] == "down", 60)
    rows, partial = query(gateway, payloads)
    assert rows == ["a"] and "web" in partial and listeners(gateway)["web"]["ledger"]["held"] == 1
    gateway.proxy.fault = lambda: None
    host.stop()
    assert (listeners(gateway)["web"]["state"], query(gateway, payloads)) == ("stopped", (["a", "b"], None))
    host.config.write_text(host.config.read_text().replace('"web"', '"db"').replace(token("web"), token("db")))
    host.start()
    until("its ledger is counted once", lambda: set(listeners(gateway)) == {"gateway", "db"})


def test_a_host_that_stays_behind_does_not_keep_results_partial(site):
    gateway = site.gateway(command="up", extra='[fleet]\ngone_after = "3s"\n')
    gateway.proxy.fault = lambda: "lose_request"
    send(site.host("web", gateway), "stuck")
    until(
        "it is gone",
        lambda: (row := listeners(gateway).get("web")) and row["state"] == "gone" and row["ledger"]["held"],
    )
    status = run(gateway, "status", "--fleet", "--server", f"127.0.0.1:{gateway.http}")
    assert status.returncode == 1 and "web is gone, and had 1 unstored message" in status.stdout
    assert query(gateway, "select payload from messages") == ([], None)


def test_damage_on_the_host_is_set_aside_and_the_rest_is_stored(site):
    gateway = site.gateway()
    host = site.host("web", gateway, roll="1h")
    gateway.proxy.answer = (502, b"")
    for payload in ("before", "DAMAGED", "after"):
        send(host, payload)
    # The first restart seals the segment, so that the second does not read it.
    host.kill()
    host.start()
    host.kill()
    (segment,) = (path for path in host.folder.glob("data/journal/*.mlj") if b"DAMAGED" in path.read_bytes())
    segment.write_bytes(segment.read_bytes().replace(b"DAMAGED", b"damaged"))
    gateway.proxy.answer = None
    host.start()
    ledger = until("it is delivered", lambda: (now := host.ledger())["held"] == 0 and now)
    assert (ledger["stored"], ledger["set_aside"], site.stored()) == (2, 1, {"web": ["after", "before"]})
    host.stop()
    kept = host.folder / "data/set_aside" / segment.name
    kept.write_bytes(kept.read_bytes().replace(b"damaged", b"DAMAGED"))
    recovered = run(host, "recover", "--config", str(host.config))
    assert recovered.returncode == 0, recovered.stdout + recovered.stderr
    host.start()
    all_stored(host)
    assert site.stored() == {"web": ["DAMAGED", "after", "before"]}


def test_what_no_gateway_will_ever_store_is_set_aside(site):
    gateway = site.gateway()
    host = site.host("web", gateway)
    gateway.proxy.answer = (422, b'{"error": {"kind": "unstorable", "message": "never"}}')
    send(host, "refused")
    until("it is set aside", lambda: host.ledger()["set_aside"] == 1)
    gateway.proxy.answer = None
    host.stop()
    assert run(host, "recover", "--config", str(host.config)).returncode == 0
    assert site.stored() == {"web": ["refused"]}


def test_records_that_an_older_release_set_aside_are_recovered(site):
    gateway = site.gateway()
    host = site.host("web", gateway, roll="1h", flush="5m")
    send(host, "newer")
    host.send(host.statsd, ["hits:3|c"])
    until("the value arrives", lambda: host.ledger()["received"] == 2)
    host.kill()
    # Such a file has the form of a segment, and its window is still open.
    (segment,) = (path for path in host.folder.glob("data/journal/*.mlj") if b"newer" in path.read_bytes())
    segment.rename(host.folder / f"data/set_aside/{segment.name}.newer")
    recovered = run(host, "recover", "--config", str(host.config))
    assert recovered.returncode == 0, recovered.stdout + recovered.stderr
    assert (site.stored(), site.stored("metrics", "count")) == ({"web.recovered": ["newer"]}, {"web.recovered": [3]})


def test_a_listener_becomes_a_forwarding_host_with_its_name_and_journal(site):
    gateway = site.gateway()
    # This sink keeps stored segments in the journal.
    host = site.start("web", extra=f'[sink.http]\nurl = "http://127.0.0.1:{free_port()}/{{uuid}}"\n')
    send(host, "direct")
    all_stored(host)
    host.kill()
    forward = f'[sink.forward]\ngateways = ["{gateway.proxy.url}"]\ntoken = "{token("web")}"\n'
    direct = host.config.read_text()
    host.config.write_text(direct.replace(f'[sink.parquet]\nurl = "file://{site.warehouse}"\n', forward))
    host.start()
    send(host, "forwarded")
    all_stored(host)
    assert (host.ledger()["stored"], site.stored()) == (2, {"web": ["direct", "forwarded"]})
    assert sum(unpack(body)[0]["messages"] for *_, body in gateway.proxy.segments) == 1
    assert "sink.forward: reachable" in run(host, "check", "--online", "--config", str(host.config)).stdout
    assert "has no warehouse" in run(host, "up", "--config", str(host.config)).stderr
    host.kill()
    host.config.write_text(direct)
    host.start()
    send(host, "direct again")
    all_stored(host)
    assert (host.ledger()["stored"], site.stored()) == (3, {"web": ["direct", "direct again", "forwarded"]})


def test_a_gateway_takes_version_1_and_refuses_bad_input(site):
    gateway = site.gateway(extra='[limits]\nmemory = "256MiB"\n')
    envelope, path = FIXTURE.read_bytes(), f"/api/forward/v1/web/{ID}"
    label, content = unpack(envelope)
    assert request(gateway.intake, f"{path}/claim", bearer("web"), '{"stored": "nothing"}')[0] == 200
    refusals = [
        (b"", 400, "damaged"),
        (b"not zstd", 400, "damaged"),
        (envelope[:-1], 400, "damaged"),
        (envelope[:-1] + bytes([envelope[-1] ^ 1]), 400, "checksum"),
        (pack(label, content + bytes(50 << 20)), 400, "longer than its label"),
        (pack({**label, "version": 2}, content), 400, "needs a newer gateway"),
        (pack({**label, "state_bytes": 1 << 40}, content), 400, "its state is longer"),
        (pack({**label, "bytes": 2**64 - 1}, content), 413, "more than 128 MiB"),
        (pack({**label, "listener": "../web"}, content), 403, "not valid for the name"),
        (pack({**label, "messages": 4}, content), 422, "reads 3 messages where the host counted 4"),
        (pack(label, bytes(len(content))), 422, "cannot read the segment"),
    ]
    for body, status, expected in refusals:
        response = request(gateway.intake, f"{path}/segment", bearer("web"), body)
        assert response[0] == status and expected in response[1].decode(), (expected, response)
    # These are refused before their body has arrived.
    announced = {"Content-Length": str(1 << 30)}
    assert request(gateway.intake, f"{path}/segment", {**announced, **bearer("web")}, None)[0] == 413
    assert request(gateway.intake, f"{path}/segment", announced, None)[0] == 403
    assert site.stored() == {}
    assert request(gateway.intake, f"{path}/segment", bearer("web"), envelope) == (200, b'{"stored":3}')
    assert (site.stored(), site.stored("metrics", "count")) == ({"web": ["one", "two"]}, {"web": [3]})
    metrics = gateway.get("/metrics").decode().splitlines()
    for line in ("segments_total 1", "messages_total 3", 'refused_total{reason="too_large"} 2'):
        assert f"metlog_gateway_{line}" in metrics
    assert 'metlog_memory_used_bytes{use="requests"} 0' in metrics


def test_a_segment_whose_rows_outgrow_a_gateway_waits_for_a_larger_one(site):
    gateway = site.gateway(extra='[limits]\nmemory = "256MiB"\n')
    host = site.host("web", gateway, roll="1h", parquet='roll_bytes = "64MiB"\n')
    for _ in range(3):
        send(host, *["x" * 50_000] * 320)
    host.kill()
    host.start()
    wait_for_problem(host, "half of this gateway's limits.memory")
    assert (host.ledger()["held"], site.stored(column="type")) == (960, {})
    gateway.stop()
    gateway.config.write_text(gateway.config.read_text().replace("256MiB", "1GiB"))
    gateway.start()
    all_stored(host)
    assert site.stored(column="type") == {"web": ["t"] * 960}


def test_a_gateway_must_prove_its_identity_over_tls(site, tmp_path):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=metlog", *extensions]
    subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    gateway = site.gateway(extra=f'[listener.tls]\ncertificate = "{certificate}"\nkey = "{key}"\n')
    urls = [f"https://127.0.0.1:{gateway.intake}"]
    trusting = site.host("web", urls=urls, environment={"SSL_CERT_FILE": str(certificate)})
    wary = site.host("db", urls=urls)
    send(trusting, "encrypted")
    send(wary, "kept")
    all_stored(trusting)
    wait_for_problem(wary, "certificate")
    assert site.stored() == {"web": ["encrypted"]}


def test_an_authoritys_certificate_on_a_gateway_is_explained(site, tmp_path):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=metlog"]
    subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    gateway = site.gateway(extra=f'[listener.tls]\ncertificate = "{certificate}"\nkey = "{key}"\n')
    urls = [f"https://127.0.0.1:{gateway.intake}"]
    wait_for_problem(site.host("web", urls=urls, environment={"SSL_CERT_FILE": str(certificate)}), "CA:FALSE")


def test_the_labels_of_a_stream_are_forwarded_once(site):
    gateway = site.gateway()
    host = site.host("web", gateway)
    label = "a-label-of-the-stream"
    body = {"streams": [{"stream": {"pod": label}, "values": [[str(clock.now_ns()), line] for line in "abc"]}]}
    status, _ = request(host.intake, "/loki/api/v1/push", {"Content-Type": "application/json"}, json.dumps(body))
    assert status == 204
    all_stored(host)
    assert max(unpack(body)[1].count(label.encode()) for _, _, body in gateway.proxy.segments) == 1
    assert site.stored() == {"web": list("abc")}
    assert site.stored(column="fields") == {"web": [[("pod", label)]] * 3}


def test_hosts_that_overwrite_each_other_in_carbon_are_reported_at_their_gateway(site):
    carbon = Carbon()
    graphite = f'[sink.graphite]\naddress = "localhost:{carbon.port}"\nconfirm_after = "100ms"\n'
    gateway = site.gateway(hosts=(*HOSTS, "cured"))
    # One host expects an aggregator. Otherwise the second would not start on this machine.
    for name, more in zip(HOSTS, ["", "running_totals = false\n"], strict=True):
        site.host(name, gateway, flush="1s", extra=graphite + more)
    site.host("cured", gateway, flush="1s", extra=f'{graphite}prefix = "cured"\n')

    def report():
        done = run(gateway, "status", "--fleet", "--config", gateway.config)
        return done.returncode, done.stdout + done.stderr

    until("all are announced", lambda: "cured" in report()[1] and "overwrite" in report()[1])
    code, text = report()
    carbon.close()
    assert code == 0 and "with db, so they overwrite" in text and "with web, so they overwrite" in text, text
    assert "cured shares" not in text
