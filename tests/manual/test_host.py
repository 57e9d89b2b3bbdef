"""The guide to a systemd host works as written, with Debian's node_exporter and a real journal file."""

import subprocess

import clock
from manual_reader import Reader
from remote_write import server


def test_systemd_host_guide(binary, tmp_path):
    journal = tmp_path / "journal"
    journal.mkdir()
    times = f"__REALTIME_TIMESTAMP={clock.now_ns() // 1000}\n__MONOTONIC_TIMESTAMP=1\n_BOOT_ID={'a' * 32}\n"
    command = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={journal}/a.journal", "-"]
    subprocess.run(command, input=f"{times}SYSLOG_IDENTIFIER=sshd\nMESSAGE=hello\n\n", text=True, check=True)
    own_journal = f'[sink.parquet]\nroll_after = "2s"\n[listener.journald]\ndirectory = "{journal}"'
    with server(["prometheus-node-exporter"], "--web.listen-address", "/metrics") as exporter:
        options = {"paths": {"[listener.journald]": own_journal}, "ports": {9100: exporter.port}}
        with Reader(binary, "guides/systemd-host.md", tmp_path, **options) as reader:
            reader.follow()
            query = "metlog query --warehouse data/warehouse --format csv"
            reader.run(f"{query} 'select logger, payload from messages'", "logger,payload\nsshd,hello\n")
            reader.run(f"{query} \"select count(*) as n from samples where name like 'go%'\"", "n\n0\n")
