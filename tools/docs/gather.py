"""Copies the manual into a directory from which mdBook can build a site that needs no repository.

Pages link to files outside `docs`. The release notes and the contributors' guide become pages of the site. Any other
such file is copied to `source/`, with the suffix `.txt` so that a browser shows it.
"""

import argparse
import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
OUTSIDE_PAGES = [ROOT / "CHANGELOG.md", ROOT / "CONTRIBUTING.md"]
# Code is matched first, so that what looks like a link or a tag in it stays as it is.
CODE = r"^ *```.*?^ *```$|`[^`\n]*`"
LINK = r"\]\((?P<path>[^)#:\s]+)(?=[)#])"
# The generated pages quote help texts such as <enter>, which mdBook would take for HTML.
PLACEHOLDER = r"<(?P<word>\w+)>"
MARKUP = re.compile(f"{CODE}|{LINK}|{PLACEHOLDER}", re.MULTILINE | re.DOTALL)
EVENTS_PAGE = DOCS / "reference/events.md"
EVENTS_HEADER = "| Code | Name | Severity | Meaning | Action |\n|---|---|---|---|---|\n"


def place_in_site(file: Path) -> Path:
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    if file in OUTSIDE_PAGES:
        return Path(file.name.lower())
    return Path("source", f"{file.relative_to(ROOT)}.txt")


def destination(file: Path, pages: Path) -> Path:
    path = pages / place_in_site(file)
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def with_event_headings(page: str) -> str:
    """Turns each row of the table of events into a section.

    The search finds sections. As a single section, the table would have the words of almost every query.
    """
    introduction, header, rows = page.partition(EVENTS_HEADER)
    if not header:
        sys.exit(f"{EVENTS_PAGE.relative_to(ROOT)}: the table of events does not start with {EVENTS_HEADER!r}")
    sections = [introduction]
    for row in rows.splitlines():
        code, name, severity, meaning, action = row.strip("| ").split(" | ")
        sections.append(f"### {code}\n\n{meaning}\n\n* Name: {name}\n* Severity: {severity}\n* Action: {action}\n")
    return "\n".join(sections)


def copy_page(page: Path, pages: Path) -> None:
    """Copies a page and the files that it links to, and points its links at their copies."""

    def rewrite(match: re.Match[str]) -> str:
        if match["word"]:
            return f"&lt;{match['word']}&gt;"
        if match["path"] is None:
            return match[0]
        file = (page.parent / match["path"]).resolve()
        if not file.is_file() or not file.is_relative_to(ROOT):
            sys.exit(f"{page.relative_to(ROOT)}: the link {match['path']} names no file of the repository")
        if not file.is_relative_to(DOCS) and file not in OUTSIDE_PAGES:
            shutil.copyfile(file, destination(file, pages))
        return "](" + os.path.relpath(place_in_site(file), place_in_site(page).parent)

    text = MARKUP.sub(rewrite, page.read_text(encoding="utf-8"))
    if page == EVENTS_PAGE:
        text = with_event_headings(text)
    destination(page, pages).write_text(text, encoding="utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("book", type=Path, help="an empty directory")
    book: Path = parser.parse_args().book
    shutil.copytree(DOCS / "images", book / "src/images")
    for name in ["book.toml", "site.css"]:
        shutil.copyfile(DOCS / name, book / name)
    for page in [*sorted(DOCS.rglob("*.md")), *OUTSIDE_PAGES]:
        copy_page(page, book / "src")


if __name__ == "__main__":
    main()
