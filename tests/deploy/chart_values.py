"""Renders the Helm chart with each value of its schema in turn, and checks what the chart makes of the main ones."""

import functools
import json
import re
import shutil
import subprocess
import tomllib

from chart import CHART, by_name, environment
from host import folder, sh

SCHEMA = json.loads((CHART[0] / "values.schema.json").read_text())
AGENTS = {
    "listener": {
        "kind": "DaemonSet",
        "containerLogs": True,
        "config": {"sink": {"parquet": {"url": "file:///shared"}}},
    },
    "server": {"config": {"access": {"insecure": True}}},
}
# Values to try, by type or else by key. Of two, one may be the default.
BY_TYPE = {
    "string": ["7"],
    "integer": [7],
    "boolean": [True, False],
    "object": [{"a": "b"}],
    "array": [[{"name": "a"}]],
}
BY_KEY = {"digest": ["sha256:" + "a" * 64], "brokers": [["a"]], "servers": [["a"]], "size": ["7Gi"]}
BY_KEY |= dict.fromkeys(["podSecurityContext", "securityContext"], [{"runAsUser": 7}])
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


class Refused(AssertionError):
    pass


@functools.cache
def chart_with_notes():
    """`helm template` leaves the notes out, so they are rendered into one more object."""
    chart = shutil.copytree(CHART[0], folder() / "metlog")
    notes = '{{ include "metlog/templates/NOTES.txt" . | toJson }}'
    (chart / "templates/notes.yaml").write_text(f"kind: Notes\nmetadata: {{name: notes}}\ntext: {notes}\n")
    return chart


def manifest(*layers):
    layers = [{"image": {"repository": "metlog"}}, *layers]
    files = folder({f"{number}.yaml": json.dumps(layer) for number, layer in enumerate(layers)})
    options = [f"--values={file}" for file in sorted(files.iterdir())]
    done = subprocess.run(["helm", "template", "metlog", chart_with_notes(), *options], capture_output=True, text=True)
    if done.returncode:
        raise Refused(done.stderr)
    return done.stdout


def render(*layers):
    return by_name(manifest(*layers))


def refusal(*layers):
    try:
        manifest(*layers)
    except Refused as refused:
        return str(refused)
    raise AssertionError(f"Helm accepts {layers}")


def nested(path, value):
    return {path[0]: nested(path[1:], value)} if path else value


def pod(objects, component):
    name = f"metlog-{component}"
    return (objects.get(("Deployment", name)) or objects["DaemonSet", name])["spec"]["template"]["spec"]


def walk(node, path=()):
    """Yields the path and the schema of each value, and of each object that has fixed keys."""
    if "$ref" in node:
        node = functools.reduce(dict.get, node["$ref"].split("/")[1:], SCHEMA)
    if path == ("listener", "ports"):
        yield from walk(node["additionalProperties"], (*path, "statsd"))
        return
    yield path, node
    for key, child in node.get("properties", {}).items():
        # `global` belongs to a parent chart, and the check `chart` compares `agent` with `prober`.
        if (*path, key) not in [("global",), ("agent",)]:
            yield from walk(child, (*path, key))


def effect(base, unchanged, path, node):
    """What the chart does with a value: applies, refuses or ignores it, or names it in the notes as unused."""
    kind = node.get("type")
    for value in node.get("enum") or BY_KEY.get(path[-1]) or BY_TYPE[kind if isinstance(kind, str) else kind[0]]:
        try:
            changed = manifest(base, nested(path, value))
        except Refused as refused:
            assert "execution error at" in str(refused), f"{path} is refused without a reason of the chart's: {refused}"
            return "refused"
        if changed != unchanged:
            return "named" if f"\\n  {'.'.join(path[:2])}" in changed else "applied"
    return "ignored"


