"""A client configured by the variables ``STATSD_HOST``, ``_PORT``, ``_PREFIX``, ``_MAXUDPSIZE`` and ``_IPV6``."""

import os

from .. import defaults
from ..client import StatsClient

statsd = StatsClient(
    host=os.getenv("STATSD_HOST") or defaults.HOST,
    port=int(os.getenv("STATSD_PORT") or defaults.PORT),
    prefix=os.getenv("STATSD_PREFIX") or defaults.PREFIX,
    maxudpsize=int(os.getenv("STATSD_MAXUDPSIZE") or defaults.MAXUDPSIZE),
    ipv6=bool(int(os.getenv("STATSD_IPV6") or defaults.IPV6)),
)
