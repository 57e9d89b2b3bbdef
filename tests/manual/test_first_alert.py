"""The guide to alerts leads to a test notification and a real one, at a real mail server."""

import requests
from mail_server import MailServer
from manual_reader import Reader
from metlog_process import until


def test_from_a_receiver_to_a_notification(binary, tmp_path):
    with MailServer() as mail_server:
        ports = {8025: mail_server.controller.port}
        with Reader(binary, "guides/alerts.md", tmp_path, ports=ports) as reader:
            reader.follow("Add a rule")
            [page] = reader.views
            assert "Send a test" in page.text

            requests.post(f"{page.url}/test", data={"receiver": "on-call"}, timeout=60).raise_for_status()
            until("the test arrives", lambda: mail_server.messages)

            reader.follow()
            until("the alert arrives", lambda: len(mail_server.messages) > 1, 60)

    test, alert = mail_server.messages
    assert "Test notification" in test["Subject"]
    assert alert["To"] == "on-call@example.org"
    assert "Errors" in alert["Subject"] and "shop" in alert.get_content()
