"""Made-up traces with a change at their end, and the incidents that metlog finds in them."""

import os

import requests
from shifted_clock import START
from web_pages import send_otlp, without_extent

INTERNAL, SERVER, CLIENT, PRODUCER, CONSUMER = 1, 2, 3, 4, 5
# Two hours ago, at the start of a minute.
PAST = START - 7200


def attributes(values):
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]


def incidents(metlog, time_range=""):
    """The response begins only after dozens of queries, which take long on a busy machine."""
    url = f"http://127.0.0.1:{metlog.http}/api/incidents?{time_range}"
    response = requests.get(url, headers=metlog.headers, timeout=300)
    assert response.ok, response.text
    return response.json()["incidents"]


class Traffic:
    """Requests up to a time, with a change five minutes before it."""

    def __init__(self, end=PAST):
        self.end, self.spans = end, {}
        self.range = f"from={end - 3600}&to={end}"

    def requests(self, seconds=1200, every=4):
        for number, ago in enumerate(range(seconds, 0, -every)):
            self.at = self.end - ago
            yield number, ago <= 300

    def span(self, service, name, ms, parent=None, kind=SERVER, fails=False, about=None, after_ms=0, place="live"):
        start = (self.at * 1000 + after_ms) * 10**6
        span = {"traceId": parent["traceId"] if parent else os.urandom(16).hex(), "spanId": os.urandom(8).hex()}
        span |= {"parentSpanId": parent["spanId"] if parent else "", "name": name, "kind": kind}
        span |= {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + ms * 10**6)}
        span |= {"attributes": attributes(about or {}), "status": {"code": 2 if fails else 0}}
        self.spans.setdefault((service, place), []).append(span)
        return span

    def send(self, metlog):
        for (service, place), spans in self.spans.items():
            resource = {"attributes": attributes({"service.name": service, "deployment.environment": place})}
            send_otlp(metlog, "traces", {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]})

    def sentences(self, metlog):
        """The sentences without their times and figures."""
        return [without_extent(sentence) for sentence in self.whole_sentences(metlog)]

    def whole_sentences(self, metlog):
        self.send(metlog)
        return sorted(incident["sentence"].partition(" UTC, ")[2] for incident in incidents(metlog, self.range))


def listed(metlog, path):
    return metlog.get(path).decode().partition('id="incidents"')[2].partition("</section>")[0]