def values(_):
    bases = [(base, manifest(base)) for base in ({}, AGENTS)]
    assert not any("WARNING" in unchanged for _, unchanged in bases)
    effects = {}
    for path, node in walk(SCHEMA):
        if "properties" in node or "propertyNames" in node:
            assert "misspelt" in refusal(nested((*path, "misspelt"), "a")), path
        if "properties" not in node:
            effects[".".join(path)] = {effect(*base, path, node) for base in bases}
    # The first kind of release has no servers to turn off.
    effects["server.enabled"].remove("ignored")
    assert not (ignored := [path for path, found in effects.items() if "ignored" in found]), ignored
    # These need a second value, as in the check `settings` and in the chart's `ci`, or never suit.
    assert (never_applied := {path for path, found in effects.items() if "applied" not in found}) == {
        *("enabled", "listener.enabled", "listener.kind", "server.distributed", "kafka.topics"),
        *("listener.serviceAccount.create", "prober.serviceAccount.create"),
        "listener.updateStrategy.rollingUpdate.maxSurge",
    }, never_applied
    return f"{len(effects)} values in 2 kinds of release: none is ignored"


def check_nodes():
    zones = [{"key": "zone", "operator": "In", "values": [zone]} for zone in "ab"]
    affinity = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [zone]} for zone in zones]}}}
    own = {"nodeSelector": {"pool": "main"}, "affinity": affinity}
    objects = render(AGENTS, {"listener": own, "server": own})
    fargate = {"key": "eks.amazonaws.com/compute-type", "operator": "NotIn", "values": ["fargate"]}
    for component, selector, expected in [
        ("listener", {"pool": "main"}, [[zone, fargate] for zone in zones]),
        ("server", {"pool": "main"}, [[zone] for zone in zones]),
        ("agent", {}, [[fargate]]),
    ]:
        spec = pod(objects, component)
        assert spec["nodeSelector"] == selector | {"kubernetes.io/os": "linux"}
        terms = spec["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]
        assert [term["matchExpressions"] for term in terms] == expected


def check_requests():
    for base, resources, expected in [
        ({}, {}, {"cpu": "250m", "memory": "1Gi"}),
        (AGENTS, {}, {"cpu": "50m", "memory": "128Mi"}),
        (AGENTS, {"requests": {"memory": "2Gi"}}, {"cpu": "50m", "memory": "2Gi"}),
        (AGENTS, {"limits": {"cpu": 1, "memory": "96Mi"}}, {"cpu": "50m", "memory": "96Mi"}),
        (AGENTS, None, None),
    ]:
        [container] = pod(render(base, {"listener": {"resources": resources}}), "listener")["containers"]
        assert container["resources"].get("requests") == expected, resources


def check_volume(binary):
    for size, config, budget, cap in [
        ("20Gi", {}, "8GiB", "10GiB"),
        ("1Ti", {}, "8GiB", "768GiB"),
        ("2.5Gi", {}, "1GiB", "1280MiB"),
        ("1G", {}, "381MiB", "477MiB"),
        (5 << 30, {}, "2GiB", "2560MiB"),
        ("50Mi", {}, "20MiB", "25MiB"),
        ("10Gi", {"journal": {"budget": "2GiB"}}, "2GiB", "7GiB"),
        ("10Gi", {"sink": {"parquet": {"url": "file:///shared"}}}, "7GiB", None),
        ("2.5Gi", {"sink": {"parquet": {"roll_bytes": "1GiB"}}}, "2GiB", "256MiB"),
    ]:
        objects = render({"listener": {"persistence": {"size": size}, "config": config}})
        files = objects["ConfigMap", "metlog-listener"]["data"]
        sh(binary, "check", "--config", folder(files) / "metlog.toml")
        rendered = tomllib.loads(files["metlog.toml"])
        assert rendered["journal"]["budget"] == budget and "warehouse" not in rendered, (size, rendered)
        suggested = re.search(r"max_bytes=(\w+)", objects["Notes", "notes"]["text"])
        assert (suggested and suggested[1]) == cap, (size, suggested)
    assert "can fill" in manifest({"listener": {"config": {"warehouse": {"max_bytes": "15GiB"}}}})
    assert "emptyDir" in manifest({"listener": {"persistence": None}})


def check_accounts():
    objects = render(AGENTS, {"listener": {"serviceAccount": {"create": False, "name": "own"}}})
    assert [name for kind, name in objects if kind == "ServiceAccount"] == ["metlog-agent"]
    assert objects["ClusterRoleBinding", "default:metlog-listener"]["subjects"][0]["name"] == "own"
    for component, has_token in [("listener", True), ("server", False)]:
        spec = pod(objects, component)
        assert (spec["serviceAccountName"], spec["automountServiceAccountToken"]) == ("own", has_token)


def check_pods():
    listener = {"env": [{"name": "TZ", "value": "UTC"}], "podSecurityContext": {"runAsUser": 1000, "fsGroup": None}}
    server = {"env": [{"name": "TZ", "value": "CET"}], "securityContext": {"readOnlyRootFilesystem": False}}
    objects = render(AGENTS, {"listener": listener, "server": server})
    assert pod(objects, "listener")["initContainers"][0]["command"] == ["chown", "1000:65532", "/data"]
    for component, zone, is_read_only in [("listener", "UTC", True), ("server", "CET", False)]:
        spec = pod(objects, component)
        [container] = spec["containers"]
        assert spec["securityContext"]["runAsUser"] == 1000 and "fsGroup" not in spec["securityContext"]
        assert [variable["value"] for variable in container["env"] if variable["name"] == "TZ"] == [zone]
        assert container["securityContext"]["readOnlyRootFilesystem"] == is_read_only
        assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
    assert "sets the label" in refusal({"listener": {"podLabels": {"app.kubernetes.io/name": "other"}}})


def check_service():
    service = {"type": "LoadBalancer", "loadBalancerSourceRanges": ["192.0.2.0/24"], "internalTrafficPolicy": "Cluster"}
    spec = render(AGENTS, {"listener": {"service": service}})["Service", "metlog-listener"]["spec"]
    assert {key: spec[key] for key in service} == service


def check_ports():
    ports = {
        "syslog": {"port": 514, "targetPort": 5514, "protocol": "UDP"},
        "flight": {"port": 5583, "nodePort": 30001, "protocol": "TCP"},
        "zipkin": None,
    }
    objects = render({"listener": {"ports": ports, "config": {"access": {"insecure": True}}}})
    served = {port.pop("name"): port for port in objects["Service", "metlog-listener"]["spec"]["ports"]}
    assert {name: served.get(name) for name in ports} == ports
    bound = re.findall(r'"0\.0\.0\.0:(\d+)"', objects["ConfigMap", "metlog-listener"]["data"]["metlog.toml"])
    assert {port.get("targetPort", port["port"]) for port in served.values()} == set(map(int, bound))


def check_query_token():
    def holders(*layers):
        """The components that have the generated token, or one in their configuration."""
        fleet = {"token": "0123456789abcdef", "networks": ["10.244.0.0/16"]}
        objects = render(AGENTS, {"listener": {"config": {"fleet": fleet}}, "server": {"distributed": True}}, *layers)
        found = {}
        for component in ("listener", "agent", "server"):
            config = tomllib.loads(objects["ConfigMap", f"metlog-{component}"]["data"]["metlog.toml"])
            variables = environment(objects, pod(objects, component)["containers"][0], "node-1", "127.0.0.1")
            found[component] = (config.get("query", {}).get("token"), variables.get("METLOG_QUERY_TOKEN"))
        return {component: pair for component, pair in found.items() if pair != (None, None)}

    first = holders()
    [(component, (reference, token))] = first.items()
    assert (component, reference, len(token)) == ("server", "${env:METLOG_QUERY_TOKEN}", 43) and holders() != first
    own = {"config": {"query": {"token": "${env:OWN}"}}}
    assert holders({"server": own}) == {"server": ("${env:OWN}", None)}
    assert holders({"server": {"config": {"query": {"token": ""}}}}) == {}
    assert all("only servers" in refusal(AGENTS, {component: own}) for component in ("listener", "prober"))


def settings(binary):
    check_nodes()
    check_requests()
    check_volume(binary)
    check_accounts()
    check_pods()
    check_service()
    check_ports()
    check_query_token()
    return "nodes, requests, sizes, accounts, security contexts, variables and the Service are as the values say"
