"""Lints and renders the Helm chart, validates it against Kubernetes' schemas, and checks its configurations with the binary."""
import base64, subprocess

import yaml

from host import DOCKER, agent_of, folder, sh

CHART = (DOCKER / "helm/metlog", "--set=image.repository=metlog")
VARIANTS = [[], ["--set=listener.persistence.enabled=false,prober.enabled=false"],
            *([f"--values={file}"] for file in sorted(CHART[0].glob("ci/*.yaml")))]
PER_NODE = "listener.kind=DaemonSet,listener.config.sink.parquet.url=file:///shared"
MISTAKES = {
    "nodes=4": "nodes", "listener.replicas=2": "replicas", "listener.kind=Job": "DaemonSet", "image.repository=": "set image.repository",
    "listener.kind=DaemonSet": "shared store", "listener.enabled=false": "probers need a listener",
    "listener.config.listener.keys.a=b": "requires signatures", "listener.containerLogs=true": "needs listener.kind=DaemonSet",
    "listener.program=metlog-agent": "needs listener.kind=DaemonSet",
    f"{PER_NODE},listener.program=metlog-agent,kafka.brokers[0]=k": "need listener.program=metlog",
    "server.distributed=true": "needs the chart's servers",
    f"{PER_NODE},server.distributed=true": "needs listener.config.fleet.token",
}
# Values of a DaemonSet, and whether it runs metlog-agent beside a server.
PROGRAMS = {
    "agent.enabled=false": True, "listener.program=metlog": False, "kafka.brokers[0]=k": False, "listener.config.sink.kafka.brokers=k": False,
    "listener.config.access.insecure=true": False, "listener.config.fleet.enabled=false": False,
    "listener.config.warehouse.compactor=listener": False, "server=null": False,
}
# Values of the prober, which must have the same effect under its former name.
RENAMED = ["KEY.enabled=false", "KEY.zoneLabel=", "KEY.hostNetwork=true,KEY.config.mesh.train=5,KEY.secrets.A=b", "KEY.resources.limits.memory=1Gi",
           "KEY.resources.limits=null", "KEY.resources.limits.memory=null", "KEY.resources=null", "KEY.tolerations[0].key=a," + PER_NODE]


def by_name(manifest):
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(manifest) if each}


def environment(objects, container, node, address):
    """What the kubelet would give a container. Secrets that are not part of the chart count as empty."""
    fields = {"spec.nodeName": node, "status.podIP": address}
    variables = {}
    for each in container["env"]:
        if "value" in each:
            variables[each["name"]] = each["value"]
        elif secret := each["valueFrom"].get("secretKeyRef"):
            variables[each["name"]] = base64.b64decode(objects["Secret", secret["name"]]["data"][secret["key"]]).decode()
        else:
            variables[each["name"]] = fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
    for source in container.get("envFrom", []):
        secret = objects.get(("Secret", source["secretRef"]["name"]), {"data": {}})
        variables.update({name: base64.b64decode(value).decode() for name, value in secret["data"].items()})
    return variables


def runs_agent(workload):
    return workload["spec"]["template"]["spec"]["containers"][0].get("command") == ["/usr/bin/metlog-agent"]


def chart(binary):
    version = sh(binary, "--version").split()[1]
    assert yaml.safe_load((CHART[0] / "Chart.yaml").read_text())["appVersion"] == version
    manifests, configurations = [], 0
    for values in VARIANTS:
        sh("helm", "lint", "--strict", *CHART, *values)
        manifests.append(sh("helm", "template", "demo", *CHART, *values))
        objects = by_name(manifests[-1])
        for (kind, name), workload in objects.items():
            if kind in ("Deployment", "DaemonSet"):
                pod = workload["spec"]["template"]["spec"]
                [container] = pod["containers"]
                assert ("ServiceAccount", pod["serviceAccountName"]) in objects
                variables = environment(objects, container, "node-1.example", "127.0.0.1")
                sh(agent_of(binary) if runs_agent(workload) else binary, "check", "--config", folder(objects["ConfigMap", name]["data"]) / "metlog.toml", env=variables)
                configurations += 1
    validated = sh("kubernetes-validate", "--strict", folder({"all.yaml": "".join(manifests)}) / "all.yaml").count("passed for resource")
    assert validated == sum(len(by_name(manifest)) for manifest in manifests), f"only {validated} objects were validated"
    for values, expected in PROGRAMS.items():
        objects = by_name(sh("helm", "template", "metlog", *CHART, f"--set={PER_NODE},{values}"))
        merges = 'warehouse.compactor = "serve"' in objects.get(("ConfigMap", "metlog-server"), {}).get("data", {}).get("metlog.toml", "")
        assert (runs_agent(objects["DaemonSet", "metlog-listener"]), ("Deployment", "metlog-server") in objects, merges) == (expected,) * 3, values
    for values in RENAMED:
        new, former = (sh("helm", "template", "metlog", *CHART, "--set", values.replace("KEY", key)) for key in ("prober", "agent"))
        assert new == former != sh("helm", "template", "metlog", *CHART), values
    for mistake, message in MISTAKES.items():
        done = subprocess.run(["helm", "template", *CHART, "--set", mistake], capture_output=True, text=True)
        assert done.returncode != 0 and message in done.stderr, f"{mistake}: {done.stderr}"
    return f"{len(VARIANTS)} variants: {validated} valid objects, {configurations} valid configurations; {len(MISTAKES)} mistakes refused"
