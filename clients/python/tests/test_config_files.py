"""An application's own configuration file, of which only metlog's sections are metlog's to judge."""

import pytest
from reader import messages

import metlog
from metlog import _config
from metlog.compat.config import client_from_text_config

OPENSTACK = "[DEFAULT]\ndebug = true\nhost = compute1\nkey = /etc/ssl/key\nstate_path = ${NOT_SET}\n"


@pytest.fixture
def read(tmp_path):
    def read(text):
        (tmp_path / "app.ini").write_text(text, encoding="utf-8")
        return _config.from_ini(tmp_path / "app.ini")

    return read


def test_the_applications_defaults_are_not_options(read):
    own = "[metlog]\nstatsd = false\n[metlog:filters]\nseverity_max = 4\n"
    for text in (OPENSTACK + own, own + OPENSTACK, OPENSTACK + own + "[DEFAULT]\nverbose = true\n"):
        assert read(text) == {"statsd": "false", "filters": {"severity_max": "4"}}
    assert read(OPENSTACK + "[metlog]\nhost = compute1\n") == {"host": "compute1"}


def test_the_applications_sections_may_repeat_a_key(read):
    assert read(OPENSTACK + "driver = a\ndriver = b\n[metlog]\nstatsd = false\n") == {"statsd": "false"}


def test_defaults_that_are_all_options_apply(read):
    text = "[DEFAULT]\nhost = a\nlogger = b\n[metlog]\nlogger = c\n[metlog:filters]\nseverity_max = 4\n"
    assert read(text) == {"host": "a", "logger": "c", "filters": {"severity_max": "4"}}


def test_the_statsd_flag_applies_among_the_applications_defaults(read):
    assert read(OPENSTACK + "statsd = false\n[metlog]\n") == {"statsd": "false"}
    assert read(OPENSTACK + "statsd = false\n[metlog]\nstatsd = true\n") == {"statsd": "true"}


def test_an_unknown_key_of_metlogs_section_is_refused(read):
    with pytest.raises(metlog.ConfigError, match="`debug` is not a metlog option"):
        _config.settings(read(OPENSTACK + "[metlog]\ndebug = true\n"))


@pytest.mark.parametrize(("name", "logger"), [("APP.INI", "café"), ("app.toml", '"café"')])
def test_reads_a_file_as_windows_saves_it(name, logger, tmp_path):
    (tmp_path / name).write_bytes(f"[metlog]\r\nstatsd = false\r\nlogger = {logger}\r\n".encode("utf-8-sig"))
    capture = metlog.Captured()
    metlog.init(tmp_path / name, destinations=capture)
    metlog.send(("login",), "user 25")
    assert metlog.incr("logins") == metlog.Outcome.OFF
    metlog.close()
    assert [message["logger"] for message in messages(capture)] == ["café"]


def test_a_filter_of_metlog_py_takes_only_the_defaults_that_it_has():
    text = """
        [DEFAULT]
        debug = true
        severity = 4
        [app]
        path = ${NOT_SET}
        [metlog]
        sender_class = metlog.senders.DebugCaptureSender
        [metlog_filter_urgent]
        provider = metlog.filters.severity_max_provider
    """
    client = client_from_text_config(text, "metlog")
    client.metlog("kept", severity=4)
    client.metlog("filtered", severity=5)
    [sent] = client.sender.msgs
    assert "kept" in sent
    with pytest.raises(TypeError, match="sevrity"):
        client_from_text_config(text + "    sevrity = 3", "metlog")
