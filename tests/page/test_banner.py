"""The overview's banner claims only what the listeners can prove, and names who sent what was rejected."""

import html
import re
import socket
import subprocess

from metlog_process import until
from web_pages import card, rows, text

HOUR = 3_600


def banner(metlog, path="/"):
    return "<section " + metlog.get(path).decode().split('<section class="state')[1].split("</section>")[0]


def send_from(address, port, datagrams):
    """Sends each datagram from a new port of a loopback address, which stands for another host."""
    for datagram in datagrams:
        with socket.socket(type=socket.SOCK_DGRAM) as out:
            out.bind((address, 0))
            out.sendto(datagram.encode(), ("127.0.0.1", port))


def test_rejected_input_is_counted_by_sender_for_a_day(start_metlog, clock):
    metlog = start_metlog()
    # More than the sample keeps of one datagram, and of one second.
    send_from("127.0.0.2", metlog.statsd, ["\n".join(["hits:many|c"] * 40), "http.status:404:1|c"])
    send_from("127.0.0.3", metlog.metlog, ["{broken"] * 30)
    send_from("127.0.0.3", metlog.statsd, ["hits:1|c\nhits:many|c"])
    until("all arrive", lambda: metlog.ledger()["received"] == 73)
    assert metlog.ledger()["rejected"] == 71

    line = "71 messages rejected: 40 from 127.0.0.2 (bad_value), 31 from 127.0.0.3 (not_json, bad_value) last at"
    assert line in text(banner(metlog))
    for path in ["/overview/pipeline", "/overview/rejected"]:
        senders = [row.rsplit(" ", 2)[0] for row in rows(card(metlog, path, "rejected"))]
        assert senders == ["127.0.0.2 40 40 bad_value", "127.0.0.3 31 30 not_json , 1 bad_value"]

    metlog.stop()
    metlog.start()
    assert line in text(banner(metlog))
    # Only a time in an element of its own is shown in the reader's zone.
    assert len(re.findall(r"<time ", banner(metlog))) == 2
    assert not re.search(r"\d\d:\d\d", text(re.sub(r"<time .*?</time>", "", banner(metlog))))

    clock.set(clock.now() + 25 * HOUR)
    assert "rejected" not in text(banner(metlog))


def test_statsd_limits_what_the_banner_claims(start_metlog):
    metlog = start_metlog()
    assert "nothing was lost." in text(banner(metlog))

    # The empty Metrics page says how to reach this very server.
    command = re.search(r"echo .*?/\d+(?=<)", html.unescape(metlog.get("/series").decode()))[0]
    assert command.endswith(f"/127.0.0.1/{metlog.statsd}")
    subprocess.run(["bash", "-c", command], check=True)
    until("the timer arrives", lambda: metlog.ledger()["received"] == 1)
    assert "as far as can be known: datagrams without sequence numbers, such as statsd's" in text(banner(metlog))


def test_listeners_on_other_hosts_are_named_when_they_reject_stop_or_die(start_metlog, tmp_path, clock):
    first, second = (start_metlog(name=name, command="listen", warehouse=tmp_path) for name in ["web_1", "web_2"])
    server = start_metlog(name="server", warehouse=tmp_path)

    def says(words):
        return until(words, lambda: words in (shown := text(banner(server))) and shown, 60)

    send_from("127.0.0.2", second.metlog, ["{broken"] * 3)
    assert says("3 messages rejected so far: 3 at web_2").startswith("Good")

    first.stop()
    shown = says("web_1 has stopped")
    assert shown.startswith("Intake") and "nothing was lost" not in shown

    second.kill()
    assert says("web_2 is down").startswith("Attention")

    # The last contact is the time of a file, which does not follow the test's clock.
    clock.set((tmp_path / "listeners/web_1.json").stat().st_mtime + 25 * HOUR)
    assert "web_1" not in text(banner(server))
