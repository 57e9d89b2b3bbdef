"""metlog beside other tools on the fabric, all at once and under the same faults: what each reports, and what it costs. Needs root."""
import argparse, os, pathlib, shutil, statistics, sys, tempfile, time

from fabric import network
from fabric.faults import CASES, X
from fabric.hosts import Hosts
from fabric.tools import OBSERVER, TARGETS, TOOLS
from fabric.wire import Wire
from mesh_cost import cpu_seconds, memory_mb
from mesh_tables import publish
from metlog_process import Metlog

FAULTS = ["healthy", "node-up", "node-down", "rack-up", "disorder", "delay", "pair", "lossy-spine", "dead-spine", "rack-cut", "starved", "killed"]
SETTLE, MEASURE, COST = 8, 16, 40
INSTALL = {"fping": "sudo apt-get install fping", "smokeping": "sudo apt-get install smokeping rrdtool",
           "cloudprober": "put a release of it on the PATH", "goldpinger": "put a release of it on the PATH"}


def cpu_with_children(pid):
    """SmokePing does its probing in child processes."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return cpu_seconds(pid) + (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def costs(tools, hosts):
    pids = [hosts.processes[OBSERVER][tool.name].pid for tool in tools]
    before = [cpu_with_children(pid) for pid in pids]
    time.sleep(COST)
    used = [(cpu_with_children(pid) - cpu) / COST for pid, cpu in zip(pids, before)]
    rates = [tool.rate * len(TARGETS) for tool in tools]
    return [["**probes per second**", *(f"{rate:.0f}" for rate in rates)],
            ["**CPU per probe, µs**", *(f"{cpu / rate * 1e6:.0f}" for cpu, rate in zip(used, rates))],
            ["**resident, MB**", *(f"{memory_mb(pid):.0f}" for pid in pids)]]


def observe(tools):
    time.sleep(SETTLE)
    begin = time.time()
    while time.time() < begin + MEASURE:
        for tool in tools:
            tool.poll()
        time.sleep(1)
    return begin, time.time() - 1


def cell(tool, begin, end):
    """The loss and the mean round trip to the node X, and the number of targets with any loss."""
    samples = list(tool.samples(begin, end))
    to_x = [sample[1:] for sample in samples if sample[0] == X.address and sample[1]]
    if not to_x:
        return "no data"
    sent, lost, times = zip(*to_x)
    times, lossy = [ms for ms in times if ms is not None], {address for address, _, count, _ in samples if count}
    text = f"{100 * sum(lost) / sum(sent):.0f} %, " + (f"{statistics.mean(times):.1f} ms" if times else "-") + f" ({len(lossy)})"
    return "; ".join(filter(None, [text, tool.remark(begin, end)]))


def run(options, folder):
    wire, hosts = Wire(network.build(), 1), Hosts(folder)
    metlog = Metlog(os.path.abspath(options.binary), folder, roll="30s", bind=network.LISTENER)
    tools = [TOOLS[name](hosts, metlog) for name in ["metlog", *options.tools]]
    for node in [*TARGETS, OBSERVER]:
        hosts.start(node)
    span = observe(tools)
    for tool in tools:
        assert cell(tool, *span).startswith("0 %"), f"{tool.name} does not work: {cell(tool, *span)} {hosts.log(OBSERVER, tool.name).read_text()[-1000:]}"
    cost, spans = costs(tools, hosts), {}
    for name in FAULTS:
        with CASES[name].fault(wire, hosts):
            spans[CASES[name].title] = observe(tools)
            time.sleep(4)  # the last rounds end under the fault
    rows = [[title, *(cell(tool, *span) for tool in tools)] for title, span in spans.items()]
    publish("comparison", ["fault", *(tool.name for tool in tools)], rows + cost, options.write)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("tools", nargs="*", default=list(INSTALL), help=", ".join(INSTALL))
    parser.add_argument("--write", help="the document that gets the table")
    options = parser.parse_intermixed_args()
    for name in options.tools:
        if name not in INSTALL or not shutil.which(name):
            sys.exit(f"{name} is missing: {INSTALL.get(name, 'choose from ' + ', '.join(INSTALL))}; or name only the tools to compare with")
    network.isolate()
    with tempfile.TemporaryDirectory(prefix="metlog-fabric-", ignore_cleanup_errors=True) as folder:
        run(options, pathlib.Path(folder))


if __name__ == "__main__":
    main()
