"""The directory of `--data` gives the answer of a fresh run, is private, and harms nothing that it did not write."""

import gzip
import json
import random
import subprocess

import pytest

ROWS = "select timestamp, severity, logger, payload, fields from messages order by 1, 2, 3, 4"


def query(binary, folder, *options, code=0):
    command = [binary, "query", "--format", "ndjson", *options, "--from-files", "logs", ROWS]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == code, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()], done.stderr


class Logs:
    """A directory of logs, and what can happen to it."""

    def __init__(self, folder, seed=0):
        self.random = random.Random(seed)
        self.live = folder / "logs/app.log"
        self.live.parent.mkdir()
        self.options = []
        self.append()

    def write(self, text):
        with open(self.live, "a") as file:
            file.write(text)

    def lines(self):
        return "".join(f"2025-03-04 05:06:07 INFO order {self.random.getrandbits(48)}\n" for _ in range(100))

    def new_rotation(self):
        return self.live.with_name(f"app.log.{self.random.getrandbits(32)}")

    def append(self):
        self.write(self.lines())

    def append_half_a_line(self):
        self.write("2025-03-04 05:06:08 ERROR ref")

    def continue_the_last_message(self):
        self.write("\tat shop.Cart.save(Cart.java:7)\n")

    def edit_in_place(self):
        with open(self.live, "r+b") as file:
            file.seek(file.read().index(b"INFO", 2000))
            file.write(b"WARN")

    def delete_a_line(self):
        self.live.write_text(self.live.read_text().split("\n", 1)[1])

    def rotate_by_renaming(self):
        self.live.rename(self.new_rotation())
        self.append()

    def rotate_by_copying(self):
        self.new_rotation().write_text(self.live.read_text())
        self.live.write_text(self.lines())

    def compress_or_unpack(self):
        path = self.random.choice(sorted(self.live.parent.iterdir()))
        if path.suffix == ".gz":
            path.with_suffix("").write_bytes(gzip.decompress(path.read_bytes()))
        else:
            path.with_name(path.name + ".gz").write_bytes(gzip.compress(path.read_bytes()))
        path.unlink()
        self.append()

    def add_or_remove_a_log(self):
        other = self.live.with_name("other.log")
        if other.exists():
            other.unlink()
        else:
            other.write_text(self.lines())

    def change_an_option(self):
        self.options = [] if self.options else ["--time-zone", "Asia/Tokyo"]


@pytest.mark.parametrize("seed", range(2))
def test_kept_rows_equal_those_of_a_fresh_run(binary, tmp_path, seed):
    logs = Logs(tmp_path, seed)
    changes = [logs.append, logs.append_half_a_line, logs.compress_or_unpack, logs.add_or_remove_a_log] * 2
    changes += [logs.continue_the_last_message, logs.edit_in_place, logs.delete_a_line, logs.change_an_option]
    changes += [logs.rotate_by_renaming, logs.rotate_by_copying]
    logs.random.shuffle(changes)
    query(binary, tmp_path, "--data", "kept")
    for change in changes:
        change()
        kept, said = query(binary, tmp_path, "--data", "kept", *logs.options)
        assert kept == query(binary, tmp_path, *logs.options)[0], f"{change.__name__}: {said}"


def test_only_what_is_new_is_read_and_saved_reports_outlast_the_rows(binary, tmp_path):
    logs = Logs(tmp_path)
    (tmp_path / "kept").mkdir(0o755)
    query(binary, tmp_path, "--data", "kept")
    assert (tmp_path / "kept").stat().st_mode & 0o777 == 0o700
    logs.append()
    logs.add_or_remove_a_log()
    rows, said = query(binary, tmp_path, "--data", "kept")
    assert len(rows) == 300 and "app.log: text, 100 lines" in said and "replaced" not in said

    (tmp_path / "kept/warehouse/saved").mkdir()
    logs.delete_a_line()
    rows, said = query(binary, tmp_path, "--data", "kept")
    assert len(rows) == 299 and "app.log was changed or replaced" in said
    assert (tmp_path / "kept/warehouse/saved").exists()


def test_rows_of_unknown_origin_are_only_added_to(binary, tmp_path):
    logs = Logs(tmp_path)
    logs.add_or_remove_a_log()
    query(binary, tmp_path, "--data", "kept")
    (tmp_path / "kept/sources.json").unlink()
    logs.add_or_remove_a_log()
    for change, count in [(logs.append, 300), (logs.rotate_by_renaming, 400)]:
        change()
        rows, said = query(binary, tmp_path, "--data", "kept")
        assert len(rows) == count and "results include all rows that were stored there before" in said
    assert (tmp_path / "kept/warehouse").stat().st_mode & 0o777 == 0o700
    assert "the options differ" in query(binary, tmp_path, "--data", "kept", "--time-zone", "+01:00", code=1)[1]
    logs.delete_a_line()
    assert "app.log was rewritten" in query(binary, tmp_path, "--data", "kept", code=1)[1]


@pytest.mark.parametrize(("is_archive", "remark"), [(False, "the release has changed"), (True, "results include all")])
def test_directory_of_0_1_1_opens_although_its_options_are_spelled_otherwise(binary, tmp_path, is_archive, remark):
    Logs(tmp_path)
    before, _ = query(binary, tmp_path, "--data", "kept")
    path = tmp_path / "kept/sources.json"
    record = json.loads(path.read_text())
    # That release had one more list among its settings.
    settings = record["settings"].replace("[], [])", "[], [], [])")
    assert settings != record["settings"]
    path.write_text(json.dumps(record | {"release": "0.1.1+2", "settings": settings, "is_archive": is_archive}))

    rows, said = query(binary, tmp_path, "--data", "kept")
    assert rows == before and remark in said


def test_directory_with_other_files_keeps_its_mode(binary, tmp_path):
    Logs(tmp_path)
    tmp_path.chmod(0o755)
    assert len(query(binary, tmp_path, "--data", ".")[0]) == 100
    assert [path.stat().st_mode & 0o777 for path in [tmp_path, tmp_path / "metlog-rows"]] == [0o755, 0o700]
