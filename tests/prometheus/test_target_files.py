"""Scrape targets from `file_sd` files, beside a real Prometheus and through the real blackbox exporter."""

import json
import random
import re

from http_stub import Stub
from metlog_process import Metlog, free_port, until
from reloading import command, reload
from remote_write import api, prometheus, server, url_of

TEXT = {"content-type": "text/plain; version=0.0.4"}
HOST = 'hostname = "web-1"\n'


def echo(request):
    """A page that says how it was asked for."""
    asked = json.dumps(sorted(request.query.items())).replace('"', "")
    timeout = float(request.headers["x-prometheus-scrape-timeout-seconds"])
    return 200, TEXT, f'asked{{path="{request.path}",query="{asked}",env="own"}} {timeout}\n'.encode()


def job(folder, more="", interval="1s"):
    files = f'target_files = ["{folder}/*.json", "{folder}/t?.yml"]'
    return f'[[listener.scrape]]\njob = "j"\ninterval = "{interval}"\n{files}\n{more}\n'


def replace(path, text):
    path.with_suffix(".new").write_bytes(text.encode())
    path.with_suffix(".new").replace(path)


def series(url, query):
    found = api(url, "query", query=query)["result"]
    return sorted((sorted(it["metric"].items() - {("scraped_by", "a")}), it["value"][1]) for it in found)


def named_by_host(found):
    """Prometheus's series, with the one intended difference: a local address is this host."""
    local = re.compile("^(127.0.0.1|LocalHost)(?=:)")
    return sorted(([(name, local.sub("web-1", text)) for name, text in labels], value) for labels, value in found)


def values(metlog, query, label="instance"):
    return {dict(labels)[label]: value for labels, value in series(url_of(metlog), query)}


def warnings(metlog):
    return "\n".join(it for it in metlog.health()["warnings"] if "target_files" in it)


def random_group(chance, port, name):
    choices = {
        "job": "other",
        "instance": "named",
        "env": chance.choice(["prod", "", 'é "1.10"']),
        "__metrics_path__": chance.choice(["/a/b", "/a b", "c"]),
        "__param_module": "a&b=c d",
        "__param_target": "https://example.org/?a=1",
        "__scrape_interval__": "2s",
        "__meta_zone": "b",
        "__name__": "x",
    }
    labels = {label: value for label, value in choices.items() if chance.random() < 0.4}
    if "__scrape_interval__" in labels:
        labels["__scrape_timeout__"] = "1500ms"
    if chance.random() < 0.15:
        labels["__scheme__"] = "https"
    address = f"{chance.choice(['127.0.0.1', 'LocalHost'])}:{port}"
    return {"targets": [address] * chance.randint(1, 2), "labels": labels | {"group": name}}


def as_yaml(groups):
    lines = []
    for group in groups:
        lines += ["- targets:", *(f"  - {address}" for address in group["targets"]), "  labels:  # a comment"]
        lines += [f"    {name}: '{value}'" for name, value in group["labels"].items()]
    return "\ufeff" + "\r\n".join(lines)


def test_same_series_as_prometheus_from_the_same_files(start_metlog, tmp_path):
    chance, query = random.Random(1), '{__name__=~"asked|up"}'
    discovery = [{"files": [f"{tmp_path}/*.json", f"{tmp_path}/t*.yml"], "refresh_interval": "1s"}]
    settings = {"job_name": "j", "scrape_interval": "1s", "params": {"all": ["1"]}, "file_sd_configs": discovery}

    def write(name):
        groups = [random_group(chance, stub.server_port, f"{name}{number}") for number in range(12)]
        replace(tmp_path / "a.json", json.dumps(groups[:6], indent="\t"))
        replace(tmp_path / "t1.yml", as_yaml(groups[6:]))
        return groups

    def agree(groups):
        theirs = series(real.url, query)
        expected = {it["labels"]["group"]: "0" if "__scheme__" in it["labels"] else "1" for it in groups}
        ups = {dict(labels)["group"]: value for labels, value in theirs if ("__name__", "up") in labels}
        return ups == expected and series(url_of(metlog), query) == named_by_host(theirs)

    with Stub(echo) as stub:
        groups = write("first")
        metlog = start_metlog(name="a", listener=HOST, extra=job(tmp_path, 'params = { all = "1" }'))
        with prometheus("prometheus", tmp_path, {"scrape_configs": [settings]}) as real:
            until("both have the first targets", lambda: agree(groups), 90)
            groups = write("second")
            until("both have only the second", lambda: agree(groups), 90)
        assert not warnings(metlog)


