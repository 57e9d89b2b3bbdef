"""Has a release remember the groups that a rule expects, a dismissed one, and a breach that late rows have shown."""

import json
from pathlib import Path

import chart_results
from metlog_process import Metlog, all_stored, until
from pager import Pager
from record_stored import HOUR, message, post
from record_teams import NOON
from release_archives import MIDNIGHT
from release_teams import save, server
from shifted_clock import Clock
from web_pages import links

# Each rule's condition on messages, and its threshold.
RULES = {"Few": ("type = 'tick'", "< 1"), "Failed": ("type = 'failure'", "> 0")}
RULE = '''title = "{}"
sql = """
select logger as instance, count(*) as n from messages where {} and timestamp >= :from and timestamp < :to group by 1
"""
[alert]
threshold = "{}"
window = "5m"
every = "1s"
'''
FAILED_AT = NOON - 3 * HOUR
END = NOON + 320


def send(metlog: Metlog, kind: str, second: int, *loggers: str) -> None:
    post(metlog, [message(kind, second - MIDNIGHT, "", logger=logger) for logger in loggers])
    all_stored(metlog)


def state(directory: Path) -> dict:
    file = directory / "data/alerts.json"
    return json.loads(file.read_text()) if file.exists() else {}


def verdicts(binary: Path, directory: Path) -> dict[str, int]:
    """Leaves a stopped server without an open alert. It expects ticks of `shop`, but no longer of `retired`. It has
    told of the late failure of `backup`, whose time it returns."""
    (directory / "reports").mkdir(parents=True)
    for title, (condition, threshold) in RULES.items():
        (directory / f"reports/{title}.toml").write_text(RULE.format(title, condition, threshold))
    clock = Clock(directory)
    clock.set(NOON)

    with Pager() as pager, server(binary, directory, clock, f"http://{pager.address}/") as metlog:
        send(metlog, "tick", NOON - 1, "shop", "retired")
        send(metlog, "tick", NOON + 60, "shop")
        until("the rows are counted", lambda: "tallies" in state(directory), 120)
        send(metlog, "failure", FAILED_AT, "backup")
        pager.expect("Failed backup")

        clock.set(END)
        until("the group is silent", lambda: "Few retired" in pager.firing(), 120)
        [dismiss] = [address for label, address in links(metlog.get("/alerts").decode()) if label == "Dismiss"]
        save(metlog, "admin", dismiss, {"reason": "Retired"})
        pager.expect()
        chart_results.alerts(metlog, list(RULES), END)
        metlog.stop()
    assert pager.statuses("Few shop") == [], pager.told
    return {"at": END, "failed_at": FAILED_AT}
