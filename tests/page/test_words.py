"""A word that is typed into a search box finds the lines that `grep -i` finds, and stays as it was typed."""

import html
import itertools
import json
import os
import random
import re
import time
import urllib.parse

import clock
import requests
from metlog_process import all_stored, free_port, until
from saved_reports import NEW, dashboard, save
from searches import address, count, link, page, post_messages, search
from web_pages import PostedForm, resource, rows, send_otlp

LINES = 60
AGENTS = ["Mozilla/5.0 (iPhone15; Mobile)", "Googlebot/2.1", "curl/8.4", "Zoë's Reader 100%", "python3-requests"]
ORDER = "ORD-ABC123456"
AGENTS += ["Gecko/20100101", ORDER]
NOUNS = ["Products", "cart_items", "Google", "checkout", "Größe", "mobile"]


def structured(event):
    return {"msg": event["text"], "agent": event["agent"], "request": {"path": event["path"]}}


def json_line(event):
    return json.dumps({"time": event["at"], "level": "info"} | structured(event))


def logfmt_line(event):
    return 'time={at} level=info msg="{text}" agent="{agent}" path={path}'.format(**event)


def access_line(event):
    at = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.strptime(event["at"], "%Y-%m-%dT%H:%M:%SZ"))
    return f'10.0.0.1 - - [{at}] "GET {event["path"]} HTTP/1.1" 200 5 "{event["text"]}" "{event["agent"]}"'


def plain_text(event):
    return "{text} {path} {agent}".format(**event)


# For each file: its format, and how it writes an event.
FORMATS = {
    "lines": ("lines", plain_text),
    "json": ("json", json_line),
    "logfmt": ("logfmt", logfmt_line),
    "combined": ("combined", access_line),
    "docker": ("docker", lambda it: json.dumps({"log": json_line(it) + "\n", "stream": "stdout", "time": it["at"]})),
    "cri": ("cri", lambda it: f"{it['at']} stdout F {logfmt_line(it)}"),
    "syslog": ("syslog", lambda it: '<14>1 {at} h syslog - - [r@1 agent="{agent}" path="{path}"] {text}'.format(**it)),
    "csv": ("auto", lambda it: "{at},{text},{agent},{path}".format(**it)),
    "mixed": ("auto", lambda it: (json_line if it["number"] % 2 else logfmt_line)(it)),
}


def events(chance):
    for number in range(LINES):
        yield {
            "number": number,
            "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(clock.now() - 600 + number)),
            "text": f"{chance.choice(NOUNS)} was {chance.choice(['loaded', 'refused', 'saved'])}",
            "agent": chance.choice(AGENTS),
            "path": f"/{chance.choice(NOUNS)}/{chance.choice(['new', 'all', '123456789'])}",
        }


def values(event):
    return [event["text"], event["agent"], event["path"]]


def box(markup, name="filter"):
    # The form that names a part of the text has a hidden copy of the filter.
    main = re.sub(r'(?s)<form class="extract".*?</form>', "", markup.split("<main")[1])
    return html.unescape(re.findall(f'<input [^>]*name="{name}"[^>]* value="([^"]*)"', main)[-1])


def crawled(start_metlog, **options):
    """A server with three requests of a crawler among five. One of the three names it in its text."""
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', **options)
    agents = ["Googlebot/2.1", "Googlebot/2.1", "curl", "curl"]
    messages = [{"payload": "GET /", "fields": {"agent": agent, "pod": "googlebot-1"}} for agent in agents]
    post_messages(port, [*messages, {"payload": "blocked googlebot", "fields": {"path": "/o/4bf92f3577b34da6"}}])
    return metlog


def test_random_words_and_exclusions_count_the_lines_that_grep_finds(start_metlog, tmp_path):
    chance = random.Random(1)
    written = {name: list(events(chance)) for name in FORMATS}
    extra = ""
    for name, (kind, write) in FORMATS.items():
        header = "time,message,agent,path\n" if name == "csv" else ""
        # The directory's name is in a label of every row, and so must not be found.
        file = tmp_path / "products" / f"{name}.log"
        file.parent.mkdir(exist_ok=True)
        file.write_text(header + "".join(write(event) + "\n" for event in written[name]))
        extra += f'[[listener.files]]\npaths = ["{file}"]\nformat = "{kind}"\nlogger = "{name}"\n'
    metlog = start_metlog(extra=extra)
    until("all lines", lambda: metlog.one("select count(*) from messages") == LINES * len(FORMATS))

    def random_word():
        value = chance.choice(values(chance.choice(written["lines"])))
        start = chance.randrange(len(value) - 3)
        word = value[start : start + chance.randrange(4, 12)].strip()
        return "".join(chance.choice([it, it.upper()]) if it != "ß" else it for it in word)

    plain_words = itertools.count()

    def as_typed(word):
        """Leaves out the quotes of every second word that needs none."""
        return word if re.fullmatch(r"[\w/.][\w/.-]*", word) and next(plain_words) % 2 else f'"{word}"'

    def check(wanted, excluded, names):
        def has(event, word):
            return any(word.lower() in value.lower() for value in values(event))

        lines = [event for name in names for event in written[name]]
        expected = sum(all(has(it, w) for w in wanted) and not any(has(it, w) for w in excluded) for it in lines)
        typed = " ".join([*map(as_typed, wanted), *(f"-{as_typed(word)}" for word in excluded)])
        typed += f" logger:{names[0]}" if len(names) == 1 else ""
        assert count(search(metlog, typed)) == expected, typed

    check(["googlebot"], [], list(FORMATS))
    all_stored(metlog)
    metlog.stop()
    metlog.start()
    for wanted, excluded in [(["IPHONE15"], []), ([], ["product"]), (["google"], ["googlebot"])]:
        check(wanted, excluded, list(FORMATS))
    for word in ["20100101", "123456789", ORDER.lower()]:
        check([word], [], list(FORMATS))
        check([], [word], list(FORMATS))
    for name in FORMATS:
        check([random_word()], [], [name])
        check([random_word() for _ in range(chance.randrange(2))], [random_word()], [name])


