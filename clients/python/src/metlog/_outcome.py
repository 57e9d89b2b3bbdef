"""What a client reports: the outcome of one call, and its running totals."""

import enum
from typing import NamedTuple


class Outcome(str, enum.Enum):
    """The result of a call. Safe to ignore, because losses are counted.

    - ``QUEUED``: it will be sent, unless the sender thread finds that it is too large; that is counted
    - ``FILTERED``: a configured filter rejected it
    - ``SAMPLED_OUT``: its sample rate left it out this time
    - ``DROPPED``: the queue was full and could not be sent, or an argument was invalid; counted
    - ``OVERSIZE``: larger than a datagram may be; counted as dropped
    - ``OFF``: sending is turned off: no ``init``, ``statsd = false`` or a disabled timer
    """

    QUEUED = "queued"
    FILTERED = "filtered"
    SAMPLED_OUT = "sampled_out"
    DROPPED = "dropped"
    OVERSIZE = "oversize"
    OFF = "off"


QUEUED, FILTERED, SAMPLED_OUT = Outcome.QUEUED, Outcome.FILTERED, Outcome.SAMPLED_OUT
DROPPED, OVERSIZE, OFF = Outcome.DROPPED, Outcome.OVERSIZE, Outcome.OFF


class Stats(NamedTuple):
    """One client's running totals in this process. A forked child starts again at zero.

    ``queued`` and ``statsd_queued`` were put into the queue; ``dropped`` were not sent, ``oversize`` of them for their
    size; ``filtered`` were rejected. ``datagrams`` and ``statsd_datagrams`` were given to sockets, which refused
    ``send_errors`` of them; ``statsd_lost`` values were in those. ``thread_restarts`` counts sender thread deaths.
    """

    queued: int = 0
    statsd_queued: int = 0
    filtered: int = 0
    dropped: int = 0
    oversize: int = 0
    datagrams: int = 0
    statsd_datagrams: int = 0
    send_errors: int = 0
    #: Of ``statsd_queued``: values in datagrams that the socket refused.
    statsd_lost: int = 0
    thread_restarts: int = 0
