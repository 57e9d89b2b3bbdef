"""Trace samplers: a fixed fraction, or the strategy of a sampling server that is polled every minute.

While the server does not answer, no new trace is sampled, and requests cost almost nothing.
"""

from __future__ import annotations

import os
import time
import urllib.parse
from typing import Any, Dict, NamedTuple, Optional, Tuple

from . import _native
from ._process import chance
from .propagation import SAMPLED

#: Seconds between polls.
REFRESH_INTERVAL = 60.0
#: Seconds until the next poll after a failure.
RETRY_INTERVAL = 5.0
_ANSWER_BYTES_MAX = 1 << 20

#: The root span's flags, and its sampling probability if known.
Decision = Tuple[int, Optional[float]]
KEPT_NOT: Decision = (0, None)


class Share:
    """Samples a fixed fraction of traces."""

    __slots__ = ("share",)

    def __init__(self, share: float) -> None:
        self.share = share

    def decide(self, _name: str) -> Decision:
        """Decides whether to sample a new trace."""
        share = self.share
        if share >= 1.0:
            return SAMPLED, 1.0
        return (SAMPLED, share) if share > 0.0 and chance(share) else KEPT_NOT


class Limit:
    """Samples up to ``per_second`` traces per second, with unknown probability."""

    __slots__ = ("_at", "_credit", "per_second")

    def __init__(self, per_second: float) -> None:
        self.per_second = per_second
        self._credit = max(1.0, per_second)
        self._at = time.monotonic()

    def decide(self, _name: str) -> Decision:
        """Decides whether to sample a new trace."""
        if self.per_second <= 0:
            return KEPT_NOT
        now = time.monotonic()
        self._credit = min(max(1.0, self.per_second), self._credit + (now - self._at) * self.per_second)
        self._at = now
        if self._credit < 1.0:
            return KEPT_NOT
        self._credit -= 1.0
        return SAMPLED, None


class Strategy(NamedTuple):
    """A sampling server's strategy for one service."""

    default: Any
    operations: Dict[str, Any]
    #: The guaranteed minimum rate of each operation.
    floors: Dict[str, Limit]
    floor: float

    def decide(self, name: str) -> Decision:
        """Decides whether to sample a new trace, by the name of its root span."""
        decision: Decision = self.operations.get(name, self.default).decide(name)
        if decision is KEPT_NOT and self.floor > 0.0:
            limit = self.floors.get(name)
            if limit is None and len(self.floors) < 1_000:
                limit = self.floors[name] = Limit(self.floor)
            if limit is not None:
                return limit.decide(name)
        return decision


NOTHING = Strategy(Share(0.0), {}, {}, 0.0)


def read(answer: Any) -> Strategy:
    """Parses a Jaeger sampling strategy from decoded JSON.

    Raises:
        ValueError: if it is not a valid strategy.
    """
    try:
        per_operation = answer.get("operationSampling")
        if per_operation:
            strategies = per_operation.get("perOperationStrategies") or []
            return Strategy(
                Share(_number(per_operation["defaultSamplingProbability"])),
                {
                    str(one["operation"]): Share(_number(one["probabilisticSampling"]["samplingRate"]))
                    for one in strategies[:10_000]
                },
                {},
                _number(per_operation.get("defaultLowerBoundTracesPerSecond", 0)),
            )
        kind = answer.get("strategyType", "PROBABILISTIC")
        if kind in ("RATE_LIMITING", 1):
            return NOTHING._replace(default=Limit(_number(answer["rateLimitingSampling"]["maxTracesPerSecond"])))
        return NOTHING._replace(default=Share(_number(answer["probabilisticSampling"]["samplingRate"])))
    except (AttributeError, KeyError, TypeError, IndexError) as error:
        raise ValueError(f"invalid sampling strategy: {error!r}") from error


def _number(value: Any) -> float:
    number = float(value)
    if not 0.0 <= number < 1e9:
        raise ValueError(f"{value!r} is not a valid rate")
    return number


class Remote:
    """Polls ``http://host:port/sampling?service=…`` on a background thread, starting with the first trace."""

    __slots__ = ("_connection", "_due", "_loads", "_lock", "_pid", "_service", "_timeout", "_url", "strategy")

    def __init__(self, url: str, service: str, timeout: float = 2.0) -> None:
        # Not on the polling thread: a fork during its import would leave the module locked in the child.
        import http.client
        import json

        self._connection = http.client.HTTPConnection
        self._loads = json.loads
        self.strategy = NOTHING
        self._timeout = timeout
        self._url = urllib.parse.urlsplit(url)
        self._service = service
        self._due = 0.0
        self._lock = _native.original("_thread", "allocate_lock")()
        self._pid = os.getpid()

    def decide(self, name: str) -> Decision:
        """Decides whether to sample a new trace."""
        if time.monotonic() >= self._due:
            self._ask_again()
        return self.strategy.decide(name)

    def _ask_again(self) -> None:
        if self._pid != os.getpid():
            # If the fork happened during a poll, nothing in this process would release the lock.
            self._pid = os.getpid()
            self._lock = _native.original("_thread", "allocate_lock")()
        if _native.forks_later() or not self._lock.acquire(False):
            return
        # Set now, so that polls do not overlap.
        self._due = time.monotonic() + REFRESH_INTERVAL
        try:
            _native.original("_thread", "start_new_thread")(self._run, ())
        except RuntimeError:
            self._lock.release()

    def _run(self) -> None:
        _native.block_signals()
        try:
            self.strategy = read(self.ask())
        except Exception:  # noqa: BLE001 - whatever it is: no answer, no sampling
            self.strategy = NOTHING
            self._due = time.monotonic() + RETRY_INTERVAL
        finally:
            self._lock.release()

    def ask(self) -> Any:
        """Polls once, and returns the decoded JSON."""
        query = "service=" + urllib.parse.quote(self._service, safe="")
        path = (self._url.path or "/sampling") + "?" + query
        connection = self._connection(self._url.hostname or "", self._url.port or 5778, timeout=self._timeout)
        try:
            connection.request("GET", path, headers={"Accept": "application/json"})
            response = connection.getresponse()
            body = response.read(_ANSWER_BYTES_MAX)
            if response.status != 200:
                raise ValueError(f"HTTP {response.status}")
            return self._loads(body)
        finally:
            connection.close()
