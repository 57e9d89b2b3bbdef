"""`[listener.kubernetes]` in a real server: with a mock of the API, and with a real API server and the chart's role."""

import contextlib
import http.server
import json
import queue
import socket
import subprocess
import threading
from pathlib import Path

import pytest
import requests
from metlog_process import free_port, until
from reloading import command

CHART = Path(__file__).parents[2] / "docker/helm/metlog"
OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "cart-5d9c7", "uid": "1", "controller": True}
CART = {"name": "cart-5d9c7-x", "labels": {"app": "cart", "pod-template-hash": "5d9c7"}, "ownerReferences": [OWNER]}
CART_FIELDS = {"node": "node-1", "owner": "cart", "owner.kind": "Deployment", "label.app": "cart"}
QUIET = {"name": "quiet", "annotations": {"metlog/exclude": "true", "metlog/exclude.loud": "false"}}
PLAIN = {"name": "plain", "annotations": {"metlog/format": "lines"}}


def following(start_metlog, directory, settings, **options):
    extra = f'[[listener.files]]\npaths = ["{directory}/pods/*/*/*.log"]\n[listener.kubernetes]\nnode = "node-1"\n'
    return start_metlog(extra=extra + settings, **options)


def log(directory, pod, text, container="app"):
    path = directory / f"pods/default_{pod['name']}_{pod['uid']}/{container}/0.log"
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(path, "a") as file:
        file.write(f'2025-03-04T05:06:07Z stdout F {{"msg":"{text}"}}\n')


def fields_of(metlog, payload):
    query = f"select fields from messages where payload = '{payload}'"
    [row] = until(f"{payload} arrives", lambda: metlog.sql(query), 60)
    return {key: value for key, value in row["fields"].items() if key in CART_FIELDS}


def stored_so_far(metlog):
    return sorted(row["payload"] for row in metlog.sql("select payload from messages"))


def payloads(metlog):
    """All of them, once the files have been read."""
    until("all is read", lambda: not any(file["lag_bytes"] for file in json.loads(metlog.get("/api/files"))["files"]))
    return stored_so_far(metlog)


def problems(metlog):
    return " ".join(json.loads(metlog.get("/api/files"))["problems"])


@contextlib.contextmanager
def mock_api(port, pods, on_request=lambda path: None):
    """Lists these pods, and sends what is put into the queue to a watch. `None` ends that.

    If `on_request` returns a status, the request is refused with it.
    """
    events = queue.Queue()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            assert "fieldSelector=spec.nodeName%3Dnode-1" in self.path and "Authorization" not in self.headers
            if status := on_request(self.path):
                self.send_error(status)
                return
            self.send_response(200)
            self.end_headers()
            if "watch=true" not in self.path:
                items = [{"metadata": pod} for pod in pods]
                self.wfile.write(json.dumps({"metadata": {"resourceVersion": "7"}, "items": items}).encode())
                return
            for kind, pod in iter(events.get, None):
                self.wfile.write(json.dumps({"type": kind, "object": {"metadata": pod}}).encode() + b"\n")

    with http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield events
        finally:
            server.shutdown()
            events.put(None)


def test_pods_describe_their_logs_and_known_ones_are_read_without_the_api(start_metlog, tmp_path):
    cart, quiet, plain = (pod | {"namespace": "default", "uid": pod["name"]} for pod in [CART, QUIET, PLAIN])
    successor = cart | {"uid": "2", "labels": {"app": "next"}, "annotations": {"metlog/format": "xml"}}
    for pod, text, container in [
        (cart, "a", "app"),
        (quiet, "excluded", "app"),
        (quiet, "b", "loud"),
        (plain, "c", "app"),
    ]:
        log(tmp_path, pod, text, container)
    port = free_port()
    with mock_api(port, [cart, quiet, plain]) as events:
        metlog = following(start_metlog, tmp_path, f'url = "http://127.0.0.1:{port}"\n')
        assert (fields_of(metlog, "a"), fields_of(metlog, "b")) == (CART_FIELDS, {"node": "node-1"})
        events.put(("DELETED", cart))
        events.put(("ADDED", successor))
        until("the annotation is reported", lambda: "metlog/format is not auto" in problems(metlog))
    until("the outage is reported", lambda: "wait until their annotations" in str(metlog.health()["problems"]))
    log(tmp_path, cart, "d")
    log(tmp_path, successor, "e")
    assert (fields_of(metlog, "d"), fields_of(metlog, "e")["label.app"]) == (CART_FIELDS, "next")

    metlog.kill()
    log(tmp_path, quiet, "excluded")
    log(tmp_path, cart, "f")
    with socket.create_server(("127.0.0.1", port)):  # It never responds.
        metlog.start()
        assert fields_of(metlog, "f") == {}
        assert payloads(metlog) == ["a", "b", "d", "e", "f", '{"msg":"c"}']
    until("the outage is reported", lambda: "wait until their annotations" in problems(metlog))
    with mock_api(port, [cart]):
        until("the API is back", lambda: not problems(metlog))
        log(tmp_path, cart, "g")
        assert fields_of(metlog, "g") == CART_FIELDS


