"""A destination's name moves to another listener and back, and neither of them reports a loss."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from metlog_process import until
from reloading import edit

CLIENTS = Path(__file__).parents[2] / "clients"

# Each sends a datagram for every line of its input, which is what the name resolves to from then on.
PYTHON = """
import sys, metlog
from metlog import _outlet
address, resolve = "127.0.0.1", _outlet._socket.getaddrinfo
_outlet._socket.getaddrinfo = lambda _, *rest: resolve(address, *rest)
_outlet.LOOK_UP_AGAIN_AFTER = 0
client = metlog.Client(destinations=sys.argv[1], statsd=False)
for line in sys.stdin:
    address = line.strip()
    client.send(("a",), "b")
    print(client.flush(30), flush=True)
"""
NODE = """
let address = '127.0.0.1'
require('node:dns').lookup = (_host, _options, done) => setImmediate(done, null, [{ address, family: 4 }])
const client = new (require('./js').Client)({ destinations: process.argv[1], statsd: false })
require('node:readline').createInterface({ input: process.stdin }).on('line', async (line) => {
  address = line
  client.send(['a'], 'b')
  client.pipe.outlets[0].lookUp()
  console.log(await client.flush(30_000))
})
"""


@pytest.mark.parametrize("program", [[sys.executable, "-c", PYTHON], ["node", "-e", NODE]], ids=["python", "node"])
def test_what_went_to_the_other_listener_is_not_lost(start_metlog, program):
    first, second = start_metlog(command="listen"), start_metlog(command="listen")
    second.stop()
    edit(second, f"127.0.0.1:{second.metlog}", f"127.0.0.2:{first.metlog}")
    second.start()
    environment = os.environ | {"PYTHONPATH": str(CLIENTS / "python/src")}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    sent = 0
    with subprocess.Popen([*program, f"moving.invalid:{first.metlog}"], cwd=CLIENTS, env=environment, **pipes) as app:
        for address, listener in [("127.0.0.1", first), ("127.0.0.2", second)] * 2:
            enough = listener.ledger()["received"] + 5
            while listener.ledger()["received"] < enough:
                print(address, file=app.stdin, flush=True)
                assert app.stdout.readline() and sent < 5_000
                sent += 1
    until("all have arrived", lambda: first.ledger()["received"] + second.ledger()["received"] == sent)
    assert (first.ledger()["lost"], second.ledger()["lost"]) == (0, 0)
