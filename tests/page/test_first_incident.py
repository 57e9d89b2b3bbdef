"""Real applications, set up as the READMEs say, are one service each, and their exceptions are easy to find.

With `METLOG_SHOTS`, screenshots of each step are saved in that directory.
"""

import contextlib
import os
import socket
import subprocess
from pathlib import Path

import requests
from metlog_process import free_port, until

HERE = Path(__file__).parent
PATHS = [f"/notes/{n}" for n in range(52)] + ["/nothing"] * 3 + [f"/notes/{n}" for n in range(100, 105)]
SERVICE = "service_of(logger, fields['service.name'])"


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def serving(command, port, environment):
    with subprocess.Popen(command, env=os.environ | environment, stderr=subprocess.DEVNULL) as process:
        try:
            until(f"{command} listens", lambda: is_open(port), 120)
            yield
        finally:
            process.kill()


def test_each_application_is_one_service(start_metlog, node_modules, tmp_path):
    otlp, log = free_port(), tmp_path / "notes.log"
    files = f'[[listener.files]]\npaths = ["{log}"]\nservice = "notes"\n'
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{otlp}"\n', extra=files)
    environment = {
        "METLOG_DESTINATION": f"127.0.0.1:{metlog.metlog}",
        "METLOG_STATSD_DESTINATION": f"127.0.0.1:{metlog.statsd}",
        "PYTHONPATH": str(HERE.parents[1] / "clients/python/src"),
        "NODE_PATH": str(node_modules("apps")),
        "OTEL_SERVICE_NAME": "tasks",
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{otlp}",
        **dict.fromkeys(["OTEL_BSP_SCHEDULE_DELAY", "OTEL_BLRP_SCHEDULE_DELAY", "OTEL_METRIC_EXPORT_INTERVAL"], "500"),
    }
    python = [Path(os.environ["METLOG_CACHE"]) / "python/apps/bin/python", HERE / "apps/notes.py"]
    apps = [(python, ["metlog", log]), (python, ["otel"]), (["node", HERE / "apps/cards.mjs"], [])]

    def count(rows):
        return metlog.one(f"select coalesce(sum(count), 0) from metrics where {rows}")

    with contextlib.ExitStack() as running:
        for program, arguments in apps:
            port = free_port()
            running.enter_context(serving([*program, str(port), *arguments], port, environment))
            statuses = [requests.get(f"http://127.0.0.1:{port}{path}", timeout=60).status_code for path in PATHS]
            assert statuses == [200] * 52 + [404] * 3 + [500] * 5
        until("the spans", lambda: metlog.one("select count(*) from spans") == 180)
        until("the errors", lambda: metlog.one("select count(*) from messages where severity <= 3") == 20)
        for service in ["notes", "cards", "tasks"]:
            timers = f"kind = 'timer' and array_has(services_of(name, tags), '{service}')"
            until(f"the request times of {service}", lambda timers=timers: count(timers) == 60)

    # What released clients sent is still there: the shared series, and each module's logger.
    until("the counters", lambda: count("name = 'http.response.get.500' and cardinality(tags) = 0") == 10)
    loggers = metlog.sql(f"select distinct logger from messages where {SERVICE} = 'notes' order by 1")
    assert [row["logger"] for row in loggers] == ["__main__", "app", "notes.log", "werkzeug"]

    browse(metlog, node_modules, "/")


def browse(metlog, node_modules, overview):
    shots = [os.environ["METLOG_SHOTS"]] if "METLOG_SHOTS" in os.environ else []
    address = f"http://127.0.0.1:{metlog.http}{overview}"
    subprocess.run(["node", HERE / "first_incident.mjs", address, node_modules("browser"), *shots], check=True)


def test_deploy_that_slows_and_breaks_a_service(start_metlog, node_modules, clock):
    metlog = start_metlog()
    environment = {
        "METLOG_DESTINATION": f"127.0.0.1:{metlog.metlog}",
        "METLOG_STATSD_DESTINATION": f"127.0.0.1:{metlog.statsd}",
        "PYTHONPATH": str(HERE.parents[1] / "clients/python/src"),
        "NODE_PATH": str(node_modules("apps")),
    }
    python = [Path(os.environ["METLOG_CACHE"]) / "python/apps/bin/python", HERE / "apps/notes.py"]

    def run(program, arguments, version):
        port, before = free_port(), metlog.one("select count(*) from spans")
        with serving([*program, str(port), *arguments], port, environment | {"METLOG_SERVICE_VERSION": version}):
            for n in range(20):
                requests.get(f"http://127.0.0.1:{port}/notes/{n}", timeout=60)
            until("the spans", lambda: metlog.one("select count(*) from spans") == before + 20)

    began = clock.now()
    run(python, ["metlog"], "1.4.0")
    # The overview compares minutes.
    clock.set(clock.now() // 60 * 60 + 60)
    deployed = clock.now()
    run(python, ["metlog"], "1.5.0")
    run(["node", HERE / "apps/cards.mjs"], [], "7")
    until("the errors", lambda: metlog.one("select count(*) from messages where severity <= 3") == 10)
    # The period before the range has all of the old version.
    end = max(clock.now(), 2 * deployed - began) + 1
    browse(metlog, node_modules, f"/?from={int(deployed * 1000)}&to={int(end * 1000)}")


def test_shipped_file_joins_a_service(binary, start_metlog, tmp_path):
    metlog, log = start_metlog(), tmp_path / "worker.log"
    log.write_text("a line\n")
    command = [binary, "replay", "--to", f"127.0.0.1:{metlog.metlog}", "--server", f"http://127.0.0.1:{metlog.http}"]
    for more in [[], ["--state", tmp_path / "state"]]:
        subprocess.run([*command, "--service", "notes", *more, log], check=True)
    rows = metlog.sql(f"select logger, {SERVICE} as service from messages")
    assert rows == [{"logger": "worker.log", "service": "notes"}] * 2