def named(pod, name):
    return pod | {"namespace": "default", "name": name, "uid": name}


def test_excluded_pod_is_not_stored_however_late_the_api_describes_it(start_metlog, tmp_path):
    cart = named(CART, "cart")
    pods = [cart, named(QUIET, "first")]
    paths = []
    may_list = threading.Event()

    def on_request(path):
        paths.append(path)
        may_list.wait()

    log(tmp_path, cart, "a")
    log(tmp_path, pods[1], "excluded")
    (tmp_path / "plain.log").write_text("no pod's last words")
    port = free_port()
    with mock_api(port, pods, on_request) as events:
        settings = f'url = "http://127.0.0.1:{port}"\n[[listener.files]]\npaths = ["{tmp_path}/plain.log"]\n'
        metlog = following(start_metlog, tmp_path, settings)
        # That line takes seconds, and other files do not wait for the first list.
        until("the other file is read", lambda: metlog.ledger()["received"])
        may_list.set()
        assert fields_of(metlog, "a") == CART_FIELDS

        # The watch says nothing about these two.
        pods += [named(QUIET, "second"), named(CART, "third")]
        log(tmp_path, pods[2], "excluded")
        log(tmp_path, pods[3], "b")
        assert fields_of(metlog, "b") == CART_FIELDS

        events.put(("BOOKMARK", {"resourceVersion": "9"}))
        events.put(None)
        until("the watch resumes", lambda: "watch=true" in paths[-1] and "resourceVersion=9" in paths[-1])
        assert sum("resourceVersion=0" in path for path in paths) == 1

        log(tmp_path, named(CART, "deleted"), "c")
        until("the pod is mentioned", lambda: "default/deleted are not read" in str(metlog.health().get("warnings")))
        assert metlog.health()["problems"] == []
        assert stored_so_far(metlog) == ["a", "b", "no pod's last words"]


@pytest.mark.parametrize("status", [403, 503])
def test_new_pods_wait_out_an_outage_while_other_inputs_go_on(start_metlog, tmp_path, status):
    pods = [named(CART, "cart"), named(QUIET, "vault")]
    log(tmp_path, pods[0], "paid")
    log(tmp_path, pods[1], "excluded")
    (tmp_path / "plain.log").write_text("plain\n")
    port, refused, is_back = free_port(), [], threading.Event()

    def refusal(path):
        refused.append(path)
        return None if is_back.is_set() else status

    with mock_api(port, pods, refusal):
        settings = f'url = "http://127.0.0.1:{port}"\n[[listener.files]]\npaths = ["{tmp_path}/plain.log"]\n'
        metlog = following(start_metlog, tmp_path, settings)
        # Attempts are a second apart, so this is more than the logs of a pod with saved annotations would wait.
        until("the outage has lasted", lambda: len(refused) >= 9, 60)
        assert stored_so_far(metlog) == ["plain"]
        done = command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}")
        assert done.returncode == 1 and "wait until their annotations are known" in done.stdout + done.stderr
        assert str(status) in str(metlog.health()["problems"])

        is_back.set()
        assert fields_of(metlog, "paid") == CART_FIELDS
        assert payloads(metlog) == ["paid", "plain"]


def test_node_without_the_pods_of_the_logs_is_a_problem(start_metlog, tmp_path):
    log(tmp_path, named(CART, "cart"), "a")
    port = free_port()
    with mock_api(port, []):
        metlog = following(start_metlog, tmp_path, f'url = "http://127.0.0.1:{port}"\n')
        [problem] = until("it is reported", lambda: metlog.health()["problems"], 60)
        assert "default/cart" in problem and "no such pod on the node `node-1`" in problem
        assert stored_so_far(metlog) == []


