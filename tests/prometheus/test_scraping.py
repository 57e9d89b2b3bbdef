"""`[[listener.scrape]]` in a real server. `beside_prometheus.py` compares its samples with Prometheus's."""

import gzip
import http.server
import json
import signal
import ssl
import subprocess
import threading

import clock
from http_stub import Stub
from metlog_process import Metlog, all_stored, free_port, until
from reloading import reload
from remote_write import api, url_of

TEXT = {"content-type": "text/plain; version=0.0.4"}
HOST = 'hostname = "web-1"\n'


def job(name, target, more="", interval="1s"):
    return f'[[listener.scrape]]\njob = "{name}"\ntargets = ["{target}"]\ninterval = "{interval}"\n{more}\n'


def instance(stub):
    return f"web-1:{stub.server_port}"


def serving(text):
    return lambda _: (200, TEXT, text.encode())


def now(metlog, query, label="job"):
    return {
        it["metric"].get(label): float(it["value"][1]) for it in api(url_of(metlog), "query", query=query)["result"]
    }


def wait_for(metlog, query, expected, label="job"):
    until(f"{query} is {expected}", lambda: now(metlog, query, label) == expected, 90)


def problems(metlog):
    return "\n".join(metlog.health()["problems"])


def test_series_end_with_their_page_and_outlast_a_kill(start_metlog):
    with Stub(serving("# HELP a The a.\n# TYPE a gauge\na 1\nb 2\nc_debug 3\nd 4\n")) as stub:
        settings = 'keep = ["a", "b", "c*"]\ndrop = ["*_debug"]\nfields = { env = "prod" }'
        metlog = start_metlog(extra=job("j", stub.address, settings), listener=HOST, roll="1h")
        query = f'{{__name__=~"[a-d].*|up", job="j", env="prod", instance="{instance(stub)}"}}'
        wait_for(metlog, query, {"a": 1, "b": 2, "up": 1}, "__name__")
        assert api(url_of(metlog), "metadata") == {"a": [{"type": "gauge", "help": "The a.", "unit": ""}]}
        stub.respond = serving("a 5\n")
        wait_for(metlog, query, {"a": 5, "up": 1}, "__name__")
        stub.respond = lambda _: (500, {}, b"")
        wait_for(metlog, query, {"up": 0}, "__name__")
        rows = "select * from samples where name in ('a', 'b') order by timestamp, name"
        before = metlog.sql(rows)
        metlog.kill()
        metlog.start()
        assert metlog.sql(rows) == before
        stub.respond = serving("b 6\n")
        wait_for(metlog, query, {"b": 6, "up": 1}, "__name__")
        until("the problem is gone", lambda: not problems(metlog))
        assert metlog.ledger()["rejected"] == 0


def test_a_bad_page_fails_only_its_scrape_and_says_why(start_metlog):
    released = threading.Event()
    responses = {
        "/good": (200, TEXT | {"content-encoding": "gzip"}, gzip.compress(b"a 1\n")),
        "/members": (200, TEXT | {"content-encoding": "gzip"}, b"".join(map(gzip.compress, [b"a 12", b"", b"345\n"]))),
        "/torn": (200, TEXT | {"content-encoding": "gzip"}, (gzip.compress(b"a 1\n") * 2)[:-9]),
        "/moved": (307, {"location": "/good"}, b""),
        "/slow": (200, TEXT, b"a 1\n"),
        "/huge": (200, TEXT | {"content-encoding": "gzip"}, gzip.compress(b"#\n" * 1_000_000)),
        "/malformed": (200, TEXT, b"a 1\nb{c=secret} 2\n"),
        "/cut": (200, {"content-type": "application/openmetrics-text"}, b"a 1\n"),
        "/missing": (404, {}, b""),
    }

    def respond(request):
        if request.path == "/slow":
            released.wait(120)
        return responses[request.path]

    with Stub(respond) as stub:
        jobs = [job(path[1:], stub.address + path, 'page_max = "1MiB"', "2s") for path in responses]
        metlog = start_metlog(extra="".join(jobs) + job("closed", f"127.0.0.1:{free_port()}"), listener=HOST)
        causes = {
            "slow": "the page did not arrive within `timeout`",
            "huge": "the page exceeds `page_max`, 1048576 bytes",
            "malformed": "line 2 of the page is invalid: expected a label's value in quotes",
            "cut": "the page does not end with `# EOF`",
            "torn": "the page is not valid gzip",
            "missing": "the target answered 404 Not Found",
        }
        wait_for(metlog, "up", {"good": 1, "members": 1, "moved": 1, "closed": 0} | dict.fromkeys(causes, 0))
        wait_for(metlog, "a", {"good": 1, "members": 12345, "moved": 1})
        lines = [f"listener.scrape: {name} at {instance(stub)}: {cause}" for name, cause in causes.items()]
        until("each cause is named", lambda: all(line in problems(metlog) for line in lines), 60)
        assert metlog.health()["ok"] and "Connection refused" in problems(metlog) and "secret" not in metlog.log()
        command = [metlog.binary, "status", "--server", f"127.0.0.1:{metlog.http}"]
        status = subprocess.run(command, capture_output=True, text=True, check=False)
        assert status.returncode == 1 and lines[0] in status.stdout
        metlog.stop()
        released.set()


