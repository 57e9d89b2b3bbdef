"""What an agent costs, on loopback: resident memory, and CPU time (user and kernel, all threads) per probe."""
import argparse, contextlib, json, pathlib, socket, subprocess, sys, tempfile, time

from mesh_tables import publish
from metlog_process import free_port

NODES, TRAIN, MEMORY_MB_MAX = 128, 10, 20


def cpu_seconds(pid):
    return sum(int(file.read_text().split()[0]) for file in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def memory_mb(pid, field="VmRSS"):
    lines = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(lines[field].split()[0]) * 1024 / 1e6


def measure(binary, sections, warm_up, seconds):
    """Runs an agent for each [mesh] section. Returns (CPU seconds per second, resident MB, anonymous MB) of each."""
    with contextlib.ExitStack() as stack:
        folder, results = stack.enter_context(tempfile.TemporaryDirectory()), stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        results.bind(("127.0.0.1", 0))
        pids = []
        for keys in sections:
            keys = keys | dict(to=f"127.0.0.1:{results.getsockname()[1]}", discovery="static")
            file = pathlib.Path(folder, keys["name"])
            file.write_text("[mesh]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()))
            agent = stack.enter_context(subprocess.Popen([binary, "mesh", "--config", file], stderr=subprocess.DEVNULL))
            stack.callback(agent.kill)
            pids.append(agent.pid)
        time.sleep(warm_up)
        before = [cpu_seconds(pid) for pid in pids]
        time.sleep(seconds)
        return [((cpu_seconds(pid) - cpu) / seconds, memory_mb(pid), memory_mb(pid, "RssAnon")) for pid, cpu in zip(pids, before)]


def two_agents(binary, kinds):
    """One agent probes another under 127 names, which separates the cost of the two sides."""
    source, target, interval = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}", 2
    responder = dict(name="responder", listen=target, peers=[f"responder={target}"])
    prober = dict(name="prober", listen=source, peers=[f"n{n}={target}" for n in range(1, NODES)], kinds=kinds, interval=f"{interval}s")
    rate = (NODES - 1) * (TRAIN * ("udp" in kinds) + ("tcp" in kinds)) / interval
    responding, probing = measure(binary, [responder, prober], 3, 5 * interval)
    return [(f"{' and '.join(kinds).replace('udp', 'UDP').replace('tcp', 'TCP')}, {side}", rate, *used)
            for side, used in (("probing", probing), ("responding", responding))]


def full_mesh(binary):
    """The largest full mesh with the default settings: each agent both probes and responds."""
    addresses = {f"n{n}": f"127.77.0.{n + 1}:15570" for n in range(NODES)}
    peers = [f"{name}={address}" for name, address in addresses.items()]
    cpu, resident, anonymous = zip(*measure(binary, [dict(name=name, listen=at, peers=peers) for name, at in addresses.items()], 15, 20))
    return f"{NODES} probers with the defaults, both sides", (NODES - 1) * (TRAIN + 1) / 10, sum(cpu) / NODES, max(resident), max(anonymous)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--write", help="the document that gets the table")
    options = parser.parse_args()
    rows = [row for kinds in (["udp", "tcp"], ["udp"], ["tcp"]) for row in two_agents(options.binary, kinds)] + [full_mesh(options.binary)]
    publish("cost", ["prober", "probes/s", "CPU per probe, µs", "CPU, % of a core", "resident, MB", "of that anonymous, MB"],
            [(what, f"{rate:.0f}", f"{cpu / rate * 1e6:.1f}", f"{cpu * 100:.2f}", f"{resident:.1f}", f"{anonymous:.1f}")
             for what, rate, cpu, resident, anonymous in rows], options.write)
    if max(row[3] for row in rows) > MEMORY_MB_MAX:
        sys.exit(f"a prober uses more than {MEMORY_MB_MAX} MB")


if __name__ == "__main__":
    main()
