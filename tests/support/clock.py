"""The time for tests and their helpers: that of the shifted clock which the running test and its programs follow.

It is the real time in a test that is marked `real_clock`, and in a script that pytest does not run.
"""

import contextlib
import datetime
import os
import time

followed = None


def follow(shifted):
    global followed
    for name in variables():
        os.environ.pop(name, None)
    followed = shifted
    os.environ.update(variables())


@contextlib.contextmanager
def following(shifted):
    """Makes this module and all new child processes follow a `shifted_clock.Clock`, or the real clock for `None`."""
    earlier = followed
    follow(shifted)
    try:
        yield
    finally:
        follow(earlier)


def variables():
    """What a child process needs in order to follow the clock, if it does not inherit `os.environ`."""
    return dict(followed.environment) if followed else {}


def now_ns():
    """Nanoseconds since 1970."""
    is_collecting = "PYTEST_VERSION" in os.environ and "PYTEST_CURRENT_TEST" not in os.environ
    assert not is_collecting, "no clock runs while pytest imports a file: use `shifted_clock.START`"
    return time.time_ns() + (followed.offset if followed else 0) * 10**9


def now():
    """Seconds since 1970."""
    return now_ns() / 10**9


def utc():
    """The date and time in UTC."""
    return datetime.datetime.fromtimestamp(now(), datetime.UTC)
