"""137 alerting rules in the style of the node and Kubernetes mixins. As in a real installation, about half of them are
about software that the fleet does not run, and so match nothing."""

from collections.abc import Iterator

NODE = 'job="node"'
FILESYSTEM = 'job="node",fstype!="",mountpoint!=""'
DISK = 'job="node",device=~"(/dev/)?(nvme.+|sd.+|vd.+|dm-.+)"'
STATE = 'job="kube-state-metrics"'


def node_rules() -> Iterator[str]:
    writable = f"node_filesystem_readonly{{{FILESYSTEM}}} == 0"
    for free, total in (("avail_bytes", "size_bytes"), ("files_free", "files")):
        left = f"node_filesystem_{free}{{{FILESYSTEM}}}"
        percent = f"{left} / node_filesystem_{total}{{{FILESYSTEM}}} * 100"
        for limit, hours in ((40, 24), (20, 4)):
            yield f"{percent} < {limit} and predict_linear({left}[6h], {hours} * 3600) < 0 and {writable}"
        for limit in (5, 3):
            yield f"{percent} < {limit} and {writable}"
    for way in ("receive", "transmit"):
        for fault in ("errs", "drop"):
            packets = f"rate(node_network_{way}_packets_total{{{NODE}}}[5m])"
            yield f"rate(node_network_{way}_{fault}_total{{{NODE}}}[5m]) / {packets} > 0.01"
    busy = f'sum without (mode) (avg without (cpu) (rate(node_cpu_seconds_total{{{NODE},mode!~"idle|iowait"}}[5m])))'
    yield f"{busy} * 100 > 90"
    yield f'avg by (instance) (rate(node_cpu_seconds_total{{{NODE},mode="steal"}}[15m])) > 0.1'
    cores = f'count without (cpu, mode) (node_cpu_seconds_total{{{NODE},mode="idle"}})'
    yield f"node_load1{{{NODE}}} / {cores} > 2"
    used = f"100 - node_memory_MemAvailable_bytes{{{NODE}}} / node_memory_MemTotal_bytes{{{NODE}}} * 100"
    yield f"({used} > 90) * on (instance) group_left (nodename) node_uname_info"
    yield f"rate(node_vmstat_pgmajfault{{{NODE}}}[5m]) > 500"
    yield f"increase(node_vmstat_oom_kill{{{NODE}}}[30m]) > 0"
    yield f"rate(node_disk_io_time_weighted_seconds_total{{{DISK}}}[5m]) > 10"
    yield f"rate(node_disk_io_time_seconds_total{{{DISK}}}[15m]) > 0.9"
    yield f"node_nf_conntrack_entries{{{NODE}}} / node_nf_conntrack_entries_limit > 0.75"
    for limit in (70, 90):
        yield f"node_filefd_allocated{{{NODE}}} * 100 / node_filefd_maximum{{{NODE}}} > {limit}"
    offset = f"node_timex_offset_seconds{{{NODE}}}"
    yield f"({offset} > 0.05 and deriv({offset}[5m]) >= 0) or ({offset} < -0.05 and deriv({offset}[5m]) <= 0)"
    yield f"min_over_time(node_timex_sync_status{{{NODE}}}[5m]) == 0 and node_timex_maxerror_seconds{{{NODE}}} >= 16"
    yield f'node_systemd_unit_state{{{NODE},state="failed"}} == 1'
    yield f'changes(node_network_up{{{NODE},device!~"veth.+"}}[5m]) > 2'
    yield f"changes(node_boot_time_seconds{{{NODE}}}[1h]) > 2"
    yield "100 * count by (job) (up == 0) / count by (job) (up) > 10"
    yield "vector(1)"
    yield f"rate(node_netstat_Tcp_RetransSegs{{{NODE}}}[5m]) / rate(node_netstat_Tcp_OutSegs{{{NODE}}}[5m]) > 0.05"
    yield f"max_over_time(node_hwmon_temp_celsius{{{NODE}}}[10m]) > 85"
    yield f"increase(node_edac_uncorrectable_errors_total{{{NODE}}}[1h]) > 0"
    yield f"rate(node_pressure_memory_waiting_seconds_total{{{NODE}}}[5m]) > 0.5"
    yield f'node_md_disks_required{{{DISK}}} - ignoring (state) node_md_disks{{{DISK},state="active"}} > 0'
    yield f'node_md_disks{{{DISK},state="failed"}} > 0'
    yield "node_bonding_slaves - node_bonding_active != 0"
    yield f"node_textfile_scrape_error{{{NODE}}} == 1"


