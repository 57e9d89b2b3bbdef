"""A message that holds the bytes of a journal record of its own. Where the record around it is torn or damaged, the forged
one must not be read as a record when the journal is read back."""
import pathlib, sys
sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from attack import Sender, accounted, attacked, main, segments
from metlog_process import until

COUNT = 50
# See listener/src/journal/record.rs.
FILE_HEAD_BYTES, RECORD_HEAD_BYTES = 16, 24


def record(data, marker):
    """The whole record of a segment whose bytes hold the marker."""
    magic = data[FILE_HEAD_BYTES : FILE_HEAD_BYTES + 4]
    begins = data.rindex(magic, 0, data.index(marker))
    return data[begins : begins + RECORD_HEAD_BYTES + int.from_bytes(data[begins + 4 : begins + 8], "little")]


def attack(binary):
    with attacked(binary, roll="1h") as metlog:
        sender = Sender(metlog.metlog)
        sender.send([b'{"type":"victim","payload":"forged-%d"}' % n for n in range(COUNT)], 1_000)
        accounted(metlog, COUNT)
        metlog.kill()
        [journal] = segments(metlog, b"forged-0")
        forged = record(journal.read_bytes(), b"forged-0")
        metlog.start()
        # Now as an attacker who has seen the format: the record inside of a datagram, as bytes of a statsd line.
        sender = Sender(metlog.metlog)
        for _ in range(COUNT):
            sender.send([b'{"type":"carrier","payload":"' + b"y" * 64 + b'"}' + forged], 1_000)
        [journal] = until("a carrier is journaled", lambda: segments(metlog, b"carrier"))
        until("all carriers are journaled", lambda: journal.read_bytes().count(forged) == COUNT)
        before = metlog.ledger()
        metlog.kill()
        data = bytearray(journal.read_bytes())
        # Damage in each record that carries a forged one: in front of it.
        at = data.find(b"carrier")
        while at >= 0:
            data[at] ^= 0xFF
            at = data.find(b"carrier", at + 1)
        journal.write_bytes(data)
        metlog.start()
        victims = metlog.one("select count(*) from messages where type = 'victim'")
        assert victims == COUNT, f"{victims} of {COUNT} messages: forged records were read"
        after = metlog.ledger()
        return f"{victims} of {COUNT} messages after damage around {COUNT} forged records; set aside {after['set_aside'] - before['set_aside']}"


main(attack)
