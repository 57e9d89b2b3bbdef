"""The programs on the nodes, and what can happen to a host: it is killed, its clock is wrong, its CPU is taken."""
import collections, contextlib, json, os, pathlib, signal, struct, subprocess, time

from . import network

INTERVAL = 1
# Between two retransmissions of a SYN, so that none races with the timeout.
TIMEOUT = 2.6


class Hosts:
    def __init__(self, folder):
        self.folder, self.commands, self.processes = folder, collections.defaultdict(dict), collections.defaultdict(dict)
        self.kills = []  # (address, time): results that were under way then are gone

    def install(self, node, program, *command):
        self.commands[node][program] = command

    def install_agent(self, node, metlog, **keys):
        """An agent that reports to `metlog`, with these keys of [mesh]."""
        shim, clock, config = (self.folder / name for name in ("clock.so", f"{node.name}.clock", f"{node.name}.toml"))
        if not shim.exists():
            subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", shim, pathlib.Path(__file__).parents[2] / "support/clock.c", "-ldl"], check=True)
        clock.write_bytes(bytes(8))
        keys |= dict(name=node.name, zone="dc", rack=f"rack{node.rack}", listen=f"{node.address}:{network.PORT}", interval=f"{INTERVAL}s",
                     to=f"{network.LISTENER}:{metlog.metlog}", timeout=f"{TIMEOUT * 1000:.0f}ms", first_source_port=network.FIRST_SOURCE_PORT)
        config.write_text("[mesh]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()))
        self.install(node, "metlog", "env", f"LD_PRELOAD={shim}", f"CLOCK_OFFSET={clock}", metlog.binary, "mesh", "--config", config)

    def log(self, node, program):
        return self.folder / f"{node.name}.{program}.log"

    def start(self, node):
        for program, command in self.commands[node].items():
            with open(self.log(node, program), "ab") as log:
                self.processes[node][program] = subprocess.Popen(network.inside(node.name, *command), stdout=log, stderr=log, preexec_fn=network.prioritise)

    def stop(self, node, how=signal.SIGKILL):
        for program, process in self.processes.pop(node).items():
            assert process.poll() is None, f"{program} on {node.name} has ended: {self.log(node, program).read_text()[-1000:]}"
            process.send_signal(how)
            process.wait(30)
        if how == signal.SIGKILL:
            self.kills.append((node.address, time.time()))

    def set_clock(self, node, seconds):
        with open(self.folder / f"{node.name}.clock", "r+b") as file:
            file.write(struct.pack("q", seconds))

    def each_thread(self, node, act):
        for process in self.processes[node].values():
            for thread in os.listdir(f"/proc/{process.pid}/task"):
                with contextlib.suppress(ProcessLookupError):
                    act(int(thread))

    @contextlib.contextmanager
    def starving(self, node):
        """The node's programs share one CPU with a busy loop of a much higher priority."""
        cpus = os.sched_getaffinity(0)

        def confine(thread, nice=19):
            os.sched_setscheduler(thread, os.SCHED_OTHER, os.sched_param(0))
            os.setpriority(os.PRIO_PROCESS, thread, nice)
            os.sched_setaffinity(thread, {max(cpus)})

        def release(thread):
            network.prioritise(thread)
            os.sched_setaffinity(thread, cpus)

        hog = subprocess.Popen(["sh", "-c", "while :; do :; done"], preexec_fn=lambda: confine(0, nice=-5))
        self.each_thread(node, confine)
        yield
        hog.kill()
        hog.wait()
        self.each_thread(node, release)
