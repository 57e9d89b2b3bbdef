"""Files of the data folder that vanish between a kill and the restart: the receipts, then a segment that was not stored yet.
metlog must start, log what is missing, and count it in a balanced ledger."""
import pathlib, sys
sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from attack import Sender, accounted, attacked, main, segments, stored
from metlog_process import until

EACH = 50


def attack(binary):
    with attacked(binary) as metlog:
        sender, data, table = Sender(metlog.metlog), metlog.folder / "data", metlog.folder / "warehouse/messages"
        sender.send([b'{"type":"stored"}'] * EACH, 1_000)
        accounted(metlog, EACH)
        stored(metlog)
        # Until then the receipts would not be missed.
        until("their segments are removed", lambda: not segments(metlog, b'{"type":"stored"}'))
        for damage in (pathlib.Path.unlink, lambda file: file.write_text("")):
            metlog.kill()
            damage(data / "receipts.json")
            (metlog.folder / "metlog.log").unlink()
            metlog.start()
            assert "receipts.json" in metlog.log(), metlog.log()
            assert stored(metlog)["stored"] == EACH
        # A file in place of the table's folder makes the store fail, so segments wait in the journal.
        table.rename(table.with_name("away"))
        table.touch()
        sender.send([b'{"type":"doomed"}'] * EACH, 1_000)
        accounted(metlog, 2 * EACH)
        doomed = segments(metlog, b"doomed")
        until("they are sealed", lambda: any(state.stem > max(doomed).stem for state in data.glob("journal/*.state")))
        metlog.kill()
        for file in [*doomed, table]:
            file.unlink()
        table.with_name("away").rename(table)
        metlog.start()
        ledger = stored(metlog)
        assert (ledger["stored"], ledger["missing"]) == (EACH, EACH), ledger
        assert "`missing`" in metlog.log(), metlog.log()
        return f"receipts deleted and emptied, {EACH} still stored; a segment deleted, {ledger['missing']} missing"


main(attack)
