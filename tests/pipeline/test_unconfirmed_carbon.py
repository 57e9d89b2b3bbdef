"""With `confirm = false`, a receiver need neither take a second connection nor close the first."""

import socket


def test_one_connection_gets_each_window_once_and_a_stop_ends(start_metlog):
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(60)
        address = f"127.0.0.1:{server.getsockname()[1]}"
        metlog = start_metlog(command="listen", extra=f'[sink.graphite]\naddress = "{address}"\nconfirm = false\n')
        metlog.send(metlog.statsd, ["logins:7|c"])
        connection, _ = server.accept()
    with connection, connection.makefile() as lines:
        metlog.stop()
        assert sum(float(line.split()[1]) for line in lines if line.startswith("stats.counters.logins.count ")) == 7
