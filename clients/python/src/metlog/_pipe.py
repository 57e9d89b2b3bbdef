"""The queues between one process's callers and its sender thread.

Queues, sequence, sender ID, sockets and thread belong to the process that created them. A forked child creates
its own on its first call, and never touches its parent's.

Callers append to a deque, without a lock. The sender thread polls every :data:`TICK` while there is traffic, and sleeps
otherwise. It gets the GIL too rarely to keep up with a loop of calls, so a caller that finds its queue full makes room:
see :meth:`Pipe.make_room`. In a process that ``multiprocessing`` may terminate without warning, callers send directly
while calls are infrequent, and the thread only sends heartbeats.
"""

from __future__ import annotations

import os
import time
from collections import deque
from itertools import compress
from typing import TYPE_CHECKING, Any, Callable, Deque, Dict, List, Optional, Tuple

from . import _lines, _messages, _native, _process, _switch, _tags, _wire, _workers
from ._config import Filters, Settings
from ._frames import FRAME_OVERHEAD, Frames
from ._moves import Moves
from ._outlet import NEVER, Destination, Outlet, is_numeric_udp, is_socket
from ._statsd import Lines
from ._stderr import complain, warn_of_drops
from ._values import as_text

if TYPE_CHECKING:
    from ._jaeger import Agent

#: The sender thread's polling interval, in seconds.
TICK = 0.02
#: Ticks without traffic after which it sleeps until it is woken.
QUIET_TICKS = 5
#: Seconds between heartbeats (see ``schemas/wire.v1.md``). The first three follow a flush.
HEARTBEAT_PAUSES = (0.0, 0.005, 0.015, 0.1, 1.0, 5.0, 30.0)
_AFTER_TRAFFIC = 3
#: Without a thread, the next call sends a partial datagram once it is this old, in nanoseconds.
_INLINE_AGE_MAX = 100_000_000
#: Direct sending ends for good once a process has sent more datagrams than this, plus as many for each second.
_DIRECT_DATAGRAMS = 1_000
#: Seconds between checks for a due heartbeat while callers send directly.
_DIRECT_POLL = 1.0
#: How many items a caller sends when it finds its queue full.
SHARE = 64
#: While sending waits for DNS or a socket, a queue may grow to this many times its limit.
STRETCH = 10
#: A caller leaves the GIL to the sender for this many seconds at a time, and gives up after so many in all.
_PAUSE = 0.0002
_PAUSING_MAX = 0.2
#: The longest number that a float's ``repr`` gives.
_NUMBER_CHARACTERS_MAX = 24


