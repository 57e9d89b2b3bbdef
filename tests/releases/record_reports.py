"""Has a release save reports that read a report's file and a CSV file, and note that their forms have taken effect."""

from pathlib import Path

from metlog_process import Receiver, all_stored
from record_stored import HOUR, message, post
from record_teams import NOON
from release_teams import save, server
from shifted_clock import Clock

FILES = {
    "purchases.toml": '''title = "Purchases"
sql = """
select timestamp, fields['account'] as account, fields['cents']::bigint as cents from messages
where timestamp >= :from and timestamp < :to and fields['currency'] = :currency
"""
[[parameters]]
name = "currency"
default = "EUR"
''',
    "accounts.csv": "Account;Plan\n007;team\n008;business\n",
    "accounts.toml": 'loggers = ["shop"]\n',
}
# Each logger, account, currency and cents.
PURCHASES = [
    ("shop", "007", "EUR", 1),
    ("shop", "008", "EUR", 20),
    ("shop", "007", "USD", 300),
    ("mail", "007", "EUR", 4000),
]
JOIN = """select plan, sum(cents) as cents from reports.purchases(currency => 'USD')
join reports.accounts using (account) group by 1"""
CHART = {"kind": "measure", "of": "purchases", "measure": "sum", "field": "cents", "by": "account", "show": "top"}
# Ann sends each of these. `submission` is the key of her copy of the form.
FORMS = {
    "joined": {"title": "joined", "from": "-6h", "sql": JOIN, "submission": "0123abcd"},
    "chart": {"title": "chart", "from": "-6h", "visibility": "everyone", "submission": "4567abcd"}
    | {f"query.{key}": value for key, value in CHART.items()},
}


def reports(binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a stopped server. Returns the forms, and the path of what each has saved."""
    (directory / "reports").mkdir(parents=True)
    for name, text in FILES.items():
        (directory / "reports" / name).write_text(text)
    clock = Clock(directory)
    clock.set(NOON)

    with server(binary, directory, clock, Receiver().url.split("submit")[0]) as metlog:
        for logger, *values in PURCHASES:
            fields = dict(zip(["account", "currency", "cents"], values, strict=True))
            post(metlog, [message("purchase", 11 * HOUR, "", logger=logger, fields=fields)])
        all_stored(metlog)
        paths = {title: save(metlog, "ann", "/reports/-/new", form) for title, form in FORMS.items()}
        metlog.stop()
    assert len(list(directory.glob("warehouse/saved/submissions/*.2.toml"))) == len(FORMS)
    return {"at": NOON, "forms": FORMS, "paths": paths}
