"""Lints the Dockerfiles, builds Dockerfile.binary with Buildah, and runs the result."""
import functools, json, shutil, socket
from pathlib import Path

from containers import Image, Network
from host import CACHE, DOCKER, ROOT, WORK, agent_of, column, eventually, folder, get, sh


def lint(_):
    files = sorted(DOCKER.rglob("Dockerfile*"))
    sh("hadolint", *files)
    source, binary = ((DOCKER / name).read_text().split("FROM scratch")[1] for name in ("Dockerfile", "Dockerfile.binary"))
    assert source == binary, "the last stages of Dockerfile and Dockerfile.binary differ"
    return f"hadolint passes {len(files)} Dockerfiles"


@functools.cache
def build(binary, *options):
    """An image, with a bootstrapped Debian as the base of its build stage."""
    def buildah(*arguments):
        return sh("buildah", "--root", WORK / "images", "--runroot", WORK / "run", "--storage-driver", "vfs", *arguments).strip()

    base = buildah("from", "scratch")
    sh("tar", "-xf", CACHE / "debian.tar", "-C", buildah("mount", base))
    buildah("commit", "--rm", base, "localhost/debian")
    context = folder()
    shutil.copytree(DOCKER, context / "docker")
    for file in (ROOT / ".dockerignore", *ROOT.glob("LICENSE-*")):
        shutil.copy(file, context)
    (context / "target/release").mkdir(parents=True)
    shutil.copy(binary, context / "target/release/metlog")
    if "--target=server" not in options:
        (context / "target/agent").mkdir()
        shutil.copy(agent_of(binary), context / "target/agent")
    buildah("build", "--isolation=chroot", "--format=docker", "--pull-never", "--build-arg=BASE=localhost/debian", "--tag=metlog",
            *options, "--file", context / "docker/Dockerfile.binary", context)
    config = json.loads(buildah("inspect", "--type=image", "metlog"))["Docker"]["config"]
    return Image(Path(buildah("mount", buildah("from", "--pull-never", "metlog"))), config, {})


def volume(image, path):
    """A new volume. As in Docker, it belongs to the owner of its folder in the image."""
    inside = image.root / path.lstrip("/")
    return folder(owner=inside.stat().st_uid if inside.exists() else 0)


def wait_healthy(container, image):
    eventually(f"{container.name} is healthy", lambda: container.exec(*image.config["Healthcheck"]["Test"][1:]))


def image(binary):
    built = build(binary)
    assert not built.config["User"].startswith("0")
    with Network() as network:
        volumes = {path: volume(built, path) for path in built.config["Volumes"]}
        container = network.add("metlog").start(built, volumes=volumes)
        wait_healthy(container, built)
        assert b"<html" in get(f"http://{container.address}:5580/")
        for port in (port for port in built.config["ExposedPorts"] if port.endswith("tcp")):
            socket.create_connection((container.address, port.split("/")[0])).close()
        sh(binary, "send", "--to", f"{container.address}:5565", "hello")
        eventually("the message is in SQL", lambda: column(container.exec, "select payload from messages") == ["hello"])
        container.stop("KILL")
        wait_healthy(container.restart(), built)
        assert column(container.exec, "select payload from messages") == ["hello"]
        assert container.stop() == 0
        own = {"/etc/metlog": folder({"metlog.toml": 'warehouse.retention.messages = "30d"'})}
        container = network.add("recreated").start(built, environment={"METLOG_INSECURE": "true"}, mounts=own, volumes=volumes)
        wait_healthy(container, built)
        assert b"<html" in get(f"http://{container.address}:5580/")
        sh(binary, "send", "--to", f"{container.address}:5565", "later")
        eventually("a user's file keeps the ports and the data", lambda: column(container.exec, "select payload from messages order by 1") == ["hello", "later"])
        assert container.stop() == 0
        small = build(binary, "--target=agent")
        assert [file.name for file in (small.root / "usr/bin").iterdir()] == ["metlog-agent"]
        agent = network.add("agent").start(small, volumes={path: volume(small, path) for path in small.config["Volumes"]})
        wait_healthy(agent, small)
        assert agent.stop() == 0
    size = int(sh("du", "-sb", built.root).split()[0])
    return f"{size / 1e6:.0f} MB, of which {Path(binary).stat().st_size / 1e6:.0f} are the binary; non-root, read-only, survives a kill"
