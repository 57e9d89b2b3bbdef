"""Checks that another engine's session, set up once by `metlog ddl`, follows a warehouse as it changes."""

import json
import subprocess
import tempfile
from pathlib import Path

from metlog_process import Metlog, until


def store(binary, directory, payload, hour):
    """Adds an object with one message."""
    metlog = Metlog(binary, directory, '[warehouse]\ncompactor = "none"\n', roll="1h")
    try:
        before = metlog.ledger()["received"]
        message = {"type": "test", "payload": payload, "timestamp": f"2026-01-02T{hour:02}:00:00Z"}
        metlog.send(metlog.metlog, [json.dumps(message)])
        until("the message is received", lambda: metlog.ledger()["received"] > before)
        metlog.stop()
    finally:
        metlog.kill()


def check_open_session(binary, dialect, execute):
    """`execute` returns the rows of a statement in the engine's session."""

    def run(*arguments):
        return subprocess.check_output([binary, *arguments, "--config", config], cwd=directory, text=True)

    def expect(*payloads):
        found = sorted(row[0] for row in execute("select payload from messages"))
        assert found == list(payloads), f"{dialect} sees {found} instead of {payloads}"
        # This may be answered from cached statistics alone.
        assert execute("select count(*) from messages")[0][0] == len(payloads)

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        config = directory / "command.toml"
        config.write_text(f'sink.parquet.url = "file://{directory}/warehouse"\nwarehouse.replace_after = "0s"\n')
        store(binary, directory, "a", hour=3)
        lines = [line for line in run("ddl", "--dialect", dialect).splitlines() if not line.startswith("--")]
        for statement in "\n".join(lines).split(";")[:-1]:
            execute(statement.strip())
        expect("a")

        store(binary, directory, "b", hour=3)
        expect("a", "b")
        store(binary, directory, "c", hour=4)
        if dialect == "spark":
            # Its statements say that new hours need this.
            execute("ALTER TABLE messages RECOVER PARTITIONS")
        expect("a", "b", "c")

        run("compact")
        (merged,) = directory.glob("warehouse/messages/dt=2026-01-02/hour=03/*.parquet")
        assert merged.name.startswith("metlog.merged-")
        expect("a", "b", "c")
        run("delete", "--yes", "--table", "messages", "--where", "payload = 'a'")
        expect("b", "c")
