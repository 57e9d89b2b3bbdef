"""With the files of `docker/carbon`, the real carbon rolls up each path that the sink writes by the right method."""

import json
import subprocess

import pytest
from carbon_cache import CarbonCache
from metlog_process import Carbon, until

# Names and tags that end like a statistic of another method.
NAMES = ["shop.logins", "queue.count", "limit.upper", "limit.lower", "order.sum"]
TAGS = ["", "|#region:eu", "|#file:a.count", "|#zone:b,of:stats_counts.a"]
METHODS = {"count": "sum", "sum": "sum", "sum_squares": "sum", "upper": "max", "lower": "min"}
TIMER_STATISTICS = {name: METHODS.get(name, "average") for name in [*METHODS, "mean", "median", "std"]}
TIMER_STATISTICS["count_ps"] = "avg_zero"
for percentile, bound in [("90", "upper"), ("99_9", "upper"), ("top5", "lower")]:
    TIMER_STATISTICS |= {
        f"{it}_{percentile}": TIMER_STATISTICS[it] for it in ["count", "sum", "sum_squares", "mean", bound]
    }
# Prints the archives, xFilesFactor and method that carbon chooses for each path.
CHOOSE = """
import json, sys
from carbon.conf import settings
settings.CONF_DIR = sys.argv[1]
from carbon import log, storage
log.msg = lambda text: None
schemas, rules = storage.loadStorageSchemas(), storage.loadAggregationSchemas()
chosen = {}
for path in json.load(sys.stdin):
    schema, rule = (next(it for it in choices if it.matches(path)) for choices in (schemas, rules))
    chosen[path] = [[archive.getTuple() for archive in schema.archives], *rule.archives]
print(json.dumps(chosen))
"""


def expected_methods(is_legacy):
    """The method of each path, without the prefix."""
    methods = {}
    for name in NAMES:
        count, rate = (
            [f"stats_counts.{name}", f"stats.{name}"]
            if is_legacy
            else [f"stats.counters.{name}.{it}" for it in ["count", "rate"]]
        )
        methods |= {count: "sum", rate: "avg_zero"}
        methods |= {f"stats.gauges.{name}": "average", f"stats.sets.{name}.count": "max"}
        methods |= {f"stats.timers.{name}.{statistic}": method for statistic, method in TIMER_STATISTICS.items()}
    return methods


@pytest.mark.parametrize(("prefix", "is_legacy"), [("", False), ("", True), ("hosts.a.", False), ("stats.dc1.", True)])
def test_each_path_gets_its_retentions_and_its_method(start_metlog, tmp_path, prefix, is_legacy):
    receiver = Carbon()
    sink = f'[sink.graphite]\naddress = "127.0.0.1:{receiver.port}"\nconfirm_after = "100ms"\nprefix = "{prefix}"\n'
    metlog = start_metlog(command="listen", extra=f"{sink}legacy_namespace = {json.dumps(is_legacy)}\n")
    metlog.stop()
    metlog.config.write_text(metlog.config.read_text().replace("[90]", "[90, 99.9, -5]"))
    metlog.start()
    for name in NAMES:
        metlog.send(
            metlog.statsd, ["\n".join(f"{name}:1|{kind}{tags}" for kind in ["c", "g", "s", "ms"] for tags in TAGS)]
        )
    methods = expected_methods(is_legacy)

    def untagged(path):
        return path.removeprefix(prefix).split(";")[0]

    until("every path arrives", lambda: methods.keys() <= {untagged(path) for path, _ in receiver.last()})
    metlog.stop()
    receiver.close()
    paths = sorted({path for path, _ in receiver.last()})
    carbon = CarbonCache(tmp_path / "carbon")
    command = [carbon.programs / "python", "-c", CHOOSE, carbon.directory]
    chosen = json.loads(
        subprocess.run(command, input=json.dumps(paths), stdout=subprocess.PIPE, text=True, check=True).stdout
    )
    for path, (archives, factor, method) in chosen.items():
        # These are the defaults of `statsd.flush_interval` and `sink.graphite.finest_retention`.
        assert archives[0] == [10, 6 * 360] and len(archives) > 1 and factor == 0, path
        if "numStats" in path or "graphiteStats" in path:
            assert method == "average", path
        elif "statsd." in path:
            assert method == ("sum" if path.endswith(".count") or "stats_counts." in path else "avg_zero"), path
        else:
            assert method == methods[untagged(path)], path
