"""Records what a release makes of a tree of log files. README.md says how to run it."""

import json
import sys
import tempfile
import time
from pathlib import Path

from file_meanings import meanings

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        recorded = meanings(Path(sys.argv[1]).resolve(), Path(temporary), time.time())
    Path(sys.argv[2]).write_text(json.dumps(recorded, indent=1) + "\n")
