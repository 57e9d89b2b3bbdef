"""A wall clock that a test can set, for the programs that it starts. Between settings it runs as usual."""

import struct
import subprocess
import time
from pathlib import Path

# 2025-03-04T23:59:00Z, the last minute of an hour and of a day.
LAST_MINUTE = 1_741_132_740


class Clock:
    """Programs that are started with `environment` follow it, and so do their children. The times of files do not.

    It begins a minute before `LAST_MINUTE`.
    """

    def __init__(self, directory):
        library = directory / "clock.so"
        source = Path(__file__).with_name("clock.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        self.offset_file = directory / "clock.offset"
        self.offset_file.write_bytes(bytes(8))
        self.environment = {"LD_PRELOAD": str(library), "CLOCK_OFFSET": str(self.offset_file)}
        self.set(LAST_MINUTE - 60)

    def set(self, seconds):
        """Moves it into this second since 1970."""
        # The programs have mapped the file, so it must never be truncated.
        with self.offset_file.open("r+b") as file:
            file.write(struct.pack("q", int(seconds) - int(time.time())))

    def sweep(self):
        """Visits every fourth second of `LAST_MINUTE`, its last one, and the first of the next day."""
        for second in [*range(0, 60, 4), 59, 60]:
            self.set(LAST_MINUTE + second)
            yield LAST_MINUTE + second