def test_a_broken_file_keeps_its_targets_and_a_change_disturbs_no_other(start_metlog, tmp_path):
    def write(*names):
        replace(file, json.dumps([{"targets": [stub.address], "labels": {"instance": name}} for name in names]))

    file = tmp_path / "a.json"
    with Stub(echo) as stub:
        metlog = start_metlog(extra=job(tmp_path))
        until("the pattern is reported", lambda: "*.json: no such file" in warnings(metlog))
        write("kept", "removed")
        until("both are up", lambda: values(metlog, "up") == {"kept": "1", "removed": "1"}, 60)

        file.write_text(file.read_text()[:30])
        why = f"{file} keeps its last targets: EOF while parsing"
        until("the file is reported", lambda: why in warnings(metlog), 60)
        assert why in metlog.log() and why in command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}").stdout
        assert f"{file} is ignored: EOF" in command(metlog, "check", "--config", str(metlog.config)).stderr
        reload(metlog, 'job = "j"', 'job = "j"\ndrop = ["none"]')
        scrapes = len(stub.requests)
        until("both are still scraped", lambda: len(stub.requests) > scrapes + 4, 60)
        assert values(metlog, "up").keys() == {"kept", "removed"}

        write("kept", "added")
        until("a marker ends one", lambda: values(metlog, "asked").keys() == {"kept", "added"}, 60)
        assert str(file) not in warnings(metlog)
        added = "select count(*) from samples where name = 'scrape_series_added' and instance = 'kept' and value > 0"
        assert metlog.one(added) == 1, "its series began only once"
        file.unlink()
        until("all end", lambda: not values(metlog, "up"), 60)


def test_one_job_probes_many_addresses(start_metlog, tmp_path):
    modules = {"http_2xx": {"prober": "http"}, "tcp": {"prober": "tcp"}}
    (tmp_path / "blackbox.yml").write_text(json.dumps({"modules": modules}))
    blackbox = ["prometheus-blackbox-exporter", f"--config.file={tmp_path}/blackbox.yml"]
    with (
        Stub(lambda request: (200 if request.query == {"a": "1", "b": "2"} else 500, {}, b"")) as site,
        server(blackbox, "--web.listen-address", "/-/healthy") as exporter,
    ):
        good, bad, closed = f"http://{site.address}/?a=1&b=2", f"http://{site.address}/x", f"127.0.0.1:{free_port()}"
        replace(tmp_path / "t1.yml", f"- targets: ['{site.address}', '{closed}']\n  labels: {{__param_module: tcp}}")
        keys = f'exporter = "{exporter.url}/probe"\nparams = {{ module = "http_2xx" }}\ntargets = ["{good}"]\n'
        keys += f'[[listener.scrape.groups]]\ntargets = ["{bad}"]\nlabels = {{ team = "shop" }}'
        metlog = start_metlog(listener=HOST, extra=job(tmp_path, keys, "2s"))
        results = {good: "1", bad: "0", site.address: "1", closed: "0"}
        expected = {f"web-1/{target}": result for target, result in results.items()}
        until("each has its own result", lambda: values(metlog, "probe_success") == expected, 90)
        assert values(metlog, 'probe_http_status_code{team="shop"}') == {f"web-1/{bad}": "500"}
        metlog.stop()


def test_the_agent_reads_files_and_check_counts_their_targets(agent_binary, tmp_path):
    with Stub(echo) as stub:
        replace(tmp_path / "t1.yml", f"- targets: ['{stub.address}']")
        agent = Metlog(agent_binary, tmp_path, extra=job(tmp_path), command="listen")
        try:
            checked = command(agent, "check", "--config", str(agent.config))
            assert "1 target" in checked.stdout and "instance" not in checked.stderr
            until("it scrapes", lambda: stub.requests, 60)
            replace(tmp_path / "t1.yml", f"- targets: ['{stub.address}']\n  labels: {{__metrics_path__: /new}}")
            until("it follows the file", lambda: stub.requests[-1].path == "/new", 60)
            agent.stop()
        finally:
            agent.kill()
