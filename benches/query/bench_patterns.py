"""How well `log_pattern` groups real logs: its grouping accuracy against loghub's reference templates.

A line counts as right if its pattern has exactly the lines of its reference template.
"""

import argparse
import csv
import json
import statistics
import subprocess
import tempfile
from collections import Counter
from pathlib import Path

# Lines in a query, whose text may have 64 KiB.
BATCH = 50


def patterns(binary: str, warehouse: str, lines: list[str]) -> list[str]:
    found: list[str] = []
    for start in range(0, len(lines), BATCH):
        quoted = (line.replace("'", "''") for line in lines[start : start + BATCH])
        rows = ", ".join(f"({at}, '{line}')" for at, line in enumerate(quoted))
        sql = f"select log_pattern(column2) as pattern from (values {rows}) order by column1"
        output = subprocess.check_output([binary, "query", "--warehouse", warehouse, "--format", "json", sql])
        found += [row["pattern"] for row in json.loads(output)]
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--logs", type=Path, required=True, help="a checkout of https://github.com/logpai/loghub")
    options = parser.parse_args()
    print("| data set | templates | patterns | accuracy |\n|---|---|---|---|")
    accuracies = []
    with tempfile.TemporaryDirectory() as empty:
        for file in sorted(options.logs.rglob("*_2k.log_structured.csv")):
            with file.open(errors="replace", newline="") as text:
                rows = list(csv.DictReader(text))
            expected = [row["EventId"] for row in rows]
            found = patterns(options.binary, Path(empty).as_uri(), [row["Content"] for row in rows])
            templates, groups, both = Counter(expected), Counter(found), Counter(zip(expected, found, strict=True))
            right = sum(n for (template, group), n in both.items() if n == templates[template] == groups[group])
            accuracies.append(right / len(rows))
            print(f"| {file.name.split('_')[0]} | {len(templates)} | {len(groups)} | {accuracies[-1]:.3f} |")
    print(f"| mean | | | {statistics.mean(accuracies):.3f} |")


if __name__ == "__main__":
    main()
