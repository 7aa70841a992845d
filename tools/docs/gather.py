"""Copies the manual and the contributors' book to where mdBook can build a site that needs no repository.

Pages link to files outside `docs`. Those in `OUTSIDE_PAGES` become pages of the site. Any other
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
OUTSIDE_PAGES = {
    ROOT / "CHANGELOG.md": "changelog.md",
    ROOT / "CONTRIBUTING.md": "internals/contributing.md",
    ROOT / "SECURITY.md": "internals/security-policy.md",
    ROOT / "tools/examples/exchange/README.md": "internals/exchange.md",
    ROOT / "src/engine/machine/typed/schema.md": "reference/schema.md",
    ROOT / "src/engine/machine/typed/large-state.md": "how-to/hold-a-large-state.md",
    ROOT / "src/testing/guide.md": "how-to/test-a-service.md",
    ROOT / "src/engine/machine/service/guide.md": "how-to/write-a-raw-service.md",
    ROOT / "src/api/environment.md": "how-to/custom-storage-or-transport.md",
}
# Code is matched first, so that what looks like a link or a tag in it stays as it is.
CODE = r"^ *```.*?^ *```$|`[^`\n]*`"
LINK = r"\]\((?P<path>[^)#:\s]+)(?=[)#])"
# The generated pages quote help texts such as <enter>, which mdBook would take for HTML.
PLACEHOLDER = r"<(?P<word>\w+)>"
MARKUP = re.compile(f"{CODE}|{LINK}|{PLACEHOLDER}", re.MULTILINE | re.DOTALL)
EVENTS_PAGE = DOCS / "reference/events.md"
EVENTS_HEADER = "| Code | Severity | Meaning | Action |\n|---|---|---|---|\n"
ROUTINE_EVENTS_HEADER = "| Code | Meaning |\n|---|---|\n"


def place_in_site(file: Path) -> Path:
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    if file in OUTSIDE_PAGES:
        return Path(OUTSIDE_PAGES[file])
    return Path("source", f"{file.relative_to(ROOT)}.txt")


def destination(file: Path, pages: Path) -> Path:
    path = pages / place_in_site(file)
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def with_event_headings(page: str) -> str:
    """Turns each row of the tables of events into a section.

    The search finds sections. As a single section, the table would have the words of almost every query.
    """
    introduction, header, rows = page.partition(EVENTS_HEADER)
    if not header:
        sys.exit(f"{EVENTS_PAGE.relative_to(ROOT)}: the table of events does not start with {EVENTS_HEADER!r}")
    sections = [introduction]
    for line in rows.replace(ROUTINE_EVENTS_HEADER, "").splitlines():
        match line.strip("| ").split(" | "):
            case [code, severity, meaning, action]:
                sections.append(f"### {code}\n\n{meaning}\n\n* Severity: {severity}\n* Action: {action}\n")
            case [code, meaning]:
                sections.append(f"### {code}\n\n{meaning}\n\n* Severity: info\n* Action: None.\n")
            case _:
                sections.append(line)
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
        if file.name == "SUMMARY.md":
            # mdBook shows the contents beside each page, and makes no page of them.
            file = file.with_name("index.md")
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
    for page in [*sorted(DOCS.rglob("*.md")), *OUTSIDE_PAGES]:
        copy_page(page, book / "src")
    (book / "internals").mkdir()
    (book / "src/internals").rename(book / "internals/src")
    for folder in [".", "internals"]:
        shutil.copyfile(DOCS / folder / "book.toml", book / folder / "book.toml")
        shutil.copyfile(DOCS / "site.css", book / folder / "site.css")


if __name__ == "__main__":
    main()
