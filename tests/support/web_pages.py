"""Reading the web UI's pages, and sending what they show."""

import html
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