@pytest.fixture
def cluster(conda_program, tmp_path):
    """A real API server on loopback: its port, its authority's file, and a function that posts to it as an admin."""
    port, authority, key = free_port(), tmp_path / "apiserver.crt", tmp_path / "key.pem"
    clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True)
    (tmp_path / "tokens.csv").write_text("admin,admin,1,system:masters\n")
    commands = [
        f"etcd --data-dir={tmp_path}/etcd --listen-client-urls={clients} --advertise-client-urls={clients} "
        f"--listen-peer-urls={peers} --initial-advertise-peer-urls={peers} --initial-cluster=default={peers}",
        f"kube-apiserver --etcd-servers={clients} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 "
        f"--secure-port={port} --endpoint-reconciler-type=none --authorization-mode=RBAC --cert-dir={tmp_path} "
        f"--token-auth-file={tmp_path}/tokens.csv --service-account-key-file={key} --service-account-issuer=test "
        f"--service-account-signing-key-file={key} --service-cluster-ip-range=10.78.0.0/24",
    ]

    def call(path, body=None):
        options = {"json": body, "headers": {"Authorization": "Bearer admin"}, "verify": authority, "timeout": 60}
        response = requests.request("POST" if body else "GET", f"https://127.0.0.1:{port}{path}", **options)
        response.raise_for_status()
        return response

    def is_ready():
        with contextlib.suppress(OSError):
            return call("/readyz") and call("/api/v1/namespaces/default")

    with contextlib.ExitStack() as stack, open(tmp_path / "cluster.log", "wb") as output:
        for program, *arguments in map(str.split, commands):
            process = subprocess.Popen([conda_program("kubernetes", program), *arguments], stderr=output)
            stack.enter_context(process)
            stack.callback(process.kill)
        until("the API server is ready", is_ready, 180)
        yield port, authority, call


@pytest.mark.full
@pytest.mark.real_clock(reason="the API server dates its certificate by the real clock")
def test_real_api_server_with_the_role_of_the_chart(start_metlog, cluster, conda_program, tmp_path):
    (port, authority, call), namespace, token = cluster, "/api/v1/namespaces/default", tmp_path / "token"

    def install(*values):
        connection = [f"--kube-apiserver=https://127.0.0.1:{port}", "--kube-token=admin", f"--kube-ca-file={authority}"]
        command = [conda_program("helm", "helm"), "--kubeconfig=/dev/null", *connection, "upgrade", "--install"]
        files = [f"--values={CHART}/ci/per-node-values.yaml", "--set=image.repository=metlog,agent.enabled=false"]
        subprocess.run([*command, "metlog", CHART, *files, *values], check=True)

    def create(metadata, node="node-1"):
        spec = {
            "nodeName": node,
            "serviceAccountName": "metlog-listener",
            "containers": [{"name": "app", "image": "a"}],
        }
        return call(f"{namespace}/pods", {"metadata": metadata, "spec": spec}).json()["metadata"]

    install("--set=listener.podMetadata=false")
    account = f"{namespace}/serviceaccounts/metlog-listener"
    token.write_text(call(f"{account}/token", {"spec": {}}).json()["status"]["token"])
    cart, elsewhere = create(CART), create(QUIET | {"name": "elsewhere"}, "node-2")
    environment = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(port)}
    settings = f'token_file = "{token}"\nca_file = "{authority}"\n'
    metlog = following(start_metlog, tmp_path, settings, environment=environment)
    until("the missing role is reported", lambda: "403 Forbidden: the account must be allowed" in problems(metlog))
    log(tmp_path, cart, "early")

    install()
    assert call(account).json()["automountServiceAccountToken"]
    until("the role is granted", lambda: not problems(metlog), 60)
    quiet, plain = create(QUIET), create(PLAIN)
    until(
        "the watch reports them",
        lambda: plain["uid"] in "".join(map(Path.read_text, metlog.folder.glob("data/pods.json"))),
    )
    for pod, text in [(quiet, "excluded"), (plain, "a"), (elsewhere, "b"), (cart, "c")]:
        log(tmp_path, pod, text)
    assert (fields_of(metlog, "early"), fields_of(metlog, "c")) == (CART_FIELDS, CART_FIELDS)
    until("the other node's pod is mentioned", lambda: "default/elsewhere are not read" in problems(metlog), 60)
    assert stored_so_far(metlog) == ["c", "early", '{"msg":"a"}']
