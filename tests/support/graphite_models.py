"""Plain models of whisper's archives and of carbon-aggregator, and a Graphite made of them that takes real lines.

`tests/graphite/test_carbon_models.py` compares each model with the real program. Times are in seconds since 1970.
"""

from collections import Counter
from collections.abc import Callable

import clock
from metlog_process import Carbon

# Takes a point's path, time and value, and the present.
Update = Callable[[str, int, float, float], None]


class Whisper:
    """Files that roll up by sum, with an xFilesFactor of 0. `archives` has each archive's step and retention."""

    def __init__(self, archives: list[tuple[int, int]]) -> None:
        self.archives = archives
        # Each archive of a path is a ring, which has a time and a value at each position.
        self.rings: dict[tuple[str, int], dict[int, tuple[int, float]]] = {}

    def update(self, path: str, at: int, value: float, now: float) -> None:
        """Writes to the finest archive that reaches back to the point, and computes the coarser steps again."""
        reaching = [archive for archive in self.archives if int(now) - at <= archive[1]]
        for nth, (step, retention) in enumerate(reaching):
            start = at - at % step
            if nth > 0:
                finer = self.points(path, reaching[nth - 1][0])
                value = sum(finer.get(time, 0) for time in range(start, start + step))
            self.rings.setdefault((path, step), {})[start % retention] = (start, value)

    def points(self, path: str, step: int) -> dict[int, float]:
        return dict(self.rings.get((path, step), {}).values())


class Aggregator:
    """Sums the points of each path and step, and passes the sums to `output`.

    Once in each step, it writes a path's changed sums and forgets those that are more than five steps old.
    """

    def __init__(self, step: int, output: Update) -> None:
        self.step = step
        self.output = output
        self.sums: dict[str, dict[int, float]] = {}
        self.changed: set[tuple[str, int]] = set()
        self.next_write: dict[str, float] = {}

    def update(self, path: str, at: int, value: float, now: float) -> None:
        self.advance(now)
        start = at - at % self.step
        sums = self.sums.setdefault(path, {})
        sums[start] = sums.get(start, 0) + value
        self.changed.add((path, start))
        self.next_write.setdefault(path, now + self.step)

    def advance(self, now: float) -> None:
        for path in list(self.sums):
            while path in self.sums and self.next_write[path] <= now:
                self.write(path, self.next_write[path])

    def write(self, path: str, now: float) -> None:
        for start, value in list(self.sums[path].items()):
            if (path, start) in self.changed:
                self.changed.remove((path, start))
                self.output(path, start, value, now)
            if start < (now // self.step - 5) * self.step:
                del self.sums[path][start]
        self.next_write[path] += self.step
        if not self.sums[path]:
            del self.sums[path], self.next_write[path]


class Arrivals:
    """Takes the place of a `Carbon`'s list of lines, and adds each line to `log` with its time and its receiver."""

    def __init__(self, log: list[tuple[float, str, str]], receiver: str) -> None:
        self.log = log
        self.receiver = receiver

    def append(self, line: str) -> None:
        self.log.append((clock.now(), self.receiver, line))


class ModelGraphite:
    """A carbon-cache with an aggregator of one-second steps before it. Each has a port."""

    def __init__(self, archives: list[tuple[int, int]]) -> None:
        self.archives = archives
        self.log: list[tuple[float, str, str]] = []
        self.servers = {"cache": Carbon(), "aggregator": Carbon()}
        for receiver, server in self.servers.items():
            server.lines = Arrivals(self.log, receiver)

    def close(self) -> None:
        for server in self.servers.values():
            server.close()

    def totals(self, ending: str, step: int) -> dict[int, float]:
        """By time, the sums other than zero of all paths with this ending, in the archive of this step."""
        whisper = Whisper(self.archives)
        aggregator = Aggregator(1, whisper.update)
        paths = set()
        for now, receiver, line in list(self.log):
            path, value, at = line.split()
            if path.endswith(ending):
                paths.add(path)
                aggregator.advance(now)
                (whisper if receiver == "cache" else aggregator).update(path, int(at), float(value), now)
        # Let the aggregator write all that it has.
        aggregator.advance(clock.now() + 2)
        totals: Counter[int] = Counter()
        for path in paths:
            totals.update(whisper.points(path, step))
        return {at: total for at, total in totals.items() if total}
