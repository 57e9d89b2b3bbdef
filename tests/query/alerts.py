"""A rule in the owner's folder of reports: a webhook hears when it begins and ends, also across a kill of the server.

    python3 alerts.py BINARY
"""
import http.server, json, sys, tempfile, threading, pathlib
from metlog_process import run, running, until

RULE = '''title = "Errors"
answers = "How many errors were there in the last hour?"
from = "-1h"
sql = """
select logger, count(*) as errors from messages
where timestamp >= :from and timestamp < :to and severity <= :severity and payload <> 'over' group by logger
"""
[[parameters]]
name = "severity"
type = "number"
default = 3
[chart]
type = "none"
[alert]
threshold = "> 2"
for = "1s"
every = "1s"
'''


class Webhook:
    """Keeps what it is told; refuses what comes to the path /away."""

    def __init__(self):
        self.told = []
        webhook = self

        class Answer(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                away = self.path == "/away"
                if not away:
                    webhook.told.append((body, self.headers["X-Team"]))
                self.send_response(503 if away else 200)
                self.end_headers()

            def log_message(self, *_):
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Answer)
        self.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def statuses(self):
        return [(body["status"], [alert["labels"].get("logger") for alert in body["alerts"]]) for body, _ in self.told]


def rewrite(file, text):
    """In one step, so that the server never reads an empty rule."""
    new = file.with_suffix(".new")
    new.write_text(text)
    new.replace(file)


def begin_and_end(binary):
    webhook = Webhook()
    with tempfile.TemporaryDirectory() as reports:
        rule = pathlib.Path(reports) / "errors.toml"
        rule.write_text(RULE)
        extra = f'[web]\nreports = "{reports}"\n[alert]\nwebhook = "{webhook.url}/away"\n[alert.headers]\nx-team = "sync"\n'
        with running(binary, extra=extra) as metlog:
            rules = lambda: json.loads(metlog.get("/api/alerts"))["rules"]
            until("the rule is evaluated", lambda: rules() and rules()[0]["evaluated"])
            message = json.dumps({"type": "t", "logger": "<b>shop</b>", "severity": 2, "payload": "failed"})
            metlog.send(metlog.metlog, [message] * 3)
            until("it fires", lambda: any(alert["phase"] == "firing" for rule in rules() for alert in rule["alerts"]))
            page = metlog.get("/").decode()
            assert "Errors: 3" in page and "firing" in page and "<b>shop" not in page, "the overview does not show it as text"
            assert "Attention" not in page and page.index('id="alerts"') < page.index('id="services"'), "it is told once, and first"
            page = metlog.get("/overview/pipeline").decode()
            banner = page[page.index('<section class="state'):].split("</section>")[0]
            assert "Attention" in banner and "1 alert firing" in banner, banner
            assert '<time datetime="20' in banner and 'href="/alerts#alerts"' in banner, f"not since when, or where to read: {banner}"
            metlog.kill()
            # By another path, so that a last request of the killed server is refused however late it is read.
            metlog.config.write_text(metlog.config.read_text().replace(f"{webhook.url}/away", f"{webhook.url}/hook"))
            metlog.start()
            until("the webhook has accepted it", lambda: any(alert["told"] for rule in rules() for alert in rule["alerts"]))
            assert webhook.statuses() == [("firing", ["<b>shop</b>"])] and webhook.told[0][1] == "sync", webhook.told
            # The rule looks away, and what fired is over.
            rewrite(rule, RULE.replace("'over'", "'failed'"))
            until("the end is told", lambda: len(webhook.told) == 2)
            banner = lambda: (text := metlog.get("/overview/pipeline").decode())[text.index('<section class="state'):].split("</section>")[0]
            # The word need not be "Good", since nobody knows what JSON was sent during the restart.
            until("the banner no longer asks for attention", lambda: "Attention" not in banner())
            assert webhook.statuses()[1] == ("resolved", ["<b>shop</b>"]), webhook.told
            rewrite(rule, RULE.replace("threshold", "treshold"))
            until("a broken rule is told", lambda: len(webhook.told) == 3)
            body = webhook.told[2][0]
            assert "alert.treshold: unknown key" in body["alerts"][0]["annotations"]["summary"], body
            assert rules()[0]["error"], rules()
    return "told once after a kill, once at its end, and that its rule is broken"


if __name__ == "__main__":
    run([begin_and_end], sys.argv[1])
