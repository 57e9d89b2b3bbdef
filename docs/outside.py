"""An mdBook preprocessor that adds the files outside `docs` to which the manual links, such as the clients' READMEs.

They stay beside their code, and the same links work in a clone and on the site.
"""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
CODE_OR_LINK = re.compile(r"^```.*?^```|`[^`\n]*`|\]\((?P<path>[^)#:\s]+)(?=[)#])", re.MULTILINE | re.DOTALL)


def site_path(file: Path) -> Path:
    if file == DOCS / "SUMMARY.md":
        return Path("toc.html")
    if file.name == "README.md":
        file = file.with_name("index.md")
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    return Path("repository", f"{file.relative_to(ROOT)}".removesuffix(".md") + ".md")


def markdown(file: Path) -> str:
    heading = f"# {file.relative_to(ROOT)}\n\n"
    if file.is_dir():
        return heading + "".join(f"- [{page.stem}]({file.name}/{page.name})\n" for page in sorted(file.glob("*.md")))
    text = file.read_text(encoding="utf-8")
    return text if file.suffix == ".md" else f"{heading}````{file.suffix[1:]}\n{text}\n````\n"


def relink(text: str, file: Path, outside: list[Path]) -> str:
    """Points the file's links at the site, and appends their targets to `outside` if they are new."""

    def replace(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = (file.parent / match["path"]).resolve()
        if not target.exists():
            sys.exit(f"{file.relative_to(ROOT)}: links to {match['path']}, which is not there")
        if not target.is_relative_to(DOCS) and target not in outside:
            outside.append(target)
        return "](" + os.path.relpath(site_path(target), site_path(file).parent)

    return CODE_OR_LINK.sub(replace, text)


def relink_chapters(items: list[Any], outside: list[Path]) -> None:
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = relink(chapter["content"], DOCS / chapter["source_path"], outside)
        relink_chapters(chapter["sub_items"], outside)


def main() -> None:
    _, book = json.load(sys.stdin)
    outside: list[Path] = []
    relink_chapters(book["items"], outside)
    # The list grows meanwhile, since these files link to further ones.
    contents = {file: relink(markdown(file), file, outside) for file in outside}
    book["items"].append({"PartTitle": "From the repository"})
    for file, content in sorted(contents.items()):
        chapter = {"name": str(file.relative_to(ROOT)), "content": content, "path": str(site_path(file))}
        book["items"].append({"Chapter": {**chapter, "sub_items": [], "parent_names": []}})
    json.dump(book, sys.stdout)


# mdBook first asks whether its renderer is supported, and takes success for yes.
if __name__ == "__main__" and "supports" not in sys.argv:
    main()
