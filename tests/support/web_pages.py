"""Reading the web UI's pages, and sending what they show."""

import html.parser
import json
import re
import urllib.request


def send_otlp(metlog, signal, body):
    address = f"http://127.0.0.1:{metlog.otlp}/v1/{signal}"
    request = urllib.request.Request(address, json.dumps(body).encode(), {"Content-Type": "application/json"})
    urllib.request.urlopen(request, timeout=30).close()


def resource(service):
    return {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}


def card(metlog, path, name):
    return metlog.get(path).decode().split(f'class="card" id="{name}"')[1].split("</section>")[0]


def links(text):
    """The text and the target of each link."""
    return [(label, html.unescape(url)) for url, label in re.findall(r'<a [^>]*?href="([^"]*)"[^>]*>(.*?)</a>', text)]


def row(text, name):
    return next(found for found in text.split("<tr>") if f">{name}</a>" in found)


def chart(text):
    return json.loads(html.unescape(re.search(r'data-chart="([^"]*)"', text)[1]))


def text(markup):
    """What a reader sees of some HTML."""
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", markup)).split())


def rows(markup):
    """The text of each row of a table's body."""
    return [text(found) for found in markup.partition("<tbody>")[2].split("</tbody>")[0].split("<tr>")[1:]]


def without_extent(sentence: str) -> str:
    """An incident's text without the sentence that says how bad it is, whose figures depend on the second."""
    return re.sub(r" ([\d.]+ % of [\d,]+|(None|Under a tenth) of the usual) .*?\.(?= |$)", "", sentence, count=1)


class PostedForm(html.parser.HTMLParser):
    """What a browser submits of the form that saves a report, if nothing is changed."""

    def __init__(self, page):
        super().__init__()
        self.fields = []
        self.open_control = None
        [form] = [form for form in page.split("<form") if 'name="action"' in form]
        self.feed("<form" + form.partition("</form>")[0])

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        if tag in ["select", "textarea"] and "name" in attributes:
            self.open_control = tag
            self.fields.append([attributes["name"], None if tag == "select" else ""])
        elif tag == "option" and self.open_control == "select":
            # Without a selected option, the first counts.
            if "selected" in attributes or self.fields[-1][1] is None:
                self.fields[-1][1] = attributes.get("value", "")
        elif tag == "input" and "name" in attributes and "disabled" not in attributes:
            is_unticked = attributes.get("type") in ["checkbox", "radio"] and "checked" not in attributes
            if not is_unticked:
                self.fields.append([attributes["name"], attributes.get("value", "")])

    def handle_endtag(self, tag):
        if tag == self.open_control:
            self.open_control = None

    def handle_data(self, data):
        if self.open_control == "textarea":
            self.fields[-1][1] += data
