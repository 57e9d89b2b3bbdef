"""When a silent statsd gauge ends, in plain Python."""

import itertools
from collections.abc import Iterable

HOUR = 3600


def gauge_end(times: Iterable[float], idle_after: float = 300) -> float:
    """The second at which a gauge with reports at these seconds stops counting."""
    last = sorted(set(times))[-4:]
    interval = max((later - earlier for earlier, later in itertools.pairwise(last)), default=0)
    is_steady = len(last) == 4 and interval < 12 * HOUR
    return last[-1] + (interval + max(idle_after, 2.5 * interval) if is_steady else 7 * 24 * HOUR)
