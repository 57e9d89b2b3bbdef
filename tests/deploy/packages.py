"""Installs and runs the wheel with pipx, and the Debian packages on a fresh Debian that boots systemd."""
import contextlib, json, os, re, subprocess, sys
from pathlib import Path

from containers import Network
from host import CACHE, column, eventually, folder, sh


@contextlib.contextmanager
def background(*command, **options):
    log = folder() / "log"
    with log.open("w") as output, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options) as process:
        try:
            yield process
        except BaseException:
            print(log.read_text(errors="replace")[-3000:], file=sys.stderr)
            raise
        finally:
            process.terminate()


def wheel(_):
    [file], home = CACHE.glob("packages/*.whl"), folder()
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(home), "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(file.parent)}
    pipx = (sys.executable, "-m", "pipx")
    # pipx installs its own pip first. After that the wheel's folder is the only index.
    environment["PIPX_SHARED_LIBS"] = str(CACHE / "pipx-shared")
    sh(*pipx, "upgrade-shared", env={**os.environ, "PIPX_HOME": str(folder()), "PIPX_SHARED_LIBS": environment["PIPX_SHARED_LIBS"]})
    with Network():
        sh(*pipx, "install", "metlog", env=environment)
        assert (home / ".local/share/man/man1/metlog-up.1").exists()
        installed = lambda name, *arguments: sh(home / ".local/bin" / name, *arguments)
        with background(*pipx, "run", "metlog", "up", "--demo", env=environment, cwd=home):
            eventually("the demo has messages", lambda: column(installed, "select type from messages limit 1"))
            sh(next(home.rglob("venvs/metlog/bin/python")), "-c", "import metlog; metlog.init(logger='wheel'); metlog.message('hi')")
            eventually("the client works", lambda: column(installed, "select payload from messages where logger = 'wheel'"))
    return f"{file.name}, {file.stat().st_size / 1e6:.0f} MB: `pipx run metlog up --demo` works"


def init_of(nspawn):
    children = Path(f"/proc/{nspawn.pid}/task/{nspawn.pid}/children").read_text().split()
    return next((pid for pid in children if os.path.exists(f"/proc/{pid}/root/run/systemd/private")
                 and Path(f"/proc/{pid}/comm").read_text() == "systemd\n"), None)


def deb(_):
    [file], [agent], root = CACHE.glob("packages/metlog_*.deb"), CACHE.glob("packages/metlog-agent_*.deb"), folder()
    sh("lintian", "--allow-root", "--fail-on", "error,warning", file, agent)
    sh("tar", "-xf", CACHE / "debian.tar", "-C", root)
    with background("systemd-nspawn", "--boot", "--private-network", "--register=no", "--keep-unit", f"--machine=metlog-{os.getpid()}",
                    f"--directory={root}", f"--bind-ro={file}:/metlog.deb", f"--bind-ro={agent}:/agent.deb") as nspawn:
        init = eventually("systemd starts", lambda: init_of(nspawn))
        inside = lambda *command: sh("nsenter", "--all", "--target", init, *command, env={"PATH": "/usr/sbin:/usr/bin"})
        # Booting empties /tmp and creates users, which must not happen in the middle of an installation.
        eventually("the machine has booted", lambda: inside("systemctl", "is-active", "multi-user.target"))
        inside("apt-get", "install", "-y", "/metlog.deb")
        listener_unit(inside)
        own_file(inside, root)
        mesh_unit(inside, root)
        complete = ". /usr/share/bash-completion/completions/metlog; COMP_WORDS=(metlog hea) COMP_CWORD=1; _metlog metlog hea metlog"
        assert inside("bash", "-c", complete + "; echo $COMPREPLY") == "health\n"
        assert "librdkafka" in inside("zcat", "/usr/share/doc/metlog/LICENSE-THIRD-PARTY.gz")
        assert "demo" in inside("zcat", "/usr/share/man/man1/metlog-up.1.gz")
        swap(inside, root)
        inside("apt-get", "purge", "-y", "metlog")
        assert not inside("systemctl", "list-units", "--state=active", "--no-legend", "metlog*.service", "metlog*.socket"), "a unit outlives the package"
        assert not (root / "etc/metlog").exists() and any(root.glob("var/lib/metlog/warehouse/**/*.parquet"))
    return ", ".join(f"{each.name}, {each.stat().st_size / 1e6:.0f} MB" for each in (file, agent)) + ": lintian, install, units, kill, upgrade, swap and purge"