def test_tls_and_credentials(start_metlog, tmp_path):
    certificate, key, token = tmp_path / "certificate.pem", tmp_path / "key.pem", tmp_path / "token"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=exporter", *extensions]
    subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    token.write_text("expired\n")
    accepted = ["Bearer good-token", "Basic YW5uOnBhc3N3b3Jk"]
    with Stub(lambda it: (200 if it.headers["Authorization"] in accepted else 401, TEXT, b"a 1\n")) as stub:
        stub.socket = context.wrap_socket(stub.socket, server_side=True, do_handshake_on_connect=False)
        url, trusting = f"https://{stub.address}", f'ca_file = "{certificate}"\n'
        metlog = start_metlog(
            extra=job("token", url, trusting + 'token = "good-token"')
            + job("basic", url, trusting + 'user = "ann"\npassword = "password"')
            + job("file", url, trusting + f'token_file = "{token}"')
            + job("doubting", url, 'token = "good-token"')
        )
        wait_for(metlog, "up", {"token": 1, "basic": 1, "file": 0, "doubting": 0})
        until("both causes", lambda: all(it in problems(metlog) for it in ["401 Unauthorized", "UnknownIssuer"]), 60)
        token.write_text("good-token\n")
        wait_for(metlog, "a", {"token": 1, "basic": 1, "file": 1})


def test_the_series_limit_and_privacy_rules_apply(start_metlog):
    def respond(_):
        return 200, TEXT, "".join(f'a{{user="ann",n="{n}"}} 1\n' for n in [0, 1, 2, clock.now_ns()]).encode()

    with Stub(respond) as stub:
        rule = '[[privacy.rules]]\nfields = "user"\naction = "mask"\n'
        metlog = start_metlog(listener="remote_write_series_max = 3\n", extra=rule + job("j", stub.address))
        until("three scrapes", lambda: metlog.ledger()["rejected_by_reason"].get("too_many_series", 0) >= 3, 60)
        wait_for(metlog, "up", {"j": 1})
        found = api(url_of(metlog), "series", **{"match[]": "a"})
        assert [(it["n"], it["user"]) for it in found] == [("0", "***"), ("1", "***"), ("2", "***")]
        until("a warning", lambda: "remote_write_series_max" in json.dumps(metlog.health()["warnings"]))


def test_a_small_agent_refuses_a_page_beyond_its_memory(agent_binary, tmp_path):
    large = "".join(f'a{{n="{n}",path="{"x" * 200}"}} 1\n' for n in range(15_000)) + "b 1\n"
    with Stub(serving(large)) as stub:
        jobs = job("all", stub.address, interval="5s") + job("few", stub.address, 'keep = ["b"]', "5s")
        extra = '[limits]\nmemory = "64MiB"\n' + jobs
        agent = Metlog(agent_binary, tmp_path, command="listen", listener=HOST, extra=extra)
        try:
            expected = f"listener.scrape: all at {instance(stub)}: the page needs more memory than `limits.memory`"
            until("the cause is named", lambda: expected in problems(agent), 90)

            def names():
                all_stored(agent)
                query = "select distinct job, name from samples where name in ('a', 'b')"
                command = [agent_binary.removesuffix("-agent"), "query", "--warehouse", tmp_path / "warehouse"]
                return json.loads(subprocess.check_output([*command, "--format", "json", query]))

            assert until("the other job is stored", names, 90) == [{"job": "few", "name": "b"}]
        finally:
            agent.kill()


