"""The shop's guide ends in a mail with the right revenue, at a real mail server."""

import csv
import datetime
import io
import re
import sys

import clock
from mail_server import MailServer
from manual_reader import ROOT, Reader


def check_readme(reader):
    """The report on the README's first screen adds up the purchase that the example above it sends."""
    readme = (ROOT / "README.md").read_text()
    for language, file in {"python": "readme.py", "toml": "reports/readme.toml"}.items():
        (reader.directory / file).write_text(re.search(rf"```{language}\n(.*?)```", readme, re.DOTALL)[1])
    reader.run(f"{sys.executable} readme.py\nmetlog check --config metlog.toml")
    reader.run("metlog query --report readme --from today --format csv", "plan,revenue\n…\nteam,19.90\n…\n")


def test_from_the_first_send_to_the_monthly_mail(binary, tmp_path):
    month = f"{clock.utc().replace(day=1) - datetime.timedelta(days=1):%Y-%m}"
    paths = {"python3": sys.executable}

    with MailServer() as mail_server:
        ports = {8025: mail_server.controller.port}
        with Reader(binary, "guides/shop.md", tmp_path, ports=ports, paths=paths) as reader:
            reader.environment |= {
                "METLOG_DESTINATION": f"127.0.0.1:{reader.port(5565)}",
                "METLOG_STATSD_DESTINATION": f"127.0.0.1:{reader.port(8125)}",
                "METLOG_EXIT_TIMEOUT_MS": "30000",
                "PYTHONPATH": str(ROOT / "clients/python/src"),
            }
            reader.follow("The monthly mail")
            assert "Revenue by plan" in reader.views[0].text
            assert mail_server.messages == [], "a new schedule mails nothing old"
            reader.follow()
            check_readme(reader)

    mail = mail_server.messages[-1]
    [attachment] = mail.iter_attachments()
    rows = list(csv.reader(io.StringIO(attachment.get_payload(decode=True).decode("utf-8-sig"))))
    assert (mail["To"], mail["Subject"]) == ("finance@example.org", f"Revenue by plan: {month}")
    assert attachment.get_filename() == f"revenue-{month}.csv"
    assert rows == [["plan", "revenue"], ["business", "99.00"], ["team", "59.70"]]
