"""A wall clock that a test can set, for the programs that it starts. Between settings it runs as usual."""

import struct
import subprocess
import time
from pathlib import Path

# 2027-01-02T12:20:00Z: far from the end of an hour and of a day, and later than the dates that tests take for the past.
START = 1_798_892_400
# 2025-03-04T23:59:00Z, the last minute of an hour and of a day.
LAST_MINUTE = 1_741_132_740


def build_library(directory):
    """Compiles `clock.c`, and returns the library's path."""
    library, source = directory / "clock.so", Path(__file__).with_name("clock.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl", "-lpthread"], check=True)
    return library


class Clock:
    """Programs that are started with `environment` follow it, and so do their children. It begins at `START`.

    Go programs do not follow it, because they ask the kernel for the time. With `shifts_files`, metlog sees its time
    on the files that are written from now on. Such a clock cannot be set, since that would change all their times.
    """

    def __init__(self, directory, library=None, shifts_files=False):
        self.offset_file = directory / "clock.offset"
        self.offset_file.write_bytes(bytes(8))
        library = library or build_library(directory)
        self.environment = {"LD_PRELOAD": str(library), "CLOCK_OFFSET": str(self.offset_file)}
        self.set(START)
        if shifts_files:
            # The kernel dates files by a coarse clock, which may still be in the second before.
            self.environment["CLOCK_FILES_SINCE"] = str(START - self.offset - 1)

    def now(self):
        """Its time, in seconds since 1970."""
        return time.time() + self.offset

    def set(self, seconds):
        """Moves it into this second since 1970."""
        assert "CLOCK_FILES_SINCE" not in self.environment, "a test that sets the clock takes the fixture `clock`"
        self.offset = int(seconds) - int(time.time())
        # The programs have mapped the file, so it must never be truncated.
        with self.offset_file.open("r+b") as file:
            file.write(struct.pack("q", self.offset))

    def sweep(self):
        """Visits every fourth second of `LAST_MINUTE`, its last one, and the first of the next day."""
        for second in [*range(0, 60, 4), 59, 60]:
            self.set(LAST_MINUTE + second)
            yield LAST_MINUTE + second
