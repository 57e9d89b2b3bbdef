"""Rules remember their groups, their dismissals, and the late rows that they have told of. See `record_verdicts.py`."""

from datetime import UTC, datetime

import pytest
import requests
from pager import Pager, wait_for_rounds
from release_teams import server

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)


def test_only_a_newly_silent_group_and_a_new_late_breach_are_told(binary, recorded, tmp_path, clock):
    verdicts = recorded["verdicts"]
    clock.set(verdicts["at"] + 3_600)
    with Pager() as pager, server(binary, tmp_path / "verdicts", clock, f"http://{pager.address}/") as metlog:
        # An absence counts only in a window that begins after the downtime.
        wait_for_rounds(metlog, 1)
        clock.set(clock.now() + 310)
        # Neither group has a row in any window that this process reads.
        pager.expect("Few shop")

        # This has the rule read the window with the failure of `backup` again.
        second = datetime.fromtimestamp(verdicts["failed_at"] + 1, UTC).isoformat()
        failure = {"type": "failure", "logger": "export", "timestamp": second}
        requests.post(f"http://127.0.0.1:{metlog.intake}/api/messages", json=failure, timeout=60).raise_for_status()
        pager.expect("Few shop", "Failed export")
        wait_for_rounds(metlog, 1)
    assert sorted(name for name, *_ in pager.told) == ["Failed export", "Few shop"]
