"""Installs the chart on a real Kubernetes API server with RBAC, then plays the kubelet: runs its pods from the real image."""
import json, ssl, urllib.request

from chart import CHART, VARIANTS, by_name, environment
from containers import Network, stand_in
from host import column, eventually, folder, get, sh
from image import build

NODES = {"node-1": "a", "node-2": "a", "node-3": "b"}
ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"


class Cluster:
    def __init__(self, network):
        self.network, files = network, folder({"tokens.csv": "admin,admin,1,system:masters\n"})
        sh("openssl", "genrsa", "-out", files / "key.pem", 2048)
        url = "http://0.0.0.0:2379"
        # /dev is in memory: etcd fails requests when fsync is slow. And the API server exits if etcd is not there soon.
        etcd = network.add("etcd").start(stand_in("etcd"), ["--data-dir=/dev/etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"])
        eventually("etcd is ready", lambda: get(f"http://{etcd.address}:2379/health"))
        self.address = network.add("apiserver").start(stand_in("kube-apiserver"), [
            "--etcd-servers=http://etcd:2379", "--authorization-mode=RBAC", "--token-auth-file=/pki/tokens.csv", "--cert-dir=/pki",
            "--service-account-key-file=/pki/key.pem", "--service-account-signing-key-file=/pki/key.pem",
            "--service-account-issuer=https://kubernetes.default.svc", "--service-cluster-ip-range=10.78.0.0/24", "--watch-cache=false",
        ], volumes={"/pki": files}).address
        self.url, self.authority = f"https://{self.address}:6443", files / "apiserver.crt"
        eventually("the API server is ready", lambda: self.call("/readyz") and self.call("/api/v1/namespaces/default"))

    def call(self, path, body=None):
        request = urllib.request.Request(
            self.url + path, body and json.dumps(body).encode(), {"Authorization": "Bearer admin", "Content-Type": "application/json"})
        return urllib.request.urlopen(request, context=ssl.create_default_context(cafile=self.authority), timeout=60).read()

    def helm(self, *arguments):
        connection = f"--kube-apiserver={self.url}", "--kube-token=admin", f"--kube-ca-file={self.authority}", "--kubeconfig=/dev/null"
        return sh("helm", *connection, *arguments)

    def credentials(self, account):
        token = json.loads(self.call(f"{ACCOUNTS}/{account}/token", {"spec": {}}))["status"]["token"]
        return {"/var/run/secrets/kubernetes.io/serviceaccount": folder({"token": token, "ca.crt": self.authority.read_text()})}

    def may_read_nodes(self, template):
        """By the authorizer's cache, which follows a change of roles a moment later."""
        user = f"system:serviceaccount:default:{template['spec']['serviceAccountName']}"
        review = {"spec": {"user": user, "resourceAttributes": {"verb": "get", "resource": "nodes"}}}
        return json.loads(self.call("/apis/authorization.k8s.io/v1/subjectaccessreviews", review))["status"]["allowed"]

    def run_pod(self, image, objects, template, node):
        spec, labels = template["spec"], template["metadata"]["labels"]
        [container], security, account = spec["containers"], spec["securityContext"], spec["serviceAccountName"]
        services = [name for (kind, name), each in objects.items() if kind == "Service" and each["spec"]["selector"].items() <= labels.items()]
        pod = self.network.add(f"{container['name']}-{node}", *services)
        mounts = self.credentials(account) if spec["automountServiceAccountToken"] else {}
        volumes, paths = {}, {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
        for volume in spec["volumes"]:
            if "configMap" in volume:
                mounts[paths[volume["name"]]] = folder(objects["ConfigMap", volume["configMap"]["name"]]["data"])
            else:
                assert ("PersistentVolumeClaim", volume["persistentVolumeClaim"]["claimName"]) in objects
                volumes[paths[volume["name"]]] = folder(owner=security["fsGroup"])
        variables = {"KUBERNETES_SERVICE_HOST": self.address, "KUBERNETES_SERVICE_PORT": 6443, **environment(objects, container, node, pod.address)}
        limit = container["resources"]["limits"]["memory"]
        pod.start(image, container["args"], variables, mounts, volumes, f"{security['runAsUser']}:{security['runAsGroup']}",
                  container["securityContext"]["readOnlyRootFilesystem"], int(limit[:-2]) << {"Mi": 20, "Gi": 30}[limit[-2:]], container.get("command"))
        for name in (name for name in container if name.endswith("Probe")):
            eventually(f"{name} of {pod.name}", lambda: probe(pod, container, container[name]) is not None)
        return pod


def probe(pod, container, spec):
    if "exec" in spec:
        return pod.exec(*spec["exec"]["command"])
    [port] = (port["containerPort"] for port in container["ports"] if port["name"] == spec["httpGet"]["port"])
    return get(f"http://{pod.address}:{port}{spec['httpGet']['path']}")


def check_pod_security(api, templates):
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    api.call("/api/v1/namespaces", {"metadata": {"name": "restricted", "labels": labels}})
    for template in templates:
        metadata = {"metadata": {"name": template["spec"]["serviceAccountName"]}}
        api.call("/api/v1/namespaces/restricted/serviceaccounts", metadata)
        api.call("/api/v1/namespaces/restricted/pods", {**template, **metadata})


def check_token_outlasts_upgrades(api):
    tokens = set()
    for replicas in (2, 3):
        api.helm("upgrade", "variants", *CHART, f"--values={CHART[0]}/ci/distributed-values.yaml", f"--set=server.replicas={replicas}")
        tokens.add(json.loads(api.call("/api/v1/namespaces/default/secrets/variants-metlog-query-token"))["data"]["token"])
    assert len(tokens) == 1, "an upgrade replaces query.token"


def cluster(binary):
    image = build(binary)
    with Network() as network:
        api = Cluster(network)
        for node, zone in NODES.items():
            api.call("/api/v1/nodes", {"metadata": {"name": node, "labels": {"topology.kubernetes.io/zone": zone, "rack": f"r{node[-1]}"}}})
        for values in VARIANTS:
            api.helm("upgrade", "--install", "variants", *CHART, "--reset-values", *values)
        check_token_outlasts_upgrades(api)
        api.helm("install", "metlog", *CHART, "--set=agent.rackLabel=rack,agent.config.mesh.interval=1s")
        objects = by_name(api.helm("get", "manifest", "metlog"))
        templates = [objects[key]["spec"]["template"] for key in (("Deployment", "metlog-listener"), ("DaemonSet", "metlog-agent"))]
        check_pod_security(api, templates)
        listener = api.run_pod(image, objects, templates[0], "node-1")
        eventually("the role is granted", lambda: api.may_read_nodes(templates[1]))
        agents = [api.run_pod(image, objects, templates[1], node) for node in NODES]
        expected = {f"{source} {target} {zone} r{target[-1]}" for source in NODES for target, zone in NODES.items() if source != target}
        query = "select distinct concat_ws(' ', source, target, target_zone, target_rack) from pings where received > 0"
        eventually("agents find each other, with zones and racks", lambda: set(column(listener.exec, query)) == expected)
        api.helm("upgrade", "metlog", *CHART, "--set=agent.zoneLabel=")
        eventually("the role is revoked", lambda: not api.may_read_nodes(templates[1]))
        assert agents[0].stop() == 0
        assert agents[0].restart().process.wait(60) == 1 and "403 Forbidden" in agents[0].log(), "the ClusterRole is not what grants access"
        api.helm("uninstall", "metlog")
        assert b"deletionTimestamp" not in api.call("/api/v1/namespaces/default/persistentvolumeclaims/metlog-listener")
    return f"{len(VARIANTS)} variants installed; restricted pods; 3 agents gossip, with zones and racks from node labels"
