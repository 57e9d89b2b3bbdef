"""A seeded history of teams that gain and lose services and members, and save, edit and silence alerts.

After each step, every reader gets what a warehouse with only that reader's rows gives. The same holds for each rule and
its owner's rows.
"""

import collections
import datetime
import functools
import random
import re

import clock
import requests
from metlog_process import all_stored, free_port, until
from reloading import command
from shared_server import BY_LOGGER, ROOT, SharedServer, bearer, member

LOGGERS = frozenset(["zebra", "otter", "lemur", "heron"])
GROUPS = ["red", "green", "blue"]
# Only these have numbers in the field `size`, so a cast fails on the rows of the others.
NUMERIC = ["zebra", "otter"]
RULES = [BY_LOGGER, "select logger, count(*) as n from messages where payload like '%timeout%' group by 1"]
QUERIES = [
    *(f"{rule} order by 1" for rule in RULES),
    "select count(*) as n, min(payload) as first, max(logger) as last from messages",
    "select logger, count(*) as n from messages where fields['user'] = 'u7' group by 1 order by 1",
    "select payload from messages where fields['user'] = 'u3' and severity = 3 order by timestamp desc limit 5",
    "select fields['size'] as size, count(*) as n from messages group by 1 order by 1",
]
FALLIBLE = [
    "select sum(cast(fields['size'] as int)) as n from messages",
    "select count(*) as n from messages where cast(fields['size'] as int) > 3",
    "select count(*) as n from messages where severity = 3 and 10 / (length(fields['size']) - 10) < 0",
]
SEARCHES = ["", "text=timeout", "fields.user=u7", "service=lemur", "severity<=error"]
RANGE = {"from": "-6h", "zone": "utc"}


def made_rows(chance):
    start = clock.now() // 3600 * 3600 - 3 * 3600
    rows = []
    for number in range(4_000):
        logger = chance.choice(sorted(LOGGERS))
        # One logger has no timeouts, so that the two rules differ in their alerts.
        word = chance.choice(["fine", "slow"] if logger == "otter" else ["fine", "slow", "timeout"])
        size = str(chance.randrange(9)) if logger in NUMERIC else f"{logger}-size"
        rows.append(
            {
                "timestamp": datetime.datetime.fromtimestamp(start + number / 2, datetime.UTC).isoformat(),
                "type": "log",
                "logger": logger,
                "severity": chance.choice([3, 6, 6]),
                "payload": f"{logger}-{number} {word}",
                "fields": {"user": f"u{chance.randrange(40)}", "size": size},
            }
        )
    return rows


def named(markup):
    return {logger for logger in LOGGERS if logger in markup}


def results(port, user, queries, searches):
    """What each query and each search gives. An error may quote any of the reader's own values."""
    found = {}
    for query in queries:
        response = requests.get(f"http://127.0.0.1:{port}/api/sql", {"query": query}, headers=user, timeout=120)
        found[query] = (response.json() if response.ok else response.status_code), named(response.text)
    for search in searches:
        page = requests.get(f"http://127.0.0.1:{port}/messages", RANGE | {"filter": search}, headers=user, timeout=120)
        count = re.search(r"<strong>([\d,]+) \w+</strong>", page.text)
        listed = set(re.findall(rf"(?:{'|'.join(LOGGERS)})-\d+", page.text))
        found[search] = (page.status_code, count and count[1], listed), named(page.text) - named(search)
    return found


