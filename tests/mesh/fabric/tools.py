"""The tools of the comparison. Each installs itself to probe all other nodes from one observer, and reads back what it reports.

`samples(begin, end)` yields (target address, probes, lost, round trip in ms or None); `poll()` is called every second in between.
"""
import http.server, json, math, os, re, shutil, subprocess, threading, time, urllib.request

from . import network
from .faults import Y as OBSERVER

TARGETS = [node for node in network.NODES if node != OBSERVER]
MANAGEMENT = f"198.18.77.{10 + network.NODES.index(OBSERVER)}"


def get(port, path):
    """None if the observer does not answer in time."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{MANAGEMENT}:{port}{path}", timeout=3) as response:
            return response.read().decode()
    except OSError:
        return None


class Tool:
    rate = 10  # probes per second and target

    def __init__(self, hosts, metlog):
        self.hosts, self.metlog, self.polled = hosts, metlog, []
        self.install()

    def write(self, name, text):
        (self.hosts.folder / name).write_text(text)
        return self.hosts.folder / name

    def poll(self):
        """For tools that keep no history."""

    def remark(self, begin, end):
        """What it reports beyond loss and round trips."""
        return ""


class Metlog(Tool):
    name, rate = "metlog", 11

    def install(self):
        for node in network.NODES:
            peers = TARGETS if node == OBSERVER else [node]
            self.hosts.install_agent(node, self.metlog, discovery="static", peers=[f"{peer.address}:{network.PORT}" for peer in peers])

    def select(self, columns, begin, end):
        return self.metlog.sql(f"select {columns} from pings where kind = 'udp' and timestamp::bigint / 1e6 between {begin} and {end}")

    def samples(self, begin, end):
        address = {node.name: node.address for node in TARGETS}
        for row in self.select("target, sent, timeouts, rtt_sum / 1e3 / rtt_count as ms", begin, end):
            yield address[row["target"]], row["sent"], row["timeouts"], row.get("ms")

    def remark(self, begin, end):
        [sums] = self.select('sum(lost_forward) as forward, sum(lost_reverse) as reverse, sum(host_late) as "host late"', begin, end)
        return ", ".join(f"{count} {name}" for name, count in sums.items() if count)


class Fping(Tool):
    name = "fping"

    def install(self):
        self.hosts.install(OBSERVER, self.name, "fping", "--loop", "--timestamp", "--period=100", "--interval=1", *(node.address for node in TARGETS))

    def samples(self, begin, end):
        text = self.hosts.log(OBSERVER, self.name).read_text()
        for at, address, ms in re.findall(r"^\[([\d.]+)\] (\S+) *: \[\d+\], (?:timed out|\d+ bytes, ([\d.]+) ms)", text, re.M):
            if begin <= float(at) < end:
                yield address, 1, not ms, float(ms) if ms else None


class SmokePing(Tool):
    name, pings, step = "smokeping", 20, 4
    rate = pings / step

    def install(self):
        folder = self.hosts.folder
        empty = self.write("smokeping.empty", "")
        config = self.write("smokeping.conf", "\n".join([
            "*** General ***", "owner = test", "contact = test@example.org", "cgiurl = http://localhost/smokeping.cgi", "imgurl = img",
            *(f"{key} = {folder}" for key in ("imgcache", "datadir", "piddir")), f"smokemail = {empty}", f"tmail = {empty}", "offset = 0%",
            "concurrentprobes = no", "*** Database ***", f"step = {self.step}", f"pings = {self.pings}", "AVERAGE 0.5 1 1000",
            "*** Presentation ***", f"template = {empty}", "+ overview", "width = 600", "height = 50", "range = 1h",
            "+ detail", "width = 600", "height = 200", "unison_tolerance = 2", '"Last hour" 1h',
            "*** Probes ***", "+ FPing", f"binary = {shutil.which('fping')}", "hostinterval = 0.1", "mininterval = 0.001",
            "*** Targets ***", "probe = FPing", "menu = Top", "title = Fabric", *(f"+ {node.name}\nhost = {node.address}" for node in TARGETS), ""]))
        self.hosts.install(OBSERVER, self.name, "smokeping", "--nodaemon", f"--config={config}")

    def samples(self, begin, end):
        for node in TARGETS:
            fetch = ["rrdtool", "fetch", self.hosts.folder / f"{node.name}.rrd", "AVERAGE", "-s", str(int(begin)), "-e", str(int(end) - self.step)]
            for line in subprocess.check_output(fetch, text=True, env=os.environ | {"LC_ALL": "C"}).splitlines()[2:]:
                lost, median = map(float, line.split()[2:4])
                if not math.isnan(lost):
                    yield node.address, self.pings, lost, None if math.isnan(median) else median * 1e3


class Cloudprober(Tool):
    name, port = "cloudprober", 9313

    def install(self):
        server = "server { type: UDP udp_server { port: 31122 type: ECHO } }\nsurfacer { type: PROMETHEUS }\n"
        probe = (f'probe {{ name: "mesh" type: UDP targets {{ host_names: "{",".join(node.address for node in TARGETS)}" }} '
                 "interval_msec: 100 timeout_msec: 100 stats_export_interval_msec: 2000 udp_probe {} }\n")
        for node in network.NODES:
            config = self.write(f"{node.name}.cfg", server + probe * (node == OBSERVER))
            self.hosts.install(node, self.name, "cloudprober", "--cloud_metadata=none", f"--config_file={config}")

    def poll(self):
        if found := re.findall(r'^(total|success|latency)\{.*dst="([\d.]+)".*\} (\S+)', get(self.port, "/metrics") or "", re.M):
            self.polled.append((time.time(), {(name, address): float(value) for name, address, value in found}))

    def samples(self, begin, end):
        counters = [values for at, values in self.polled if begin <= at < end]
        for node in TARGETS if counters else []:
            total, success, micros = (counters[-1][name, node.address] - counters[0][name, node.address] for name in ("total", "success", "latency"))
            yield node.address, total, total - success, micros / success / 1e3 if success else None


class PodList(http.server.BaseHTTPRequestHandler):
    """The one request of the Kubernetes API that goldpinger needs."""

    def do_GET(self):
        pods = [{"metadata": {"name": node.name}, "status": {"podIP": node.address, "hostIP": node.address}} for node in TARGETS]
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"kind": "PodList", "apiVersion": "v1", "items": pods}).encode())

    def log_message(self, *_):
        pass


class Goldpinger(Tool):
    name, rate, port = "goldpinger", 1, 8080

    def install(self):
        api = http.server.ThreadingHTTPServer((network.LISTENER, 0), PodList)
        threading.Thread(target=api.serve_forever, daemon=True).start()
        config = self.write("kubeconfig", json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "clusters": [{"name": "c", "cluster": {"server": f"http://{network.LISTENER}:{api.server_port}"}}]}))
        logging = self.write("zap.json", json.dumps({"level": "error", "encoding": "json", "outputPaths": ["stderr"], "encoderConfig": {"messageKey": "m"}}))
        for node in network.NODES:
            self.hosts.install(node, self.name, "env", "NO_PROXY=*", "goldpinger", f"--kubeconfig={config}", f"--zap-config={logging}", "--host=0.0.0.0",
                               f"--port={self.port}", f"--refresh-interval={int(node == OBSERVER)}")

    def poll(self):
        self.polled += [(time.time(), result) for result in json.loads(get(self.port, "/check") or "{}").get("podResults", {}).values()]

    def samples(self, begin, end):
        for result in {(result["PodIP"], result["PingTime"]): result for at, result in self.polled if begin <= at < end}.values():
            yield result["PodIP"], 1, not result["OK"], result.get("response-time-ms", 0) if result["OK"] else None


TOOLS = {tool.name: tool for tool in (Metlog, Fping, SmokePing, Cloudprober, Goldpinger)}
