"""A new host name starts new series of all statsd gauges, so the start warns of it."""

from metlog_process import until

ADVICE = "set `listener.hostname`"


def restart(metlog, former, hostname):
    metlog.stop()
    metlog.config.write_text(metlog.config.read_text().replace(f'"{former}"', f'"{hostname}"'))
    metlog.start()


def test_a_new_host_name_is_warned_of_if_there_are_gauges(start_metlog):
    metlog = start_metlog(listener='hostname = "pod1"\n')
    restart(metlog, "pod1", "pod2")
    metlog.send(metlog.statsd, ["queue:100|g"])
    until("the gauge is stored", lambda: metlog.one("select count(*) from metrics where name = 'queue'") == 1)
    restart(metlog, "pod2", "pod2")
    log = metlog.folder / "metlog.log"
    assert ADVICE not in log.read_text()
    restart(metlog, "pod2", "pod3")
    assert any(ADVICE in line and "pod2" in line for line in log.read_text().splitlines())