def test_a_reload_adds_changes_and_removes_targets(start_metlog):
    metlog = start_metlog()
    without = metlog.config.read_text()

    def reload(jobs):
        metlog.config.write_text(without + jobs)
        metlog.process.send_signal(signal.SIGHUP)

    with Stub(lambda it: (404 if it.path == "/none" else 200, TEXT, b"a 1\nb 2\n")) as stub:
        reload(job("stays", stub.address) + job("goes", stub.address) + job("broken", f"{stub.address}/none"))
        wait_for(metlog, "up", {"stays": 1, "goes": 1, "broken": 0})
        until("the problem is named", lambda: "404" in problems(metlog))
        reload(job("stays", stub.address, 'drop = ["b"]'))
        wait_for(metlog, 'count by (job) ({job!=""})', {"stays": 6})
        assert metlog.one("select count(*) from samples where job = 'stays' and name = 'a' and value is null") == 0
        assert not problems(metlog)
        reload("")
        wait_for(metlog, '{job!=""}', {})


def test_a_reload_of_constant_fields_ends_the_former_series(start_metlog):
    metlog = start_metlog()
    without = metlog.config.read_text()
    with Stub(lambda _: (200, TEXT, b"a 1\n")) as stub:
        for value in ("test", "prod"):
            fields = f'[listener.fields]\n"deployment.environment" = "{value}"\n'
            metlog.config.write_text(without + fields + job("shop", stub.address))
            metlog.process.send_signal(signal.SIGHUP)
            for name in ("a", "up"):
                wait_for(metlog, name, {value: 1}, "deployment_environment")


def test_a_self_signed_exporter_that_asks_for_a_certificate(start_metlog, tmp_path):
    for name in ("exporter", "scraper"):
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}"]
        # The exporter runs in the test's process, so it checks a certificate's dates by the real clock.
        command += ["-days", "36500"]
        files = ["-keyout", tmp_path / f"{name}.key", "-out", tmp_path / f"{name}.pem"]
        subprocess.run([*command, "-addext", "subjectAltName=IP:127.0.0.1", *files], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "exporter.pem", tmp_path / "exporter.key")
    context.load_verify_locations(tmp_path / "scraper.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    with Stub(serving("a 1\n")) as stub:
        stub.socket = context.wrap_socket(stub.socket, server_side=True, do_handshake_on_connect=False)
        url, trusting = f"https://{stub.address}", f'ca_file = "{tmp_path}/exporter.pem"\n'
        own = f'cert_file = "{tmp_path}/scraper.pem"\nkey_file = "{tmp_path}/scraper.key"\n'
        metlog = start_metlog(
            extra=job("known", url, trusting + own)
            + job("anonymous", url, trusting)
            + job("doubting", url, f'ca_file = "{tmp_path}/scraper.pem"\n' + own)
        )
        wait_for(metlog, "up", {"known": 1, "anonymous": 0, "doubting": 0})
        authority = (tmp_path / "exporter.pem").read_text()
        (tmp_path / "exporter.pem").write_text(authority[:100])
        assert "`ca_file` has no valid certificate" in reload(metlog, code=2)
        (tmp_path / "exporter.pem").write_text(authority)
        assert "private key" in reload(metlog, "scraper.key", "exporter.key", code=2)
        assert "no valid certificate" in reload(metlog, "exporter.pem", "exporter.key", code=2)


def test_a_connection_that_closes_when_it_is_used_again_fails_no_scrape(start_metlog):
    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        is_used = False

        def do_GET(self):
            self.close_connection = self.is_used
            if not self.is_used:
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\na 1\n")
            self.is_used = True

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        metlog = start_metlog(extra=job("j", f"127.0.0.1:{server.server_port}", interval="2s"))
        until("four scrapes", lambda: metlog.one("select count(*) from samples where name = 'up'") >= 4, 90)
        assert metlog.one("select min(value) from samples where name = 'up'") == 1
        metlog.stop()
        server.shutdown()


def test_patterns_that_leave_nothing_are_reported_and_local_series_name_their_listener(start_metlog):
    with Stub(serving("node_a 1\ngo_a 2\n")) as stub:
        jobs = job("some", stub.address, 'keep = ["node_.*"]') + job("none", stub.address, 'keep = ["node"]')
        metlog = start_metlog(extra=jobs, listener=HOST, name="web_1")
        wait_for(
            metlog, f'{{__name__=~".*_a", instance="{instance(stub)}", scraped_by="web_1"}}', {"node_a": 1}, "__name__"
        )
        warning = f"listener.scrape: none at {instance(stub)}: `keep` and `drop` leave none of the page's metrics"
        until("a warning", lambda: [it for it in metlog.health()["warnings"] if "scrape" in it] == [warning], 60)
