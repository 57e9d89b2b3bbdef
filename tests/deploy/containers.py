"""Runs containers with runc, Docker's own runtime, on a private bridge with DNS and without a route to the outside."""
import contextlib, ctypes, json, os, shutil, socket, subprocess, sys, threading
from collections import namedtuple

from host import CACHE, WORK, folder, sh

CLONE_NEWNET = 0x40000000
GATEWAY = "10.77.0.1"
RUNC = ("runc", "--root", str(WORK / "runc"))

# `config` has the keys of Docker's image configuration; `mounts` map a path in the container to one on the host.
Image = namedtuple("Image", "root config mounts")


def stand_in(*entrypoint, mounts=()):
    """Takes the place of a third party's image: this machine's programs, with the tools of the tests in /opt."""
    system = {path: path for path in ("/usr", "/bin", "/lib", "/lib64", "/etc") if os.path.exists(path)}
    tools = {"/opt/conda": CACHE / "conda/deploy", "/opt/kafka": CACHE / "java/kafka", "/opt/bin/node": shutil.which("node")}
    root = folder()
    (root / "tmp").mkdir()
    config = {"Entrypoint": list(entrypoint), "Env": ["PATH=/opt/bin:/opt/conda/bin:/usr/bin"]}
    return Image(root, config, {**system, **tools, **dict(mounts)})


class Network(contextlib.ExitStack):
    """Inside `with`, this thread is on the bridge too. If the block fails, the logs of all containers are printed."""

    def __enter__(self):
        self.names, self.containers = {}, []
        libc, outside = ctypes.CDLL(None), self.enter_context(open("/proc/thread-self/ns/net"))
        assert libc.unshare(CLONE_NEWNET) == 0, "cannot create a network namespace"
        self.callback(libc.setns, outside.fileno(), CLONE_NEWNET)
        sh("ip", "-batch", "-", input=f"link set lo up\nlink add br0 address 02:00:00:00:00:01 up type bridge\naddr add {GATEWAY}/24 dev br0\n")
        dns = socket.socket(type=socket.SOCK_DGRAM)
        dns.bind((GATEWAY, 53))
        threading.Thread(target=self._resolve, args=(dns,), daemon=True).start()
        return self

    def __exit__(self, failure, *more):
        for container in self.containers if failure else ():
            print(f"--- {container.name}\n{container.log()}", file=sys.stderr)
        return super().__exit__(failure, *more)

    def _resolve(self, dns):
        """Answers A queries by their first label."""
        while True:
            query, client = dns.recvfrom(512)
            end = query.index(0, 12)
            addresses = self.names.get(query[13:13 + query[12]].decode(), []) if query[end + 2] == 1 else []
            answers = b"".join(bytes.fromhex("c00c 0001 0001 00000001 0004") + socket.inet_aton(a) for a in addresses)
            dns.sendto(query[:2] + bytes([0x81, 0x80, 0, 1, 0, len(addresses), 0, 0, 0, 0]) + query[12:end + 5] + answers, client)

    def add(self, name, *aliases):
        """A container with an address and DNS names, not yet started."""
        number = len(self.containers) + 2
        container = Container(name, f"10.77.0.{number}")
        container.namespace.touch()
        sh("unshare", f"--net={container.namespace}", "true")
        self.callback(sh, "umount", container.namespace)
        self.callback(container.remove)
        sh("ip", "link", "add", f"v{number}", "up", "master", "br0", "type", "veth", "peer", "eth0", "netns", container.namespace)
        sh("nsenter", f"--net={container.namespace}", "ip", "-batch", "-",
           input=f"link set lo up\nlink set eth0 up\naddr add {container.address}/24 dev eth0\nroute add default via {GATEWAY}\n")
        self.containers.append(container)
        for each in (name, *aliases):
            self.names.setdefault(each, []).append(container.address)
        return container


class Container:
    def __init__(self, name, address):
        self.name, self.address, self.process = name, address, None
        self.bundle = folder({"log": "", "resolv.conf": f"nameserver {GATEWAY}\n", "hosts": f"127.0.0.1 localhost\n{address} {name}\n"})
        self.id, self.namespace = f"metlog-{self.bundle.name}", self.bundle / "net"

    def start(self, image, arguments=None, environment=(), mounts=(), volumes=(), user=None, read_only=True, memory=None, entrypoint=None):
        """Starts it without capabilities. `mounts` are read-only and `volumes` writable; `memory` is a limit in bytes."""
        config = image.config
        uid, gid = map(int, (user or config.get("User", "0:0")).split(":"))
        files = {f"/etc/{name}": self.bundle / name for name in ("hosts", "resolv.conf")}
        binds = [{"destination": target, "source": str(source), "options": ["bind", mode]}
                 for mode, paths in (("ro", image.mounts), ("ro", files), ("ro", mounts), ("rw", volumes)) for target, source in dict(paths).items()]
        kernel = [{"destination": target, "type": kind, "source": kind, "options": [mode]} for target, kind, mode in
                  (("/proc", "proc", "rw"), ("/dev", "tmpfs", "rw"), ("/sys", "sysfs", "ro"), ("/sys/fs/cgroup", "cgroup", "ro"))]
        (self.bundle / "config.json").write_text(json.dumps({
            "ociVersion": "1.0.2", "hostname": self.name, "root": {"path": str(image.root), "readonly": read_only}, "mounts": kernel + binds,
            "process": {
                "args": (entrypoint or config["Entrypoint"]) + (arguments or config.get("Cmd", [])), "cwd": config.get("WorkingDir", "/"),
                "env": config["Env"] + [f"{name}={value}" for name, value in dict(environment).items()],
                "user": {"uid": uid, "gid": gid}, "noNewPrivileges": True, "capabilities": {}},
            "linux": {
                "namespaces": [{"type": "network", "path": str(self.namespace)}] + [{"type": kind} for kind in ("pid", "mount", "uts", "ipc")],
                "resources": {"memory": {"limit": memory}} if memory else {}}}))
        return self.restart()

    def restart(self):
        with open(self.bundle / "log", "ab") as log:
            self.process = subprocess.Popen([*RUNC, "run", "--bundle", self.bundle, self.id], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def exec(self, *command):
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has ended with {self.process.returncode}")
        return sh(*RUNC, "exec", self.id, *command, stdin=subprocess.DEVNULL)

    def stop(self, signal="TERM"):
        """Returns the exit code."""
        sh(*RUNC, "kill", self.id, signal)
        return self.process.wait(120)

    def log(self):
        return (self.bundle / "log").read_text(errors="replace")[-1500:]

    def remove(self):
        while self.process and self.process.poll() is None:
            subprocess.run([*RUNC, "kill", self.id, "KILL"], capture_output=True)
