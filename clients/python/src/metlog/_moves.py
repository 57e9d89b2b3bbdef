"""What a listener is told when a destination's name comes to mean its address. Without that, it would count the
datagrams that went to other listeners as lost."""

from __future__ import annotations

import time
from typing import Any, Dict, List

from . import _wire

#: Beyond this many former addresses, all are forgotten.
ADDRESSES_MAX = 256
#: How often a notice is sent, since it may be lost.
REPEATS = 3


class Moves:
    """The addresses that one destination has had."""

    def __init__(self, datagrams: _wire.Datagrams) -> None:
        self._datagrams = datagrams
        #: Of the next datagram.
        self.sequence = 0
        #: What is to be sent before it.
        self.notices: List[bytes] = []
        #: For each former address, the first sequence number that was not sent there.
        self._left_at: Dict[Any, int] = {}

    def note(self, old: Any, new: Any) -> None:
        """Prepares the notices for a new address."""
        if old is None or not self.sequence:
            return
        left_at = self._left_at.pop(new, 0)
        if len(self._left_at) >= ADDRESSES_MAX:
            self._left_at.clear()
        self._left_at[old] = self.sequence
        self.notices = [self._datagrams.heartbeat(time.time_ns() // 1_000, self.sequence, 0, left_at)] * REPEATS
