"""The rows behind the saved charts and alerts: messages, spans, statsd and OTLP metrics, and scraped samples.

The rows give each chart the same numbers however a release treats idle buckets or reads samples. Each of the hours
from 08:00 to 12:00 has rows of every total, all far from the hour's ends, and scraped series are level or rise evenly.
"""

import otlp_points
import remote_write
from metlog_process import Metlog, all_stored, until
from record_stored import HOUR, message, post
from release_archives import MIDNIGHT

# Timers and sets have no timestamps, so they get this time, in seconds after `MIDNIGHT`.
SENT_AT = 11 * HOUR + 56 * 60
# The time of each hour's rows, and the factor by which that hour's totals exceed those of the first.
STEPS = {hour * HOUR + 50 * 60: hour - 7 for hour in range(8, 12)}
PLANS = {"team": 1, "pro": 2, "free": 4}
ZONES = {"a": 1, "b": 2}


def sales() -> list[dict[str, object]]:
    """The first sale of each plan and hour fails."""
    found = []
    for second, step in STEPS.items():
        for plan, weight in PLANS.items():
            for number in range(weight * step):
                fields = {
                    "plan": plan,
                    "country": "FR" if number % 3 == 1 else "DE",
                    "user": f"u{number}",
                    "ms": 100 * weight + 10 * number,
                    "status": 200 if number else 500,
                }
                found.append(message("sale", second, "", fields=fields))
    return found


def spans() -> list[dict[str, object]]:
    """The first span of each name and hour fails."""
    found = []
    for second, step in STEPS.items():
        for name, weight in {"put": 1, "get": 2}.items():
            for number in range(weight * step):
                trace = f"{len(found) + 1:032x}"
                span = {"traceId": trace, "id": trace[-16:], "name": name, "localEndpoint": {"serviceName": "cart"}}
                times = {"timestamp": (MIDNIGHT + second) * 10**6, "duration": (number + 1) * 10_000}
                found.append(span | times | {"tags": {} if number else {"error": "failed"}})
    return found


def statsd_lines() -> list[str]:
    """`backlog` has only the last hour. The timer's values repeat, so all ways to rank a percentile agree."""
    lines = [f"query:{ms}|ms" for ms in [10, 20, 20, 20, 60, 60]] + ["visitors:ann|s", "visitors:bob|s"]
    for second, step in STEPS.items():
        at = MIDNIGHT + second
        lines += [f"orders:{36 * weight * step}|c|#zone:{zone}|T{at}" for zone, weight in ZONES.items()]
        lines += [f"refunds:27|c|T{at}", f"pool:{8 * step}|g|T{at}", f"pool:{2 * step}|g|T{at + 300}"]
    return [*lines, f"backlog:5|g|T{MIDNIGHT + max(STEPS)}"]


def otlp_metrics() -> list[dict[str, object]]:
    jobs = []
    depths = []
    waits = []
    for second, step in STEPS.items():
        at = MIDNIGHT + second
        jobs += [otlp_points.number(at, 5 * weight * step, at - 10, {"zone": zone}) for zone, weight in ZONES.items()]
        depths += [otlp_points.number(at, 225 * step), otlp_points.number(at + 300, 10)]
        waits.append(otlp_points.explicit(at, [0.5 * step, 1.5 * step], [1, 10], at - 10))
    return [
        otlp_points.metric("counter", "jobs", jobs, temporality=otlp_points.DELTA),
        otlp_points.metric("gauge", "depth", depths),
        otlp_points.metric("histogram", "wait", waits, unit="s", temporality=otlp_points.DELTA),
    ]


def scraped_series() -> bytes:
    """A sample every minute, also beyond both ends of every range that is read. `level` steps up at 10:00."""

    def series(name: str, value_at, **labels: str) -> bytes:
        samples = [(MIDNIGHT + minute * 60 + 30, value_at(minute)) for minute in range(7 * 60, 13 * 60)]
        return remote_write.series(name, samples, **labels)

    return b"".join(
        [
            series("heat", lambda _: 90, oven="a"),
            series("heat", lambda _: 70, oven="b"),
            series("level", lambda minute: 50 if minute < 10 * 60 else 80),
            series("calls_total", lambda minute: 120 * minute),
            series("failures_total", lambda minute: 6 * minute),
            series("delay_seconds_bucket", lambda minute: 10 * minute, le="1"),
            series("delay_seconds_bucket", lambda minute: 40 * minute, le="4"),
            series("delay_seconds_bucket", lambda minute: 40 * minute, le="+Inf"),
        ]
    )


def send(metlog: Metlog) -> None:
    """The server's clock must be at `SENT_AT`."""
    post(metlog, sales(), spans())
    otlp_points.send(f"http://127.0.0.1:{metlog.otlp}/v1/metrics", *otlp_metrics())
    remote_write.write(metlog.intake, scraped_series())
    # One datagram keeps the timer's values in one window.
    metlog.send(metlog.statsd, ["\n".join(statsd_lines())])
    until("the window closes", lambda: metlog.sql("select 1 from metrics where name = 'query'"))
    all_stored(metlog)