def kubernetes_rules() -> Iterator[str]:
    owner = 'topk by (namespace, pod) (1, max by (namespace, pod, owner_kind) (kube_pod_owner{owner_kind!="Job"}))'
    phase = f'max by (namespace, pod) (kube_pod_status_phase{{{STATE},phase=~"Pending|Unknown|Failed"}})'
    yield f"sum by (namespace, pod) ({phase} * on (namespace, pod) group_left (owner_kind) {owner}) > 0"
    yield f"increase(kube_pod_container_status_restarts_total{{{STATE}}}[1h]) > 5"
    yield f'max_over_time(kube_pod_container_status_waiting_reason{{{STATE},reason="CrashLoopBackOff"}}[5m]) >= 1'
    ready = f'kube_node_status_condition{{{STATE},condition="Ready",status="true"}}'
    yield f"{ready} == 0"
    yield f"sum by (node) (changes({ready}[15m])) > 2"
    periods = 'sum by (namespace, pod) (increase(container_cpu_cfs_{}periods_total{{container!=""}}[5m]))'
    yield f"{periods.format('throttled_')} / {periods.format('')} > 0.25"
    for resource in ("cpu", "memory"):
        offered = f'kube_node_status_allocatable{{{STATE},resource="{resource}"}}'
        yield f'sum(kube_pod_container_resource_requests{{resource="{resource}"}}) > sum({offered}) - max({offered})'
    buckets = 'rate(kubelet_pod_worker_duration_seconds_bucket{job="kubelet"}[5m])'
    yield f"histogram_quantile(0.99, sum by (instance, le) ({buckets})) > 60"
    for long, short, factor in (("1h", "5m", 14.4), ("6h", "30m", 6)):
        errors = (
            'sum(rate(rest_client_requests_total{{code=~"5.."}}[{0}])) / sum(rate(rest_client_requests_total[{0}]))'
        )
        yield f"{errors.format(long)} > {factor} * 0.01 and {errors.format(short)} > {factor} * 0.01"
    for job in ("node", "kubelet", "apiserver", "kube-scheduler", "kube-controller-manager", "kube-proxy"):
        yield f'absent(up{{job="{job}"}} == 1)'
    for kind in ("deployment", "statefulset", "daemonset", "horizontalpodautoscaler", "poddisruptionbudget"):
        wanted, ready, updated = (f"kube_{kind}_{it}{{{STATE}}}" for it in ("spec_replicas", "ready", "updated"))
        yield f"{wanted} > {ready} and changes({updated}[10m]) == 0"
        yield f"kube_{kind}_observed_generation{{{STATE}}} != kube_{kind}_metadata_generation{{{STATE}}}"
        yield f'kube_{kind}_status_condition{{{STATE},condition="Progressing",status="false"}} != 0'
    for free, total in (("available_bytes", "capacity_bytes"), ("inodes_free", "inodes")):
        left = f'kubelet_volume_stats_{free}{{job="kubelet"}}'
        share = f'{left} / kubelet_volume_stats_{total}{{job="kubelet"}}'
        unless = 'unless on (namespace, claim) kube_persistentvolumeclaim_access_mode{mode="ReadOnlyMany"} == 1'
        yield f"{share} < 0.03 {unless}"
        yield f"{share} < 0.15 and predict_linear({left}[6h], 4 * 86400) < 0 {unless}"


def service_rules() -> Iterator[str]:
    for name in ("alertmanager", "prometheus", "operator", "etcd", "coredns", "apiserver", "scheduler"):
        job = f'job="{name}",namespace="monitoring"'
        yield f"max_over_time({name}_config_last_reload_successful{{{job}}}[5m]) == 0"
        yield f"increase({name}_storage_failures_total{{{job}}}[3h]) > 0"
        yield f"changes(process_start_time_seconds{{{job}}}[15m]) > 2"
        for limit in (0.01, 0.05):
            failed = f'sum by (instance) (rate({name}_requests_total{{{job},code=~"5.."}}[5m]))'
            yield f"{failed} / sum by (instance) (rate({name}_requests_total{{{job}}}[5m])) > {limit}"
        buckets = f'rate({name}_request_seconds_bucket{{{job},verb!~"WATCH|CONNECT"}}[10m])'
        yield f"histogram_quantile(0.99, sum by (instance, le) ({buckets})) > 1"
        queue = f"{name}_queue_length{{{job}}}"
        yield f"predict_linear({queue}[5m], 1800) > min_over_time({name}_queue_capacity{{{job}}}[5m])"
        yield f"{name}_certificate_expiry_seconds{{{job}}} - time() < 7 * 86400"
        yield f"count by (job) (avg_over_time(up{{{job}}}[5m]) < 0.5) / count by (job) (up{{{job}}}) >= 0.5"


def rule_file(interval_seconds: int) -> dict[str, object]:
    groups = []
    for name, expressions in (("Node", node_rules()), ("Kube", kubernetes_rules()), ("Service", service_rules())):
        rest = {
            "for": f"{interval_seconds}s",
            "labels": {"severity": "warning"},
            "annotations": {"description": '{{ $labels.instance }} is at {{ printf "%.2f" $value }}.'},
        }
        rules = [{"alert": f"{name}{nth}", "expr": expression, **rest} for nth, expression in enumerate(expressions)]
        groups.append({"name": name, "interval": f"{interval_seconds}s", "rules": rules})
    return {"groups": groups}