class Pipe:
    """One process's queues, sockets and sender thread."""

    # What every statsd call reads. CPython looks up the attributes of an object with so many the slow way.
    __slots__ = ("values", "values_limit", "value_heads", "name_max", "mine", "asleep", "__dict__", "__weakref__")

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.pid = os.getpid()
        #: Item 0 is 0 in a child of this process.
        self.mine = _process.mark()
        #: See :class:`Frames` for the items.
        self.messages: "Deque[Tuple[Any, ...]]" = deque()
        #: See :class:`Lines` for the items.
        self.values: "Deque[Any]" = deque()
        self.limit = settings.queue_messages if settings.destinations else 0
        #: The limit for the fast path of ``send``, which applies no filters.
        self.plain_limit = self.limit if settings.filters == Filters() else 0
        shared = dict(pair for group in settings.fields.values() for pair in group)
        #: The fields of the process.
        self.shared = list(shared.items())
        #: See :func:`_messages.field_counts`.
        self.field_counts = _messages.field_counts(self.shared)
        #: A message with one of these keys replaces a field of the process.
        self.shared_keys = frozenset((*settings.fields, *shared))
        #: 0 while statsd is off.
        self.values_limit = settings.queue_messages if settings.statsd_destination else 0
        self.name_max = settings.statsd_datagram_bytes if settings.statsd_destination else 0
        #: Callers call :meth:`wake` while this is true. Without a thread it always is.
        self.asleep = True
        self.is_inline = settings.thread == "none"
        self.is_closed = False
        self._started = False
        self._wake = _native.original("_thread", "allocate_lock")()
        self._wake.acquire()
        self._draining = _native.original("_thread", "allocate_lock")()
        #: The ID of the thread that holds ``_draining``, or nothing. See :meth:`_exclusively`.
        self._drainer: List[int] = []
        self._thread_id = _native.original("_thread", "get_ident")
        self._counting = _native.original("threading", "RLock")()
        sender = int.from_bytes(os.urandom(8), "little") or 1
        self.datagrams = _wire.Datagrams(
            settings.datagram_bytes, sender, self.pid, settings.hostname, settings.logger, settings.key
        )
        timeout = settings.send_timeout
        self._outlets = [Outlet(where, timeout) for where in settings.destinations if not where.is_jaeger]
        for outlet in self._outlets:
            outlet.moves = Moves(self.datagrams)
        self._agents = [self._agent(where) for where in settings.destinations if where.is_jaeger]
        #: Packs statsd values.
        self.lines = Lines(settings, self.count_dropped, self._warn_of_loss)
        self.dropped = self.oversize = self._invalid = self.filtered = 0
        self._first_sent_at = self._reported = 0
        self.refused = self.sequence = self.thread_restarts = 0
        room = self.datagrams.body_bytes_max
        no_fields = self.field_counts[0]
        self.frames = Frames(settings, room, no_fields, self._send_datagram, self._route, self.count_dropped)
        #: Largest message body that fits a batch; negative if no destination takes messages.
        self.body_max = room - FRAME_OVERHEAD if self._outlets else -1
        #: What the fields of the process leave of that for the fast path of ``send``.
        self.plain_max = self.body_max - len(no_fields)
        #: Largest message body that fits a datagram of its own.
        self.long_body_max = self.frames.long_room - FRAME_OVERHEAD if self._outlets else -1
        #: Bytes of long messages that were queued since the queue was last taken.
        self._long_bytes = 0
        self._is_direct = all(is_numeric_udp(outlet.destination) for outlet in self._all_outlets())
        self._created_at = time.monotonic()
        #: Results of :meth:`head`, by its arguments.
        self.heads: Dict[Any, Tuple[str, str]] = {}
        #: Results of :meth:`value_head`, by name.
        self.value_heads: Dict[str, str] = {}
        self._inline_since = 0
        #: When to stop holding the queue back for the first DNS lookups; 0 once they are over.
        self._resolve_until: Optional[float] = None
        #: Set when a caller has paused for the sender in vain, so that the next ones do not.
        self._is_stalled = False
        self._was_busy = False
        self._announced = 0
        self._next_heartbeat: Optional[Tuple[float, int]] = None
        if settings.follows_switch:
            _switch.follow(self)

    def _agent(self, where: Destination) -> Agent:
        from ._jaeger import Agent

        settings = self.settings
        outlet = Outlet(where, settings.send_timeout)
        return Agent(outlet, settings.logger, settings.hostname, self.pid, settings.service_version)

    # Called by application threads, off the fast path.

    def allow_statsd(self, on: bool) -> None:
        """Starts or stops taking statsd values. Messages, totals and what is already queued are not affected."""
        self.values_limit = self.settings.queue_messages if on and not self.is_closed else 0

    def head(self, type_name: Any, tokens: Any, severity: Optional[int], logger: Any) -> Optional[Tuple[str, str]]:
        """Encodes and caches a message's flags and head. Returns ``None`` if a filter rejects the message."""
        settings = self.settings
        key = type_name, tokens, severity, logger = (
            None if type_name is None else as_text(type_name),
            (as_text(tokens),) if isinstance(tokens, (str, bytes)) else tuple(map(as_text, tokens)),
            severity,
            None if logger is None else as_text(logger),
        )
        head = self.heads.get(key)
        if head is None:
            type_name = settings.type if type_name is None else type_name
            severity = settings.severity if severity is None else severity
            if not settings.filters.passes(type_name, severity):
                return None
            head = _messages.head(severity, type_name, tokens, None if logger == settings.logger else logger)
            if len(self.heads) >= _wire.CACHE_ENTRIES_MAX:
                self.heads.clear()
            if len(head[1]) + len(type_name) + len(logger or "") <= _wire.CACHED_BYTES_MAX:
                self.heads[key] = head
        return head

    def value_head(self, name: str) -> str:
        """Formats ``<prefix><name>:``. Caches it if no cached tags can make the value oversize, so that a call which
        finds both need not check."""
        head = f"{self.settings.statsd_prefix}{_lines.clean_name(name)}:"
        if len(name) + _NUMBER_CHARACTERS_MAX + _tags.CACHED_CHARACTERS_MAX <= self.name_max:
            _wire.remember(self.value_heads, name, head)
        return head

    def count_dropped(self, is_oversize: bool = False, is_invalid: bool = False) -> None:
        """Counts a message or value that never reached a datagram, by default because the queue was full."""
        with self._counting:
            self.dropped += 1
            self.oversize += is_oversize
            self._invalid += is_invalid
        self._warn_of_loss()

    def _unsent(self) -> int:
        """The total that datagrams report. No sequence number shows the statsd values that a socket has refused."""
        return self.dropped + self.lines.lost

    def _warn_of_loss(self) -> None:
        """Only the datagrams of messages tell the listener of losses, and the statsd facades send none."""
        if not self.settings.destinations:
            warn_of_drops()

    def make_room(self, queue: "Deque[Any]", length_max: int) -> bool:
        """Returns whether a full queue may take one more item. Never waits for I/O.

        The caller sends the oldest :data:`SHARE` items itself. If another thread is sending, or a socket could make the
        caller wait, it pauses instead until the sender has taken an item. If the sender is waiting for I/O, or is
        this very thread, which a signal handler has interrupted, the queue grows, up to ``length_max``.
        """
        length = len(queue)
        if self._drainer == [self._thread_id()]:
            return length < length_max
        outlets = self._all_outlets()
        packer = self.lines if queue is self.values else self.frames
        taken = packer.taken
        sleep = _native.original("time", "sleep")
        give_up_at = time.monotonic() + _PAUSING_MAX
        while not self.is_closed:
            if all(outlet.is_prompt() for outlet in outlets) and self._exclusively(0, self._send_share, queue):
                return True
            if self._resolve_until or any(outlet.is_waiting for outlet in outlets):
                if length < length_max and length % SHARE == 0:
                    sleep(0)  # the waiting thread needs the GIL to go on
                return length < length_max
            if self._is_stalled:
                break
            self.wake()
            sleep(_PAUSE)
            # The queue's length would not show progress, because other callers fill it up again.
            if packer.taken != taken or not queue:
                return True
            if time.monotonic() >= give_up_at:
                self._is_stalled = True
        return False

    def _exclusively(self, seconds: float, work: Callable[..., bool], *arguments: Any) -> bool:
        """Returns the result of ``work``, which runs under ``_draining``. Returns False if another thread holds that
        lock for ``seconds``, and at once if this thread does."""
        this_thread = [self._thread_id()]
        if self._drainer == this_thread:
            return False
        try:
            # One step, so that no signal handler can run, or raise, between locking and noting it.
            self._drainer.extend(compress(this_thread, map(self._draining.acquire, [True], [seconds])))
            return self._drainer == this_thread and work(*arguments)
        finally:
            if self._drainer == this_thread:
                del self._drainer[:]
                self._draining.release()

    def _send_share(self, queue: "Deque[Any]") -> bool:
        """Packs and sends the oldest items. Returns False if an address is missing."""
        if self._resolve_until != 0 and not self._resolve(0.0):
            return False
        self._is_stalled = False
        for outlet in self._all_outlets():
            outlet.may_wait = False
        packer = self.lines if queue is self.values else self.frames
        packer.take(queue, min(SHARE, len(queue)))
        if not self.messages:
            self._long_bytes = 0
        return True

    def reserve_long(self, size: int) -> bool:
        """Returns whether a long message may be queued: together they get the memory of a full queue of short ones."""
        if self._long_bytes >= self.limit * self.body_max and not self.make_room(self.messages, 0):
            return False
        self._long_bytes += size
        return True

    def count_filtered(self) -> None:
        """Counts a message that a filter rejected."""
        with self._counting:
            self.filtered += 1

    def wake(self) -> None:
        """Starts or wakes the sender thread after an append. Without a thread, does its work inline."""
        if self.is_inline or (not self._started and _native.forks_later()):
            self._send_inline()
            return
        if self._is_direct and not self._send_directly():
            self._is_direct = False
        if self._is_direct and self._started:
            return
        self.asleep = self._is_direct
        if not self._started:
            self._started = True
            try:
                _native.original("_thread", "start_new_thread")(self._run, ())
            except RuntimeError:
                # No thread can start, for example during interpreter shutdown, so the caller sends.
                self.is_inline = self.asleep = True
                self._send_inline()
            return
        try:
            self._wake.release()
        except RuntimeError:
            pass  # it is awake already

    def _send_directly(self) -> bool:
        """Sends the queue on the caller's thread. Returns False if the sender thread should take over."""
        allowed = _DIRECT_DATAGRAMS * (1 + time.monotonic() - self._created_at)
        return self.sequence + self.lines.sent < allowed and _workers.may_be_terminated() and self._drain(0, False)

    def _send_inline(self) -> None:
        """Without a thread: fills the open datagrams, which leave when they are full or old."""
        self._exclusively(0, self._fill_open)

    def _fill_open(self) -> bool:
        """Returns False while the queue is held for the first DNS lookups."""
        # uWSGI's master serves no requests, and must not fork while a lookup thread runs.
        if self._resolve_until != 0 and not self._resolve(self.settings.dns_timeout if _native.forks_later() else 0.0):
            return False
        self._take()
        now = time.monotonic_ns()
        if now - self._inline_since > _INLINE_AGE_MAX:
            self._inline_since = now
            self._send_open()
        return True

    def flush(self, seconds: float) -> bool:
        """Drains the queues on the caller's thread. Returns False on timeout."""
        return self._drain(seconds, True)

    def has_unsent(self) -> bool:
        """False if a flush would have nothing to send."""
        is_queued = bool(self.messages or self.values) or self._unsent() > self._announced
        # Checked last, because an item leaves the queue only while the lock is held.
        return is_queued or self.is_inline or self._draining.locked()

    def close(self, seconds: float) -> bool:
        """Stops accepting items, drains the queues, and sends the final heartbeats."""
        self.limit = self.plain_limit = self.values_limit = self.name_max = 0
        self.is_closed = True
        done = self._drain(seconds, True)
        if done and self.sequence and any(is_socket(outlet.destination) for outlet in self._outlets):
            for pause in HEARTBEAT_PAUSES[1:_AFTER_TRAFFIC]:
                _native.original("time", "sleep")(pause)
                self._send_heartbeat()
        if self._started:
            try:
                self._wake.release()
            except RuntimeError:
                pass
        if done:
            for outlet in self._all_outlets():
                outlet.close()
        return done

    def abandon(self) -> None:
        """In a forked child: releases the parent's sockets without closing them."""
        for outlet in self._all_outlets():
            outlet.abandon()

    # The sender thread.

    def _run(self) -> None:
        try:
            _native.block_signals()
            self._loop()
        except BaseException as error:  # noqa: BLE001 - SystemExit, or an exception injected by a watchdog
            # The next call finds the thread asleep, and starts a new one.
            self.thread_restarts += 1
            self._started = False
            self.asleep = True
            complain("the sender thread died and will be restarted", error)

    def _loop(self) -> None:
        quiet, pid = 0, self.pid
        while self._is_direct and not self.is_closed and pid == os.getpid():
            self._wake.acquire(True, _DIRECT_POLL)
            due = self._next_heartbeat
            if due is not None and due[0] <= time.monotonic():
                self._drain(1.0, False)
        while not self.is_closed and pid == os.getpid():
            if quiet >= QUIET_TICKS:
                self._sleep()
            else:
                self._wake.acquire(True, TICK)
            try:
                quiet = 0 if self._drain(1.0, False) and self._was_busy else quiet + 1
            except Exception as error:  # noqa: BLE001 - the thread must survive
                quiet = 0
                complain("error in the sender thread", error)

    def _sleep(self) -> None:
        """Waits for traffic, the next heartbeat or the next DNS lookup."""
        self.asleep = True
        if self.messages or self.values or self.is_closed:
            self.asleep = False
            return
        due = min((outlet.look_up_at for outlet in self._all_outlets()), default=NEVER)
        if self._next_heartbeat is not None:
            due = min(due, self._next_heartbeat[0])
        self._wake.acquire(True, -1 if due == NEVER else max(0.001, due - time.monotonic()))
        self.asleep = False

    def _drain(self, seconds: float, is_asked: bool) -> bool:
        return self._exclusively(seconds, self._send_all, seconds, is_asked)

    def _send_all(self, seconds: float, is_asked: bool) -> bool:
        if self._resolve_until != 0:
            self._was_busy = bool(self.messages or self.values or self.dropped)
            if not self._was_busy:
                return True
            if not self._resolve(seconds if is_asked else 0.0) and not (is_asked and self.is_closed):
                return not is_asked
        before = self.sequence + self.lines.sent
        self._take()
        self._send_open()
        if is_asked and self._unsent() > self._announced and self._outlets:
            self._send_datagram(time.time_ns() // 1_000, b"")
        self._was_busy = self.sequence + self.lines.sent != before
        self._beat(is_asked)
        if not self.is_closed:
            for outlet in self._all_outlets():
                outlet.follow_name()
        return True

    def _resolve(self, seconds: float) -> bool:
        """Waits up to ``seconds`` for the first DNS lookups. Returns False while the queue should be held for them."""
        now = time.monotonic()
        if self._resolve_until is None:
            self._resolve_until = now + self.settings.dns_timeout
        until = min(now + seconds, self._resolve_until)
        pending = [outlet for outlet in self._all_outlets() if not outlet.resolve(now)]
        if all(outlet.resolve(until) for outlet in pending) or until == self._resolve_until:
            self._resolve_until = 0
        return self._resolve_until == 0

    def _take(self) -> None:
        """Encodes the items queued so far. Later ones wait for the next round, so that this one terminates."""
        self._is_stalled = False
        for outlet in self._all_outlets():
            outlet.may_wait = True
        if self.values:
            self.lines.take(self.values, len(self.values))
        self._long_bytes = 0
        if self.messages:
            self.frames.take(self.messages, len(self.messages))

    def _send_open(self) -> None:
        self.lines.send()
        self.frames.send()
        for agent in self._agents:
            agent.send(self.dropped - self.oversize)

    def _route(self, item: Any) -> bool:
        """Hands a span to the Jaeger agents. Returns whether there is a wire v1 destination as well."""
        if self._agents and not isinstance(item, _messages.Dated):
            added = [agent.add(item, self.dropped - self.oversize) for agent in self._agents]
            if not any(added) and not self._outlets:
                self.count_dropped(is_oversize=True)
        return bool(self._outlets)

    def send_errors(self) -> int:
        """Returns how many datagrams the sockets have refused."""
        return self.refused + self.lines.refused + sum(agent.refused for agent in self._agents)

    def _send_datagram(self, opened_at: int, frames: bytes) -> None:
        if not self.sequence:
            self._first_sent_at = time.time_ns() // 1_000
        self._announced = self._unsent()
        datagram = self.datagrams.datagram(self.sequence, opened_at, self._announced, frames)
        self.sequence += 1
        for outlet in self._outlets:
            if not outlet.send(datagram):
                self.refused += 1
            if outlet.moves is not None:
                outlet.moves.sequence = self.sequence

    def _beat(self, is_asked: bool) -> None:
        """Sends a heartbeat if one is due. Only sockets get them."""
        if not self.sequence:
            return
        now = time.monotonic()
        if is_asked:
            self._next_heartbeat = (now, 0)
        elif self._was_busy:
            self._next_heartbeat = (now + HEARTBEAT_PAUSES[_AFTER_TRAFFIC], _AFTER_TRAFFIC)
        due = self._next_heartbeat
        if due is not None and due[0] <= now:
            self._send_heartbeat()
            following = min(due[1] + 1, len(HEARTBEAT_PAUSES) - 1)
            self._next_heartbeat = (now + HEARTBEAT_PAUSES[following], following)
        elif self._announced > self._reported:
            # Only a heartbeat has the causes of drops, and a busy client may never become idle.
            self._send_heartbeat()

    def _send_heartbeat(self) -> None:
        with self._counting:
            drops = (self.dropped - self.oversize - self._invalid, self.oversize, self._invalid, self.lines.lost)
        self._reported = sum(drops)
        report = (self._first_sent_at, *drops)
        datagram = self.datagrams.heartbeat(time.time_ns() // 1_000, self.sequence, self._reported, report=report)
        for outlet in self._outlets:
            if is_socket(outlet.destination):
                outlet.send(datagram)

    def _all_outlets(self) -> List[Outlet]:
        return (
            self._outlets
            + [agent.outlet for agent in self._agents]
            + ([self.lines.outlet] if self.lines.outlet is not None else [])
        )
