"""Reads what saved charts and alerts give, in the same way for the recording and for the tests.

This is the only file that knows their markup. It keeps numbers, and leaves out what a new design may change: headings,
notes, the order of lines, and how they are spread over plots.
"""

import json
import re

import requests
from metlog_process import Metlog, until
from web_pages import chart, links, text

DIGITS = 6


def rounded(value: object) -> object:
    """A number without the digits that depend on the order of additions. Any other value stays as it is."""
    return float(f"{value:.{DIGITS}g}") if isinstance(value, int | float) else value


def has_promql_steps(title: str) -> bool:
    """True for a chart whose steps the release chooses. Its series are level, so their distinct values say it all."""
    return title.startswith(("scraped-", "promql-"))


def page_until(metlog: Metlog, path: str, is_enough) -> str:
    """The beginning of a page. The rest can take seconds, since it evaluates an alert over its past."""
    received = b""
    with requests.get(f"http://127.0.0.1:{metlog.http}{path}", stream=True, timeout=120) as response:
        response.raise_for_status()
        for chunk in response.iter_content(None):
            received += chunk
            if is_enough(received.decode(errors="replace")):
                break
    return received.decode(errors="replace")


def download(metlog: Metlog, title: str, path: str) -> list:
    """The rows of the JSON file that a report's page offers for its own time range, without the columns' names."""

    def addresses(page: str) -> list[str]:
        return [address for _, address in links(page) if "format=json" in address]

    rows = json.loads(metlog.get(addresses(page_until(metlog, path, addresses))[0]))
    cells = [[rounded(value) for value in row.values()] for row in rows]
    if has_promql_steps(title):
        return sorted({cell for row in cells for cell in row if isinstance(cell, float)})
    # A file may list the buckets without rows, or leave them out.
    return sorted((row for row in cells if any(isinstance(cell, float) and cell for cell in row)), key=str)


def panels(metlog: Metlog, path: str, titles: list[str]) -> dict[str, str]:
    """The markup of a dashboard's panels."""
    page = requests.get(f"http://127.0.0.1:{metlog.http}{path}", timeout=300).text
    return {title: page.partition(f'class="card" id="{title}"')[2].partition("</section>")[0] for title in titles}


def plots(panel: str) -> list[dict]:
    return [chart(found) for found in re.findall(r'data-chart="[^"]*"', panel)]


def figures(markup: str) -> list[float]:
    """The numbers in some text, without their units."""
    return [float(found.replace(",", "")) for found in re.findall(r"(?<![\w.])\d[\d,]*\.?\d*", text(markup))]


def shown(title: str, panel: str) -> dict[str, list]:
    """The points of a panel's lines, or else its big numbers, or else the name and the numbers of its table's rows."""
    if drawn := plots(panel):
        lines = [[rounded(value) for value in line] for plot in drawn for line in plot["values"]]
        if has_promql_steps(title):
            lines = [sorted(set(line) - {None}) for line in lines]
        return {"lines": sorted(lines, key=str)}
    # A big number's title is its exact value.
    if numbers := re.findall(r'<strong [^>]*?title="([^"]*)"', panel):
        earlier = re.findall(r"\bwas ([\d,.]+)", text(panel))
        return {"numbers": sorted(rounded(float(number)) for number in numbers), "previous": figures(" ".join(earlier))}
    rows = re.findall(r"<tr\b.*?</tr>", panel.partition("<tbody>")[2].partition("</tbody>")[0], re.DOTALL)
    cells = [re.split(r"</t[hd]>", row, maxsplit=1) for row in rows]
    return {"rows": [[text(first), *figures(others)] for first, others in cells]}


def alerts(metlog: Metlog, titles: list[str], second: int) -> dict[str, list]:
    """The alerts of each rule, once all have been evaluated at this time or later."""

    def evaluated() -> dict[str, dict] | None:
        rules = {rule["title"]: rule for rule in json.loads(metlog.get("/api/alerts"))["rules"]}
        is_done = all((rules.get(title, {}).get("evaluated") or 0) >= second * 10**6 for title in titles)
        return rules if is_done else None

    rules = until("every rule is evaluated", evaluated, 120)
    assert not [rule for rule in rules.values() if rule["error"]], rules
    return {
        title: [[it["labels"], it["phase"], it["since"], rounded(it["value"])] for it in rule["alerts"]]
        for title, rule in rules.items()
    }
