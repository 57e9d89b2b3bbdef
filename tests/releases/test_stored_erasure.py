"""Objects that a release wrote again without some rows open whole in each state. `record_erasure.py` lists those."""

import json
import shutil

import duckdb
import pytest
from metlog_process import until
from release_archives import ARCHIVES, NO_COMPACTOR, listener, run
from stub_store import Object, RemoteMetlog, StubStore

# Earlier releases overwrote such objects.
pytestmark = pytest.mark.parametrize(
    "archive",
    [path for path in ARCHIVES if path.name not in ["d4634b4d.tar.xz", "dcd93f3e.tar.xz"]],
    ids=lambda path: path.name,
)

# Bob's rows are erased, and those of the logger `debug` have expired. Each payload names the state of its object.
REMAINING = [
    "ann merged first",
    "ann merged second",
    "ann original",
    "ann unknown",
    "shop held",
    "shop waiting",
    "untouched",
]


@pytest.fixture
def metlog(binary, recorded, tmp_path, clock):
    extra = NO_COMPACTOR + recorded["erased"]["retention"]
    with listener(binary, tmp_path / "erased", name="web", extra=extra, environment=clock.environment) as metlog:
        yield metlog


def command(metlog, *arguments):
    return run(metlog.binary, *arguments, "--config", metlog.config, environment=metlog.environment)


def payloads(metlog):
    return [row["payload"] for row in metlog.sql("select payload from messages order by 1")]


def payloads_for_other_engines(metlog):
    objects = metlog.folder / "warehouse/messages/*/*/*.parquet"
    return [
        payload for (payload,) in duckdb.sql(f"select payload from read_parquet('{objects}') order by 1").fetchall()
    ]


def contents(metlog):
    return {path: path.read_bytes() for path in metlog.folder.glob("warehouse/**/*.parquet")}


def test_rewritten_objects_are_read_and_their_replacement_is_finished(recorded, metlog):
    assert payloads(metlog) == recorded["erased"]["payloads"] == REMAINING
    assert "nothing is damaged" in command(metlog, "verify")
    before = contents(metlog)

    # The listener may still store its newest segment again, so that segment's original has to stay.
    command(metlog, "compact")
    assert payloads_for_other_engines(metlog) == sorted([*REMAINING, "debug held"])
    assert metlog.one("select count(*) from spans") == 0

    metlog.send(metlog.metlog, [json.dumps({"type": "t", "timestamp": "2025-03-04T05:00:00Z", "payload": "very new"})])
    until("the message arrives", lambda: "very new" in payloads(metlog))
    metlog.stop()
    command(metlog, "compact")
    assert "nothing is damaged" in command(metlog, "verify")
    assert payloads_for_other_engines(metlog) == [*REMAINING, "very new"]
    changed = [path for path, content in contents(metlog).items() if before.get(path, content) != content]
    assert not changed, "other engines cache objects by their paths"
    metlog.start()
    assert payloads(metlog) == [*REMAINING, "very new"]


def test_erased_rows_stay_away_when_their_originals_are_restored(metlog):
    metlog.stop()
    shutil.copytree(metlog.folder / "backup", metlog.folder / "warehouse/messages", dirs_exist_ok=True)
    assert "bob original" in payloads_for_other_engines(metlog)
    command(metlog, "compact")
    assert payloads_for_other_engines(metlog) == sorted([*REMAINING, "debug held"])
    metlog.start()
    assert payloads(metlog) == REMAINING


def test_interrupted_erasure_is_read_and_finished(binary, recorded, tmp_path, clock):
    with StubStore("s3") as store:
        for key, (version, written) in recorded["interrupted"].items():
            store.objects[key] = Object((tmp_path / "interrupted" / key).read_bytes(), version, written)
        options = {"extra": NO_COMPACTOR, "environment": clock.environment}
        with RemoteMetlog(binary, tmp_path, store.url, store.options(), **options) as metlog:
            assert payloads(metlog) == ["ann interrupted"]
            command(metlog, "delete", "--table", "messages", "--where", "fields['user'] = 'bob'", "--yes")
            [remaining] = store.keys("warehouse/messages/dt=2025-03-04/")
            assert "/metlog.merged-" in remaining
            assert "nothing is damaged" in command(metlog, "verify")
            assert payloads(metlog) == ["ann interrupted"]