def test_a_row_shows_the_field_that_matched_and_old_addresses_keep_their_meaning(start_metlog):
    metlog = crawled(start_metlog)
    found = search(metlog, "googlebot")
    assert (count(found), box(found)) == (3, "googlebot")
    assert found.count("agent=<b><mark>Googlebot</mark>/2.1</b>") == 2
    assert [count(page(metlog, "/messages", filter=it)) for it in ["text=Googlebot", "googlebot"]] == [1, 1]
    assert box(page(metlog, link(found, "Chart"))) == "googlebot"
    # A typed text that is not the filter's is not shown.
    assert box(page(metlog, "/messages", filter="text=curl", **{"as": "googlebot"})) == "text=curl"

    assert "path=<b>/o/<mark>4bf92f3577b34da6</mark></b>" in search(metlog, "4BF92F3577B34DA6")


def test_panels_alerts_and_files_keep_a_word_and_its_meaning(start_metlog, tmp_path):
    (tmp_path / "bots.toml").write_text('title = "Bots"\n[query]\nfilter = "googlebot -blocked"\nshow = "number"\n')
    metlog = crawled(start_metlog, extra=f'[web]\nreports = "{tmp_path}"\n')

    def total(markup):
        return int(re.search(r"<strong[^>]*>(?:<[^>]*>)*(\d+)", markup.split("<main")[1])[1])

    assert total(page(metlog, "/reports/bots")) == 2
    form = page(metlog, link(search(metlog, "googlebot agent:Google*"), "Alert on this"))
    assert box(form, "query.filter") == "googlebot agent:Google*"
    saved = save(metlog, NEW, dict(PostedForm(form).fields))
    assert "<h1>Logs: googlebot agent:Google*" in page(metlog, saved)
    assert box(page(metlog, link(page(metlog, saved), "Edit")), "query.filter") == "googlebot agent:Google*"

    path = dashboard(metlog, save(metlog, NEW, {"title": "All", "query.kind": "measure", "query.show": "number"}))
    marker = {"panel-words": box(page(metlog, path), "panel-words")}
    assert [total(page(metlog, path, **{"panel-filter": "googlebot"} | more)) for more in [marker, {}]] == [3, 1]


def test_a_span_is_found_by_an_attribute_and_a_duration_stays_as_typed(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    metlog.otlp = port
    start = int(clock.now() - 60) * 10**9
    spans = [
        {
            "traceId": f"{number:032x}",
            "spanId": f"{number:016x}",
            "name": "query",
            "startTimeUnixNano": start,
            "endTimeUnixNano": start + 2 * 10**9,
            "attributes": [{"key": "db.statement", "value": {"stringValue": statement}}],
        }
        for number, statement in enumerate(["a ILIKE b", "a = b"], 1)
    ]
    send_otlp(metlog, "traces", {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [{"spans": spans}]}]})
    found = search(metlog, "ilike duration>1s", "/traces", "spans", results="spans")
    assert box(found) == "ilike duration>1s"
    [row] = rows(found.split('id="results"')[1])
    assert "db.statement= a ILIKE b" in row
    fields = urllib.parse.parse_qs(link(found, "Save as report").partition("?")[2])
    assert fields["title"] == ["Spans: ilike duration>1s"]


def test_a_page_with_too_many_fields_searches_the_text_and_says_so(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra='[warehouse]\ncompactor = "none"\n', roll="1h")
    at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(clock.now() - 7_200))
    post_messages(port, [{"timestamp": at}] * 50_000)
    metlog.stop()
    # With 300 more names for the one object, the warehouse has just over 15 million rows.
    [stored] = metlog.folder.glob("warehouse/messages/*/*/*.parquet")
    for segment in range(300):
        os.link(stored, stored.with_name(f"other-{segment:012}.parquet"))
    metlog.start()

    def above_the_rows(path, **parameters):
        """Leaves the page before its queries have run."""
        with requests.get(address(metlog, path), parameters, stream=True, timeout=60) as response:
            start = b""
            chunks = response.iter_content(None)
            while b'class="card"' not in start:
                start += next(chunks)
            return start.decode()

    def reach(markup):
        """Whether the page says that it leaves out the fields, and whether its SQL reads them."""
        return "Only the text was searched" in markup, "any_field_matches" in link(markup, "Open in Explore")

    narrowed = above_the_rows("/messages?from=-5h&typed=messages", filter="googlebot")
    assert (reach(narrowed), box(narrowed)) == ((True, False), "googlebot")
    assert "query.filter=anywhere%3Dgooglebot" in link(narrowed, "Alert on this")
    assert reach(above_the_rows(link(narrowed, "Search the fields too"))) == (False, True)
    assert reach(above_the_rows("/messages?from=-5h&typed=messages", filter="googlebot logger:web")) == (False, True)
