"""``import metlog`` loads little, and no call depends on an import."""

import decimal
import random
import struct
import subprocess
import sys

from metlog import _values


def run(inbox, program):
    # Without `site`, whose hooks may import anything.
    done = subprocess.run(
        [sys.executable, "-S", "-c", program], env=inbox.environment, timeout=60, capture_output=True, text=True
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_large_modules_are_not_loaded(inbox):
    loaded = run(inbox, "import sys, metlog; metlog.sampling.Remote, metlog.propagation.inject; print(*sys.modules)")
    large = {"decimal", "hashlib", "hmac", "http", "inspect", "json", "socket", "ssl", "traceback", "metlog._jaeger"}
    # Before Python 3.11, `random` may bring `hashlib`.
    assert large & set(loaded.split()) <= ({"hashlib"} if sys.version_info < (3, 11) else set())


WITHOUT_IMPORTS = """
import functools, sys, metlog
metlog.init()
signed = metlog.Client(destinations=metlog.Captured(), statsd=False, key_id="k", key="s" * 32)
sys.meta_path.clear()

class Service:
    async def method(self): ...

async def coroutine(): ...

for decorate in (metlog.timer("t"), metlog.span("s")):
    for function in (coroutine, functools.partial(coroutine), Service().method, functools.partial(Service().method)):
        assert decorate(function).__code__.co_name.endswith("_coroutine")
    for function in (print, Service, lambda: None, functools.partial(print)):
        assert not decorate(function).__code__.co_name.endswith("_coroutine")
try:
    with metlog.span("failing"):
        raise ValueError("bad")
except ValueError as error:
    metlog.message(error, fields={"small": 1e-7})
signed.send((), "signed")
assert signed.flush() and signed.stats().datagrams == 1
"""


def test_first_uses_work_while_imports_fail(inbox):
    run(inbox, WITHOUT_IMPORTS)
    span, message = inbox.wait_for(2)
    fields = dict(message["fields"])
    assert "line 19, in <module>" in repr(span["events"])
    assert fields["small"] == "0.0000001" and fields["exception.stacktrace"].endswith("ValueError: bad")


def test_numbers_are_written_as_by_decimal():
    dice = random.Random(1)
    numbers = [struct.unpack("d", dice.randbytes(8))[0] for _ in range(5_000)]
    numbers += [digits * 10.0**power for digits in (1, -1, 1.5, 1.2345678901234567) for power in range(-25, 25)]
    for number in numbers:
        if number - number == 0:
            assert _values.decimal(number) == format(decimal.Decimal(repr(number)), "f").removesuffix(".0")