class History:
    """Takes random steps, and keeps a model of who owns and may read what."""

    def __init__(self, seed, start_metlog):
        self.chance = random.Random(seed)
        self.start_metlog = start_metlog
        self.groups = {"red": {"zebra"}, "green": {"otter", "lemur"}, "blue": {"heron"}}
        self.tokens = {"ann": {"zebra", "otter"}}
        self.members = {"sam": {"red"}, "kim": {"green"}, "lee": {"red", "blue"}}
        # The owner and the query of each rule, by its title. A token's rule keeps the loggers of `ann:LOGGER,…`.
        self.rules = {}
        # The title and the logger of each silence. Without a logger, it covers the whole rule.
        self.silences = set()
        self.reference = functools.cache(self.read_reference)
        self.rows = made_rows(self.chance)
        self.server = SharedServer(start_metlog, self.groups, self.tokens, '[warehouse]\ncompactor = "none"\n')
        # Most rows are merged and so have indexes, and the rest stay as they were first stored.
        for part in [self.rows[:1_500], self.rows[1_500:3_000]]:
            self.server.send(part)
            all_stored(self.server.metlog)
        assert command(self.server.metlog, "compact", "--config", str(self.server.metlog.config)).returncode == 0
        self.server.send(self.rows[3_000:])
        all_stored(self.server.metlog)

    def read_reference(self, loggers):
        port = free_port()
        metlog = self.start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
        own = [row for row in self.rows if row["logger"] in loggers]
        requests.post(f"http://127.0.0.1:{port}/api/messages", json=own, timeout=120).raise_for_status()
        all_stored(metlog)
        found = results(metlog.http, {}, QUERIES + FALLIBLE, SEARCHES)
        metlog.kill()
        return {asked: result for asked, (result, _) in found.items()}

    def readers(self):
        """The headers of each reader, and the owner that stands for them. The administrator warms the caches."""
        people = [(member(name, *its), "group:" + ",".join(sorted(its))) for name, its in self.members.items()]
        return [(ROOT, "user:root"), *people, (bearer("ann"), "user:ann")]

    def loggers(self, owner):
        kind, _, names = owner.partition(":")
        if kind == "ann":
            return frozenset(names.split(","))
        if kind == "user":
            return frozenset(self.tokens.get(names, LOGGERS))
        return frozenset().union(*(self.groups[name] for name in names.split(",")))

    def as_stored(self, owner):
        return "ann:" + ",".join(self.tokens["ann"]) if owner == "user:ann" else owner

    def sees(self, reader, title):
        owner, _ = self.rules[title]
        return reader == "user:root" or (owner != "user:root" and self.loggers(owner) <= self.loggers(reader))

    def after_saving(self, owner, reader):
        """A rule without a group goes to an editor who has just its loggers, or those of a single team."""
        if owner.startswith("group:") or reader == "user:root":
            return owner
        own = self.loggers(reader)
        teams = [*self.groups.values(), *self.tokens.values()]
        is_one_team = "," not in reader and all(own <= team or own.isdisjoint(team) for team in teams)
        return self.as_stored(reader) if own == self.loggers(owner) or is_one_team else owner

    def alerts(self, title):
        owner, query = self.rules[title]
        return {row["logger"]: row["n"] for row in self.reference(self.loggers(owner))[f"{query} order by 1"]}

    def all_alerts(self):
        return {(title, logger) for title in self.rules for logger in self.alerts(title)}

    def is_silenced(self, title, logger):
        return bool({(title, logger), (title, None)} & self.silences)

    def toggle(self, chosen, among):
        """Adds or removes one element, but never the last."""
        element = self.chance.choice(sorted(among))
        chosen ^= {element}
        if not chosen:
            chosen.add(self.chance.choice(sorted(set(among) - {element})))

    def change_services(self):
        self.toggle(self.chance.choice([*self.groups.values(), *self.tokens.values()]), LOGGERS)
        self.server.grant(self.groups, self.tokens)

    def change_members(self):
        self.toggle(self.chance.choice(list(self.members.values())), GROUPS)

    def save(self):
        user, owner = self.chance.choice(self.readers())
        title, query = f"rule{len(self.rules)}", self.chance.choice(RULES)
        chosen = {}
        if owner.startswith("group:") and self.chance.random() < 0.5:
            owner = chosen["owner"] = "group:" + self.chance.choice(owner.removeprefix("group:").split(","))
        assert self.server.create(user, title, sql=query, **chosen).status_code == 303
        self.rules[title] = self.as_stored(owner), query

    def edit(self):
        user, reader = self.chance.choice(self.readers())
        title, query = self.chance.choice(list(self.rules)), self.chance.choice(RULES)
        status = self.server.edit(user, f"/reports/{self.server.name(title)}", sql=query)
        assert status == (303 if self.sees(reader, title) else 403)
        if status == 303:
            self.rules[title] = self.after_saving(self.rules[title][0], reader), query

    def give_away(self):
        title = self.chance.choice(list(self.rules))
        owners = [*(f"group:{name}" for name in GROUPS), "user:ann", "user:root"]
        owner = self.chance.choice([other for other in owners if other != self.rules[title][0]])
        assert self.server.edit(ROOT, f"/reports/{self.server.name(title)}", owner=owner) == 303
        self.rules[title] = self.as_stored(owner), self.rules[title][1]

    def silence(self):
        user, reader = self.chance.choice(self.readers())
        title = self.chance.choice(list(self.rules))
        logger = self.chance.choice([None, *self.alerts(title)])
        path = f"/alerts/silence?rule={self.server.name(title)}" + (f"&label.logger={logger}" if logger else "")
        status = self.server.post(user, path, {"until": "2h", "reason": f"about {[*self.alerts(title)]}"}).status_code
        assert status == (303 if self.sees(reader, title) else 404)
        if status == 303:
            self.silences.add((title, logger))

    def check_nothing_leaks(self):
        for user, reader in self.readers():
            for path in ["/alerts", "/api/alerts"]:
                assert named(self.server.get(user, path).text) <= self.loggers(reader), (reader, path)

    def check_alerts(self, user, reader):
        expected = {title: self.alerts(title) for title in self.rules if self.sees(reader, title)}
        until(f"{reader} sees {expected}", lambda: self.server.firing(user) == expected, 120)
        titles = {rule["rule"]: title for title, rule in self.server.rules(user).items()}
        listed = self.server.get(user, "/api/alerts").json()["silences"]
        shown = {(titles[it["rule"]], it["labels"].get("logger")) for it in listed}
        in_effect = {(title, it) for title, it in self.silences if title in expected and it in [None, *expected[title]]}
        assert in_effect <= shown <= self.silences, reader
        for title, (owner, _) in self.rules.items():
            response = self.server.get(user, f"/reports/{self.server.name(title)}")
            page = response.text
            assert named(page) <= self.loggers(reader), (reader, title)
            assert response.status_code == (200 if self.sees(reader, title) else 404)
            if not response.ok:
                continue
            # The administrator may still see an alert of a former logger, above the result and in the history below.
            page = page.partition('id="history"')[0]
            result = page.rpartition("<table")[2].partition("</table>")[0] if "<table" in page else ""
            assert named(result) == set(self.alerts(title)) & self.loggers(reader), (reader, owner, title)

    def check_notifications(self, before, sent_before):
        after = self.all_alerts()

        def receiver_agrees():
            last = {(title, logger): status for title, logger, status in self.server.notifications()}
            told = {alert for alert, status in last.items() if status == "firing"}
            return {alert for alert in after if not self.is_silenced(*alert)} <= told <= after

        until(f"the receiver knows {after}", receiver_agrees, 120)
        for title, logger, status in self.server.notifications()[sent_before:]:
            if status == "resolved":
                assert (title, logger) in before - after, "an alert that goes on is not resolved"
            else:
                assert (title, logger) in before or ((title, logger) in after and not self.is_silenced(title, logger))

    def check_queries(self, user, reader, queries, searches):
        loggers = self.loggers(reader)
        for asked, (result, names) in results(self.server.metlog.http, user, queries, searches).items():
            assert result == self.reference(loggers)[asked] and names <= loggers, (sorted(loggers), asked)

    def take(self, step):
        before, sent_before = self.all_alerts(), len(self.server.notifications())
        step()
        # At first the rules have yet to run again.
        self.check_nothing_leaks()
        # All readers ask the same few, which keeps the test quick.
        queries = [*self.chance.sample(QUERIES, 2), self.chance.choice(FALLIBLE)]
        searches = [self.chance.choice(SEARCHES)]
        for user, reader in self.readers():
            self.check_queries(user, reader, queries, searches)
            self.check_alerts(user, reader)
        self.check_notifications(before, sent_before)
        self.check_nothing_leaks()


def test_random_history_of_teams_gives_each_reader_only_their_own_warehouse(start_metlog):
    history = History(1, start_metlog)
    assert history.reference(frozenset(NUMERIC))[FALLIBLE[0]][0]["n"] > 0
    assert history.reference(LOGGERS)[FALLIBLE[0]] == 400, "the cast fails on other teams' values"
    assert history.reference(LOGGERS)[""][:2] == (200, "4,000")
    often = {history.change_services: 5, history.give_away: 3, history.silence: 3, history.edit: 2}
    steps = [*collections.Counter(often).elements(), history.change_members, history.change_members, history.save]
    history.chance.shuffle(steps)
    for step in [history.save, history.save, *steps]:
        history.take(step)
