"""The manual's recipes for users, funnels and visits, and seeded messages for them to read."""

import datetime
import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

PAGE = Path(__file__).parents[2] / "docs" / "guides/funnels.md"
RECIPES: dict[str, str] = dict(re.findall(r"^## ([^\n]+).*?```sql\n(.*?)```", PAGE.read_text(), re.S | re.M))
FIRST_TIME = datetime.datetime(2026, 3, 2, tzinfo=datetime.UTC)
MESSAGES_A_USER = 20


def for_duckdb(sql: str) -> str:
    """`dt` must be a date there."""
    sql = re.sub(r"datediff\((\w+), (\w+)\)", r"(\1 - \2)", sql)
    return re.sub(r"unix_timestamp\((\w+)\)", r"(epoch_us(\1) // 1000000)", sql).replace("`", '"')


def messages(count: int, days: int, hours_a_day: int) -> Iterator[dict[str, Any]]:
    """In the order of their times. Users come in bursts, and a few messages have none."""
    source = random.Random(1)
    users = count // MESSAGES_A_USER
    present = [source.randrange(users) for _ in range(users // 100 + 2)]
    for number in range(count):
        day, fraction = divmod(number * days / count, 1)
        time = FIRST_TIME + datetime.timedelta(days=day, hours=fraction * hours_a_day)
        if source.random() < 0.2:
            present[source.randrange(len(present))] = source.randrange(users)
        item = source.randrange(30)
        fields = {"url": f"https://shop.example/items/{item}?page={item % 3}", "ms": str(source.randrange(900))}
        if source.random() < 0.95:
            fields["user"] = f"u{source.choice(present)}"
        yield {
            "timestamp": time.isoformat(),
            "type": source.choices(["view", "cart", "buy"], [16, 3, 1])[0],
            "payload": f'{{"item":{{"sku":"s{item}"}},"sizes":[{item % 4},9]}}',
            "tokens": source.sample(["new", "mobile", "sale"], source.randrange(3)),
            "fields": fields,
        }