def listener_unit(inside):
    main_pid = lambda: inside("systemctl", "show", "--value", "-p", "MainPID", "metlog").strip()
    has_message = lambda: column(inside, "select payload from messages") == ["hello"]
    eventually("the service is healthy", lambda: inside("metlog", "health"))
    assert inside("stat", "-c", "%U", f"/proc/{main_pid()}") == "metlog\n"
    inside("metlog", "send", "hello")
    eventually("the message is in SQL", has_message)
    inside("systemctl", "reload", "metlog")
    sockets = lambda: inside("systemctl", "show", "-p", "ActiveState,InvocationID", "metlog.socket")
    held = sockets()
    for disruption in (("systemctl", "kill", "--signal=KILL", "--kill-whom=main", "metlog"), ("dpkg", "-i", "/metlog.deb")):
        before = main_pid()
        inside(*disruption)
        eventually("the service is back with its data", lambda: main_pid() != before and has_message())
        assert sockets() == held and "ActiveState=active" in held, "the sockets did not stay open"
    send = "echo -n upgrade:1\\|c > /dev/udp/127.0.0.1/8125"
    sent = inside("bash", "-c", f"dpkg -i /metlog.deb >&2 & while kill -0 $!; do {send}; ((n++)); sleep 0.05; done; wait $! && echo $n")
    counted = "select cast(sum(sum) as int) from metrics where name = 'upgrade'"
    eventually("no datagram is lost during an upgrade", lambda: column(inside, counted) == [int(sent)])
    inside("systemctl", "stop", "metlog")
    eventually("the sockets stop with the service", lambda: "ActiveState=inactive" in sockets())
    inside("systemctl", "start", "metlog")


def own_file(inside, root):
    """`systemctl restart` reports how the start went, and a user's file keeps the data, reads /home and can have port 514."""
    config = root / "etc/metlog/metlog.toml"
    packaged = config.read_text()

    def restarts(text):
        config.write_text(text)
        # `reset-failed` also resets systemd's limit on the rate of starts.
        return inside("sh", "-c", "systemctl reset-failed; systemctl restart metlog; echo $?") == "0\n"

    assert not restarts('warehouse.retension.messages = "30d"')
    (root / "home/app.log").write_text("from home\n")
    own = '[listener]\nsyslog = "127.0.0.1:514"\nfiles = [{ paths = ["/home/app.log"] }]\n'
    assert not restarts(own)
    advice = eventually("the log has advice", lambda: re.findall(r"\w+=CAP_\w+", inside("journalctl", "-u", "metlog")))
    (root / "etc/systemd/system/metlog.service.d").mkdir()
    (root / "etc/systemd/system/metlog.service.d/override.conf").write_text("\n".join(["[Service]", *advice]))
    inside("systemctl", "daemon-reload")
    assert restarts(own)
    inside("bash", "-c", "echo -n '<14>switch: link up' > /dev/udp/127.0.0.1/514")
    eventually("all rows are in SQL", lambda: column(inside, "select payload from messages order by 1") == ["from home", "hello", "link up"])
    assert restarts(packaged)


def mesh_unit(inside, root):
    assert inside("systemctl", "show", "--value", "-p", "ActiveState", "metlog-mesh") == "inactive\n"
    (root / "etc/metlog/environment").write_text("PEER=other=127.0.0.1:9\n")
    with open(root / "etc/metlog/metlog.toml", "a") as config:
        config.write('[mesh]\ndiscovery = "static"\npeers = ["${env:PEER}"]\ninterval = "1s"\n')
    inside("systemctl", "enable", "--now", "metlog-mesh")
    eventually("the agent reports", lambda: column(inside, "select distinct target from pings") == ["other"])


def swap(inside, root):
    """metlog-agent takes metlog's place with its configuration and data, and gives it back."""
    config = root / "etc/metlog/metlog.toml"
    edited = config.read_text()
    inside("apt-get", "install", "-y", "/agent.deb")
    inside("apt-get", "purge", "-y", "metlog")
    assert not (root / "usr/bin/metlog").exists() and config.read_text() == edited
    eventually("the agent is healthy", lambda: inside("metlog-agent", "health"))
    pid = inside("systemctl", "show", "--value", "-p", "MainPID", "metlog-agent").strip()
    assert inside("stat", "-c", "%U", f"/proc/{pid}") == "metlog\n"
    inside("bash", "-c", """echo -n '{"type": "t", "logger": "l", "payload": "swapped"}' > /dev/udp/127.0.0.1/5565""")
    assert json.loads(inside("metlog-agent", "status", "--json"))["ledger"]["stored"] > 0, "the ledger does not go on"
    assert "datafusion" not in inside("zcat", "/usr/share/doc/metlog-agent/LICENSE-THIRD-PARTY.gz")
    inside("apt-get", "install", "-y", "/metlog.deb")
    inside("apt-get", "purge", "-y", "metlog-agent")
    assert config.read_text() == edited
    payloads = eventually("metlog is back", lambda: column(inside, "select payload from messages order by 1"))
    assert [payloads.count(payload) for payload in ("hello", "swapped")] == [1, 1], payloads
