"""What is typed into the forms of the saved charts and alerts, by title. A title begins with the source of its rows."""

TEN = "2025-03-04T10:00:00Z"
NOON = "2025-03-04T12:00:00Z"
# The range of both dashboards, and of each chart that names no other.
RANGE = {"from": TEN, "to": NOON}
EARLIER = {"from": "2025-03-04T08:00:00Z", "to": TEN}
SALES = "from messages where timestamp >= :from and timestamp < :to"
SALES_BY_HOUR = f"""select min(timestamp) as first, time_bucket(interval '1 hour', timestamp) as hour,
  fields['plan'] as plan, 'sales' as what, count(*) as n, max(cast(fields['ms'] as bigint)) as slowest
{SALES} group by 2, 3 order by 2, 3"""
SALES_BY_PLACE = f"""select fields['plan'] as plan, fields['country'] as country, count(*) as n,
  max(cast(fields['ms'] as bigint)) as slowest
{SALES} group by 1, 2 order by 1, 2"""


def section(name: str, keys: dict[str, str | list[str]]) -> dict[str, str]:
    """A form numbers the further values of a key: `query.by`, `query.by.2`."""
    fields = {}
    for key, values in keys.items():
        for number, value in enumerate([values] if isinstance(values, str) else values, 1):
            fields[f"{name}.{key}" + (f".{number}" if number > 1 else "")] = value
    return fields


def query(kind: str, **keys: str | list[str]) -> dict[str, str]:
    return section("query", {"kind": kind} | keys)


def settings(**keys: str) -> dict[str, str]:
    """The fields under "Chart settings"."""
    return section("chart", keys)


def promql(text: str) -> dict[str, str]:
    return {"language": "promql", "sql": text}


def when(comparison: str, threshold: str, **keys: str) -> dict[str, str]:
    """The usual window has only the rows of the last hour, whose values tell that it was used."""
    return section("alert", {"comparison": comparison, "threshold": threshold, "window": "45m"} | keys)


SIX_MEASURES = {
    "measure": "count",
    "measure2": "count",
    "only2": "fields.status>=500",
    "measure3": "distinct",
    "field3": "user",
    "measure4": "sum",
    "field4": "ms",
    "measure5": "mean",
    "field5": "ms",
    "measure6": "max",
    "field6": "ms",
    "only6": "fields.country=FR",
}
ERROR_SHARE = {"measure2": "count", "only2": "status=error", "divide": "2/1"}
STATISTICS = ["rate", "count", "sum", "mean", "min", "max", "std", "p50", "p95", "p99"]

CHARTS = {
    "messages-measures": query("measure", **SIX_MEASURES, divide="2/1", by="plan", show="top")
    | section("query", {"sort": "1", "order": "ascending"}),
    "messages-top": query("measure", by="plan", every="1h", top="1")
    | settings(type="columns", unit="sales", legend="plan {{plan}}", warning="15", critical="20"),
    "messages-previous": query("measure", measure="sum", field="ms", show="number", previous="true"),
    "messages-ratio": query("ratio", part="fields.status>=500", whole="fields.country=DE", every="1h"),
    "messages-own-range": query("measure", show="number") | EARLIER,
    "messages-kept-range": query("measure", show="number") | EARLIER | {"keep_range": "true"},
    "messages-heat": query("measure", measure2="max", field2="ms", by=["plan", "country"], show="top")
    | settings(type="heat", rows="country", columns="plan", values="count"),
    "messages-histogram": query("histogram", field="ms", width="100"),
    "spans-divided": query("measure", of="spans", **ERROR_SHARE, by="name", every="1h"),
    "spans-summary": query("measure", of="spans", measure="max", field="duration", every="1h")
    | settings(type="number", summary="min", time="time", name="name"),
    "statsd-statistics": query("metric", type="timer", name="query", stat=STATISTICS, show="number"),
    "statsd-counter": query("metric", type="counter", name="orders", stat="count", by="tag:zone", every="1h")
    | section("query", {"previous": "true"}),
    "statsd-ratio": query("ratio", of="counters", part="name=refunds", whole="name=orders", every="1h"),
    "statsd-missing": query("metric", type="gauge", name="backlog", stat="max", every="1h", gaps="zero"),
    "statsd-values": query("metric", type="gauge", name="pool", stat=["min", "max", "last"], every="1h")
    | settings(type="line", values="max\nlast"),
    "otlp-counter": query("metric", type="counter", name="jobs", stat="count", by="tag:zone", show="number")
    | settings(type="bars"),
    "otlp-gauge": query("metric", type="gauge", name="depth", stat=["max", "mean"], every="1h"),
    "otlp-histogram": query("metric", type="timer", name="wait", stat="mean", milliseconds="true", every="1h"),
    "scraped-gauge": query("scraped", type="gauge", name="level", stat="max", show="number", previous="true"),
    "scraped-counter": query("scraped", type="counter", name="calls_total", stat="count", every="1h"),
    "scraped-share": query("scraped", type="counter", name="failures_total", stat="rate", per="calls_total"),
    "scraped-histogram": query("scraped", type="histogram", name="delay_seconds_bucket", stat="p50"),
    "sql-columns": {"sql": SALES_BY_HOUR}
    | settings(type="columns", time="hour", name="plan", values="slowest", unit="ms", legend="plan {{plan}}")
    | settings(warning="300", critical="400"),
    "promql-legend": promql("heat") | settings(type="line", legend="oven {{oven}}", unit="degrees"),
}

ALERTS = {
    "messages-top-alert": query("measure", by="plan", show="top", top="1", previous="true")
    | when(">", "5")
    | {"from": "2025-03-04T11:00:00Z", "to": NOON, "keep_range": "true"},
    # Without a window of its own, an alert takes From.
    "messages-from-alert": query("measure", show="number") | when(">", "0", window="") | {"from": "-3h", "to": ""},
    "messages-ratio-alert": query("ratio", part="fields.status>=500", every="1h") | when(">", "10"),
    "spans-divided-alert": query("measure", of="spans", **ERROR_SHARE, by="name", show="top") | when(">=", "20"),
    "spans-column-alert": query("measure", of="spans", measure2="max", field2="duration", show="number")
    | when(">", "0", column="count", **{"for": "1d"}),
    "statsd-counter-alert": query("metric", type="counter", name="orders", stat="count", by="tag:zone", every="1h")
    | when(">", "100")
    | settings(type="columns", unit="orders"),
    # Without a column, an alert compares the last statistic.
    "statsd-timer-alert": query("metric", type="timer", name="query", stat=["min", "max", "mean"], show="number")
    | when(">", "5"),
    "statsd-missing-alert": query("metric", type="gauge", name="backlog", stat="max", every="1h", gaps="zero")
    | when("<", "6"),
    "otlp-gauge-alert": query("metric", type="gauge", name="depth", stat="max", show="number", previous="true")
    | when(">", "500"),
    "otlp-histogram-alert": query("metric", type="timer", name="wait", stat="mean", milliseconds="true", every="1h")
    | when(">", "2500"),
    "scraped-gauge-alert": query("scraped", type="gauge", name="heat", stat="max", by="tag:oven", show="number")
    | when(">", "80"),
    "scraped-share-alert": query("scraped", type="counter", name="failures_total", stat="rate", per="calls_total")
    | when(">", "1"),
    "sql-alert": {"sql": SALES_BY_PLACE} | when(">", "4", column="n") | settings(type="none"),
    "promql-alert": promql("heat > 80") | when("any", ""),
}
