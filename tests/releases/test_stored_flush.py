"""A listener forgets the series that an earlier release's erasure has named by its hash. See `record_flush.py`."""

import pytest
from metlog_process import until
from release_archives import NO_COMPACTOR, listener

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)


def test_a_request_that_waited_for_the_listener_is_completed(binary, recorded, tmp_path, clock):
    def users_in_journal():
        try:
            content = b"".join(path.read_bytes() for path in tmp_path.glob("flush/data/journal/*"))
        except FileNotFoundError:
            # The listener has deleted a segment meanwhile.
            return None
        return [user for user in ["erased-user", "other-user"] if user.encode() in content]

    assert users_in_journal() == ["erased-user", "other-user"]
    clock.set(recorded["flush"]["at"] + 10)
    options = {"name": "web", "roll": "1h", "extra": NO_COMPACTOR, "environment": clock.environment}
    with listener(binary, tmp_path / "flush", **options) as metlog:
        until("only the erased series is forgotten", lambda: users_in_journal() == ["other-user"], 120)
        assert metlog.sql("select tags['user'] as who from metrics where name = 'carts'") == [{"who": "other-user"}]
