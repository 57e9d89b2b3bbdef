"""What the chart exposes and probes for different values. Its components run here as processes, on free ports."""

import json
import re
import shutil
import ssl
import subprocess
import textwrap
import tomllib
import urllib.request
from pathlib import Path

import clock
import pytest
from metlog_process import TRACE_ADDRESSES, free_port, until

pytestmark = pytest.mark.full

CHART = Path(__file__).parents[2] / "docker/helm/metlog"
TOKENS = {"tokens": [{"name": "grafana", "sha256": "a" * 64}]}
GROUPS = {"trusted_proxies": ["10.0.0.0/8"], "groups": [{"name": "sre", "role": "admin"}]}
QUERY_PORTS = {"flight": {"port": 5583, "protocol": "TCP"}, "jaeger_query": {"port": 16686, "protocol": "TCP"}}
FORWARD = {"sink": {"forward": {"gateways": ["https://127.0.0.1:1"], "token": "secret"}}}


@pytest.fixture
def render(conda_program, tmp_path):
    """Returns the chart's objects as text, by kind and component."""

    def objects(**values):
        (tmp_path / "values.yaml").write_text(json.dumps(values))
        command = [conda_program("helm", "helm"), "template", "metlog", CHART, "--set=image.repository=metlog"]
        manifest = subprocess.check_output([*command, "--values", tmp_path / "values.yaml"], text=True)
        found = (re.search(r"(?ms)^kind: (\w+)$.*?^  name: metlog-(\w+)$", it) for it in manifest.split("\n---"))
        return {it.groups(): it.string for it in found if it}

    return objects


@pytest.fixture
def notes(conda_program, tmp_path):
    """Returns the chart's notes. `helm template` leaves them out, so they are rendered into one more template."""
    chart = shutil.copytree(CHART, tmp_path / "metlog")
    included = '{{ include "metlog/templates/NOTES.txt" . | toJson }}'
    (chart / "templates/notes.yaml").write_text(f"kind: Notes\ntext: {included}\n")

    def text(**values):
        (tmp_path / "values.yaml").write_text(json.dumps(values))
        command = [conda_program("helm", "helm"), "template", "metlog", chart, "--set=image.repository=metlog"]
        manifest = subprocess.check_output([*command, "--values", tmp_path / "values.yaml"], text=True)
        return json.loads(re.search(r"(?m)^text: (.*)", manifest)[1])

    return text


def per_node(directory, **config):
    return {"kind": "DaemonSet", "config": {"sink": {"parquet": {"url": f"file://{directory}"}}, **config}}


def config_of(objects, component):
    return textwrap.dedent(objects["ConfigMap", component].split("metlog.toml: |\n")[1])


def query_ports(objects, component):
    ports = re.findall(r"name: ((?:query|flight)[-\d]*), port: (\d+)", objects.get(("Service", component), ""))
    return {name: int(port) for name, port in ports}


@pytest.mark.parametrize("access", [TOKENS, GROUPS])
def test_services_have_the_ports_of_protected_queries(render, tmp_path, access):
    expected = {"query": 5580, "query-16686": 16686, "flight": 5583}
    query = {"listen": ["0.0.0.0:5580", "[::]:5580", "0.0.0.0:16686", "127.0.0.1:1"], "flight": "0.0.0.0:5583"}
    assert query_ports(render(listener={"config": {"access": access, "query": query}}), "listener") == expected
    assert query_ports(render(listener={"config": {"access": access}, "ports": QUERY_PORTS}), "listener") == expected
    objects = render(listener={**per_node(tmp_path), "ports": QUERY_PORTS}, server={"config": {"access": access}})
    assert (query_ports(objects, "server"), query_ports(objects, "listener")) == (expected, {})


def test_unprotected_queries_stay_on_the_loopback(render):
    objects = render(listener={"ports": QUERY_PORTS})
    query = tomllib.loads(config_of(objects, "listener"))["query"]
    assert query == {"listen": ["127.0.0.1:5580", "127.0.0.1:16686"], "flight": "127.0.0.1:5583"}
    assert query_ports(objects, "listener") == {}


@pytest.mark.parametrize("kind", ["DaemonSet", "Deployment"])
def test_listeners_behind_gateways_only_listen(render, agent_binary, tmp_path, kind):
    objects = render(listener={"kind": kind, "config": {**FORWARD, "access": TOKENS}})
    assert "command: [/usr/bin/metlog-agent]\n          args: [--config," in objects[kind, "listener"]
    assert ("Deployment", "server") not in objects
    (tmp_path / "metlog.toml").write_text(config_of(objects, "listener"))
    subprocess.run(
        [agent_binary, "check", "--config", tmp_path / "metlog.toml"],
        env=clock.variables() | {"NODE_NAME": "n"},
        check=True,
    )


def test_only_a_server_with_a_replica_leaves_the_service_without_its_store(render, tmp_path):
    for server, replicas, readiness in [({}, 2, "--ready"), ({"replicas": 1}, 1, "--live")]:
        objects = render(listener=per_node(tmp_path), server=server)
        deployment = objects["Deployment", "server"]
        assert f"replicas: {replicas}\n" in deployment
        probes = dict(re.findall(r"(\w+)Probe:\n.*health, ([-\w]+)", deployment))
        assert probes == {"startup": "--live", "liveness": "--live", "readiness": readiness}
        assert (("PodDisruptionBudget", "server") in objects) == (replicas > 1)


