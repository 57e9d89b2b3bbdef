"""The warehouse of a large fleet: the real numbers of objects and manifest entries, but few rows in each object.

The manifests are written here, since a compactor would join such small objects. They have no times or tallies yet.
"""

import functools
import json
import time

import pyarrow
import pyarrow.parquet
from stub_store import Object

ROWS = 50
# A merged object has a minute of this many hosts.
HOSTS_AN_OBJECT = 10
# The later minutes of an open hour are not merged yet.
MERGED_MINUTES = 55
VERSION = 1
# What merged objects have in place of a listener's name.
MERGED = "metlog.merged"
TEXT, TIME = pyarrow.string(), pyarrow.timestamp("us", "UTC")


@functools.cache
def directory(hour: int) -> str:
    return time.strftime("messages/dt=%Y-%m-%d/hour=%H", time.gmtime(hour * 3600))


def date(day: int) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(day * 86400))


def messages(minute: int, rows: int) -> Object:
    """An object with messages of one minute. It is not compressed, so that its size does not depend on the minute."""
    times = pyarrow.array([minute * 60_000_000 + row for row in range(rows)], TIME)
    columns = {
        "timestamp": times,
        "received_at": times,
        "type": ["log"] * rows,
        "logger": [f"service{row % 5}" for row in range(rows)],
        "severity": pyarrow.array([6 if row % 10 else 3 for row in range(rows)], pyarrow.int32()),
        "hostname": [f"host{row % HOSTS_AN_OBJECT}" for row in range(rows)],
        "pid": [1] * rows,
        "tokens": pyarrow.array([["request"]] * rows, pyarrow.list_(TEXT)),
        "payload": [f"served page {row}" for row in range(rows)],
        "fields": pyarrow.array([[("page", str(row))] for row in range(rows)], pyarrow.map_(TEXT, TEXT)),
        "env_version": ["1"] * rows,
    }
    table = pyarrow.table(columns)
    table = table.cast(pyarrow.schema(field.with_nullable(False) for field in table.schema))
    buffer = pyarrow.BufferOutputStream()
    pyarrow.parquet.write_table(table, buffer, compression="none", store_schema=False)
    return Object(buffer.getvalue().to_pybytes(), VERSION, (minute + 1) * 60)


def crc32c(content: bytes) -> int:
    remainder = 2**32 - 1
    for byte in content:
        remainder ^= byte
        for _ in range(8):
            remainder = remainder >> 1 ^ (0x82F63B78 if remainder & 1 else 0)
    return remainder ^ (2**32 - 1)


def fingerprint(objects: list[tuple[str, int]], size: int) -> dict[str, int]:
    """How a manifest identifies objects of one size, each given by its listener and segment. If this differs from a
    listing, the compactor takes the hour for changed and plans it again."""
    encoded = (name.encode() + segment.to_bytes(8, "little") + size.to_bytes(8, "little") for name, segment in objects)
    return {"objects": len(objects), "bytes": len(objects) * size, "checksum": sum(map(crc32c, encoded)) % 2**32}


def hosts_of(group: int) -> list[str]:
    return [f"host{group * HOSTS_AN_OBJECT + nth:04}" for nth in range(HOSTS_AN_OBJECT)]


def merged_entry(number: int, size: int, hosts: list[str], segment: int) -> dict[str, object]:
    return {
        "id": number,
        "state": "replaced",
        "created_at": time.time_ns() // 1000,
        "size": size,
        "sides": {"search_2": {"id": number, "size": 0}},
        "inputs": {"objects": len(hosts), "bytes": size, "checksum": 0},
        "cover": dict.fromkeys(hosts, [[segment, segment]]),
    }


def manifest(hours: list[dict[str, object]]) -> bytes:
    whole = {"format": 1, "held_until": 0, "expired": {"objects": 0, "bytes": 0}, "hours": hours}
    return json.dumps(whole, separators=(",", ":")).encode()


def manifest_key(day: int) -> str:
    return f"catalog/messages/{date(day)}.{VERSION:010}.json"


def merged_key(hour: int, number: int) -> str:
    return f"{directory(hour)}/{MERGED}-{number:012}.parquet"


def open_hour(hour: int, hosts: int) -> dict[str, Object]:
    """An hour at its end: an original for each host and minute, and copies of all but the newest."""
    objects, entries = dict[str, Object](), list[dict[str, object]]()
    for minute in range(hour * 60, hour * 60 + 60):
        original, copy = messages(minute, ROWS // HOSTS_AN_OBJECT), messages(minute, ROWS)
        size = len(original.content)
        for names in map(hosts_of, range(hosts // HOSTS_AN_OBJECT)):
            objects.update((f"{directory(hour)}/{name}-{minute:012}.parquet", original) for name in names)
            if minute % 60 < MERGED_MINUTES:
                number = (VERSION << 32) + len(entries)
                objects[f"merged/{merged_key(hour, number)}"] = copy
                inputs = fingerprint([(name, minute) for name in names], size)
                entry = merged_entry(number, len(copy.content), names, minute)
                entries.append(entry | {"state": "copy", "inputs": inputs})
    hours: list[dict[str, object]] = [{"listed_at": (hour * 60 + MERGED_MINUTES) * 60_000_000} for _ in range(24)]
    hours[hour % 24]["merged"] = entries
    return objects | {manifest_key(hour // 24): Object(manifest(hours), VERSION, time.time())}


def numbers_of(hour: int, count: int) -> range:
    first = (VERSION << 32) + hour % 24 * count
    return range(first, first + count)


def sealed_hour(hour: int, count: int, size: int) -> dict[str, object]:
    numbers = numbers_of(hour, count)
    return {
        "listed_at": time.time_ns() // 1000,
        "listed": fingerprint([(MERGED, number) for number in numbers], size),
        "sealed_replacements": [{"id": number, "size": size, "e_tag": f'"{VERSION}"'} for number in numbers],
        "merged": [merged_entry(number, size, hosts_of(number % 36), 10**11 + number // 36) for number in numbers],
        "checked": {merged_key(hour, number): {"size": size, "rows": ROWS} for number in numbers},
    }


def sealed_days(days: range, objects_an_hour: int) -> dict[str, Object]:
    """Days whose originals have all been replaced. Each hour has rows in its first, middle and last minute."""
    size = len(messages(0, ROWS).content)
    of_first_day = manifest([sealed_hour(hour, objects_an_hour, size) for hour in range(24)])
    objects = {}
    for day in days:
        content = of_first_day.replace(date(0).encode(), date(day).encode())
        objects[manifest_key(day)] = Object(content, VERSION, time.time())
        for hour in range(day * 24, day * 24 + 24):
            contents = [messages(hour * 60 + minute, ROWS) for minute in (0, 30, 59)]
            for number in numbers_of(hour, objects_an_hour):
                objects[merged_key(hour, number)] = contents[number % len(contents)]
    return objects
