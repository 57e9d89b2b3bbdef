"""Has a release leave schedules with a finished period, an owed one and a given-up one, and their kept tables."""

import json
from pathlib import Path

from http_stub import Request, Response, Stub
from metlog_process import Metlog, all_stored, until
from record_stored import HOUR, message, post
from record_teams import NOON
from release_teams import ACCESS, get, save, server
from shifted_clock import Clock

DAY = 24 * HOUR
SQL = """select fields['plan'] as plan, sum(fields['cents']::bigint) as cents from messages
where type = 'purchase' and timestamp >= :from and timestamp < :to group by 1"""
DAILY = f'sql = {json.dumps(SQL)}\n[schedule]\nevery = "1d"\nzone = "Europe/Berlin"\n'
FILES = {
    "revenue.toml": f'title = "Revenue"\n{DAILY}keep = "36500d"\nreceiver = ["finance", "audit"]\nlogger = "mail"\n',
    "refused.toml": f'title = "Refused"\n{DAILY}receiver = "retired"\n',
}
FORM = {"title": "Ours", "sql": SQL, "schedule.every": "1d", "schedule.keep": "36500d"}
# Each receiver is a path of one server, whose address takes the place of `HOST`.
RECEIVERS = "".join(
    f'[[alert.receivers]]\nname = "{name}"\nurl = "http://HOST/{name}"\n' for name in ["finance", "audit", "retired"]
)


def buy(metlog: Metlog, day: int) -> None:
    """On this day of March, `shop` takes as many cents, and `mail` a hundred times that."""
    second = (day - 4) * DAY + 10 * HOUR
    cents = {"shop": day, "mail": 100 * day}
    post(metlog, [message("purchase", second, "", logger=it, fields={"plan": it, "cents": cents[it]}) for it in cents])
    all_stored(metlog)


def progress(directory: Path, name: str) -> dict:
    try:
        return json.loads(max(directory.glob(f"warehouse/schedules/{name}/*.json")).read_text())
    except FileNotFoundError, ValueError:
        # There is no version yet, or a newer one has replaced it.
        return {}


def schedules(binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a server that was stopped at noon on 6 March. `audit` has had the 4th, and has failed to take the 5th.

    Returns the notice that it did not take, and the name of the report that Ann has saved.
    """

    def respond(request: Request) -> Response:
        return statuses.get(request.path, 200), {}, b""

    def notices(path: str) -> list[dict]:
        return [json.loads(request.body) for request in list(stub.requests) if request.path == path]

    def pass_to(day: int, owed: list[list[str]]) -> None:
        """Moves the clock to noon of a day, and waits for the runs. `owed` has who got each period that remains."""

        def has_settled(name: str, owed: list[list[str]]) -> bool:
            found = progress(directory, name)
            is_due = found.get("until", 0) > (clock.now() - DAY) * 10**6
            return is_due and [period["sent"] for period in found["owed"]] == owed

        buy(metlog, day - 1)
        clock.set(NOON + (day - 4) * DAY)
        until(f"the run of {day} March", lambda: has_settled("revenue", owed), 120)
        until("the other runs", lambda: has_settled("refused", []) and has_settled(saved, []), 120)

    (directory / "reports").mkdir(parents=True)
    clock = Clock(directory)
    clock.set(NOON)
    statuses = {}
    with Stub(respond) as stub:
        settings = ACCESS + RECEIVERS.replace("HOST", stub.address)
        with server(binary, directory, clock, f"http://{stub.address}/", settings) as metlog:
            buy(metlog, 3)
            for name, text in FILES.items():
                (directory / "reports" / name).write_text(text)
            saved = save(metlog, "ann", "/reports/-/new", FORM).removeprefix("/reports/")
            until(
                "the schedules begin", lambda: all(progress(directory, it) for it in ["revenue", "refused", saved]), 120
            )
            pass_to(5, owed=[])

            statuses |= {"/audit": 503, "/retired": 410}
            pass_to(6, owed=[["finance"]])
            until("the attempt", lambda: len(notices("/audit")) > 1)
            until("the refusal is an alert", lambda: "refused the result" in get(metlog, "admin", "/api/alerts").text)
            metlog.stop()

    [owed] = progress(directory, "revenue")["owed"]
    assert owed["sent"] == ["finance"] and progress(directory, "refused")["missed"], owed
    return {"at": NOON + 2 * DAY, "receivers": RECEIVERS, "saved": saved, "owed": notices("/audit")[-1] | {"url": ""}}
