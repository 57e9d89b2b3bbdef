"""The fixtures that several tests of pages share."""

import pytest
from metlog_process import free_port


@pytest.fixture
def start(start_metlog):
    """Starts a metlog that takes OTLP over HTTP on the port `metlog.otlp`."""

    def started(extra="", listener="", **options):
        port = free_port()
        metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n{listener}', extra=extra, **options)
        metlog.otlp = port
        return metlog

    return started
