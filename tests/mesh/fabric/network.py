"""Four racks of four nodes under two spines, with ECMP by 5-tuple. Each node's cable is a pair of TUN devices joined by the wire.

Results travel over a separate management network, which no fault touches.
"""
import contextlib, dataclasses, fcntl, os, struct, subprocess, sys

RACKS, RACK_SIZE, SPINES = 4, 4, 2
PORT, GOSSIP_PORT, FIRST_SOURCE_PORT = 5570, 5571, 20_000
LISTENER = "198.18.77.1"
TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001


@dataclasses.dataclass(frozen=True)
class Node:
    name: str
    rack: int
    address: str


NODES = [Node(f"r{r}n{n}", r, f"10.77.{r}.{10 + n}") for r in range(RACKS) for n in range(RACK_SIZE)]


def isolate():
    """Runs this program again in network, mount and PID namespaces of its own: however it ends, nothing is left behind."""
    if os.geteuid() != 0:
        sys.exit("network namespaces need root: run this with sudo")
    if os.environ.get("METLOG_FABRIC") != "inside":
        os.environ["METLOG_FABRIC"] = "inside"
        os.execvp("unshare", ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, *sys.argv])
    os.makedirs("/run/netns", exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "netns", "/run/netns"], check=True)


def prioritise(thread=0):
    """Puts a thread ahead of the machine's other work, which would otherwise be found, correctly, to make hosts busy."""
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, thread, -15)
        os.sched_setscheduler(thread, os.SCHED_RR, os.sched_param(1))


def inside(namespace, *command):
    return ["nsenter", f"--net=/run/netns/{namespace}", *map(str, command)]


def ip(namespace, *commands):
    subprocess.run(["ip", *(["-n", namespace] if namespace else []), "-batch", "-"], input="\n".join(commands), text=True, check=True)


def tun(namespace, name):
    """A TUN device in a namespace, as a file descriptor."""
    fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(fd, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
    ip(None, f"link set {name} netns {namespace}")
    ip(namespace, f"link set {name} txqueuelen 10000 up")
    return fd


def build():
    """Makes the network. Returns the cables as (node's end, switch's end)."""
    routers = [f"tor{r}" for r in range(RACKS)] + [f"spine{s}" for s in range(SPINES)]
    ip(None, "link set lo up", "link add name hub up type bridge", f"addr add {LISTENER}/24 dev hub",
       *(f"netns add {name}" for name in routers + [node.name for node in NODES]))
    settings = "cd /proc/sys/net/ipv4; echo 1 | tee ip_forward fib_multipath_hash_policy; echo 0 | tee conf/*/rp_filter"
    for router in routers:
        subprocess.run(inside(router, "sh", "-ec", settings), check=True, stdout=subprocess.DEVNULL)
    for r in range(RACKS):
        for s in range(SPINES):
            low, high = f"172.31.{s}.{4 * r + 1}", f"172.31.{s}.{4 * r + 2}"
            ip(f"tor{r}", f"link add up{s} up type veth peer name down{r} netns spine{s}", f"addr add {low}/30 dev up{s}")
            ip(f"spine{s}", f"link set down{r} up", f"addr add {high}/30 dev down{r}", f"route add 10.77.{r}.0/24 via {low}")
        ip(f"tor{r}", "route add 10.77.0.0/16 " + " ".join(f"nexthop via 172.31.{s}.{4 * r + 2}" for s in range(SPINES)))
    cables = []
    for number, node in enumerate(NODES):
        cables.append((tun(node.name, "eth0"), tun(f"tor{node.rack}", node.name)))
        ip(f"tor{node.rack}", f"route add {node.address} dev {node.name}")
        ip(None, f"link add m{node.name} up master hub type veth peer name mgmt netns {node.name}")
        ip(node.name, "link set lo up", f"addr add {node.address}/16 dev eth0", "link set mgmt up", f"addr add 198.18.77.{10 + number}/24 dev mgmt")
    return cables


@contextlib.contextmanager
def dropping(router, *matches):
    """Has nftables drop the packets that a router forwards and that fit one of the matches."""
    rules = "".join(f"{match} drop; " for match in matches)
    subprocess.run(inside(router, "nft", f"table ip fault {{ chain c {{ type filter hook forward priority 0; {rules}}}; }}"), check=True)
    yield
    subprocess.run(inside(router, "nft", "delete table ip fault"), check=True)
