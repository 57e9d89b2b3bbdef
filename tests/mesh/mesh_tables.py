"""The measured tables of docs/internals/benchmarks.md, each between two marker comments."""
import pathlib


def publish(name, head, rows, document=None):
    """Prints a Markdown table, and puts it in the place of the table `name` of `document` if there is one."""
    table = "".join(f"| {' | '.join(map(str, row))} |\n" for row in (head, ["---"] * len(head), *rows))
    print(table)
    if document:
        file, begin, end = pathlib.Path(document), f"<!-- table {name} -->\n", "<!-- end of table -->\n"
        before, _, rest = (file.read_text() if file.exists() else "").partition(begin)
        file.write_text(before + begin + table + end + rest.partition(end)[2])