@pytest.mark.parametrize(("fleet", "listen"), [({}, "0.0.0.0:5581"), ({"listen": "0.0.0.0:7000"}, "0.0.0.0:7000")])
def test_only_distributed_servers_listen_for_each_other(render, tmp_path, fleet, listen):
    fleet = {"token": "0123456789abcdef", "networks": ["10.244.0.0/16"], **fleet}
    objects = render(listener=per_node(tmp_path, fleet=fleet), server={"distributed": True})
    server = tomllib.loads(config_of(objects, "server"))
    assert server["query"]["distributed"] is True and server["fleet"] == fleet | {"listen": listen}
    assert "distributed" not in tomllib.loads(config_of(objects, "listener"))["query"]
    server = tomllib.loads(config_of(render(listener=per_node(tmp_path, fleet=fleet)), "server"))
    assert "distributed" not in server["query"] and server["fleet"] == fleet


@pytest.mark.parametrize(
    ("kind", "graphite", "is_refused"),
    [
        ("DaemonSet", {"address": "carbon:2003"}, True),
        ("DaemonSet", {"address": "carbon:2003", "prefix": "hosts.{hostname}"}, False),
        ("DaemonSet", {"address": "carbon:2023", "running_totals": False}, False),
        ("DaemonSet", None, False),
        ("DaemonSet", {"address": "carbon:2003", "prefix": "prod"}, True),
        ("Deployment", {"address": "carbon:2003", "prefix": ""}, False),
        ("Deployment", {"address": "carbon:2003"}, True),
        ("Deployment", {"address": "127.0.0.1:2003"}, False),
    ],
)
def test_nodes_with_the_same_paths_in_carbon_are_refused(render, capfd, kind, graphite, is_refused):
    listener = {"kind": kind, "config": {"sink": {"parquet": {"url": "file:///shared"}, "graphite": graphite}}}
    if is_refused:
        with pytest.raises(subprocess.CalledProcessError):
            render(listener=listener)
        assert "sink.graphite.prefix" in capfd.readouterr().err
    else:
        assert ("ConfigMap", "listener") in render(listener=listener)


@pytest.mark.parametrize("component", ["listener", "server", "prober"])
def test_the_notes_name_the_annotation_and_the_keys_that_are_left_out(notes, tmp_path, component):
    values = {"listener": per_node(tmp_path), "server": {"config": {}}, "prober": {"config": {}}}
    values[component]["podAnnotations"] = {"checksum/config": "own", "team": "sre"}
    values[component]["config"] |= {"web": False, "journal": {}, "mesh": {}, "alert": None}
    assert notes(**values).partition("these values have no effect:\n")[2].rstrip().splitlines() == [
        f"  {component}.config.journal: {{}} is left out of metlog.toml",
        f"  {component}.config.web: false is left out of metlog.toml",
        f"  {component}.podAnnotations.checksum/config: the chart sets it; use another name",
    ]


def test_a_numeric_tag_and_null_values_render(render, tmp_path):
    nulls = dict.fromkeys(["podAnnotations", "tolerations", "nodeSelector", "extraVolumes", "secrets"])
    objects = render(image={"tag": 20261230}, listener={**per_node(tmp_path), **nulls}, prober=nulls)
    workloads = [text for (kind, _), text in objects.items() if kind in ("Deployment", "DaemonSet")]
    assert len(workloads) == 3 and all('image: "metlog:20261230"' in text for text in workloads)


@pytest.mark.parametrize(
    ("component", "access"), [("server", TOKENS), ("server", GROUPS), ("listener", GROUPS), ("listener", {})]
)
def test_probes_pass_with_tls(render, binary, tmp_path, component, access):
    tls = {"certificate": f"{tmp_path}/certificate", "key": f"{tmp_path}/key"}
    openssl = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=metlog"]
    subprocess.run([*openssl, "-keyout", tls["key"], "-out", tls["certificate"]], check=True, capture_output=True)
    port = free_port()
    config = {
        "data": f"{tmp_path}/data",
        "access": {**access, "tls": tls},
        "query": {"listen": f"{'0.0.0.0' if access else '127.0.0.1'}:{port}"},
        "listener": dict.fromkeys([*TRACE_ADDRESSES, "statsd"], "") | {"metlog": "127.0.0.1:0"},
    }
    objects = render(**{"listener": per_node(tmp_path), component: {"config": config}})
    (tmp_path / "metlog.toml").write_text(config_of(objects, component).replace('"0.0.0.0:', '"127.0.0.1:'))
    probe = re.search(r"livenessProbe:\n\s*(.*)", objects["Deployment", component])[1]

    def passes():
        assert process.poll() is None
        if not access:
            arguments = [word.strip(' "') for word in re.search(r"\[(.*)\]", probe)[1].split(",")[1:]]
            return subprocess.run([binary, *arguments], capture_output=True).returncode == 0
        path = re.fullmatch(rf"httpGet: \{{port: {port}, path: (\S+), scheme: HTTPS\}}", probe)[1]
        try:
            # The kubelet does not verify certificates either.
            context = ssl._create_unverified_context()
            with urllib.request.urlopen(f"https://127.0.0.1:{port}{path}", timeout=30, context=context):
                return True
        except OSError:
            return False

    command = [binary, "serve" if component == "server" else "up", "--config", tmp_path / "metlog.toml"]
    with subprocess.Popen(command, env=clock.variables() | {"NODE_NAME": "node-1"}) as process:
        try:
            until("the probe passes", passes, 60)
        finally:
            process.kill()
