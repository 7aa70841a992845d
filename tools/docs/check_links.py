"""Checks that every link within the built site, and each alert's runbook link, leads to a file and an anchor of the site."""

import argparse
import re
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

RUNBOOK = re.compile(r'^ *runbook: "(?:.*/manual/)?(.*)"$', re.MULTILINE)
# A browser makes each anchor a global variable. With this one, mdBook's scripts act as if they ran in Node.js.
RESERVED_ANCHOR = "exports"


class Page(HTMLParser):
    """The anchors and the links of an HTML file."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.append(value)


def is_dead(link: str, origin: Path, site: Path, pages: dict[Path, Page]) -> bool:
    """Links to other servers are not followed, and count as alive."""
    url = urlsplit(link)
    if url.scheme or url.netloc:
        return False
    file = (origin.parent / unquote(url.path)).resolve() if url.path else origin
    if not file.is_file() or not file.is_relative_to(site):
        return True
    return bool(url.fragment) and (file not in pages or unquote(url.fragment) not in pages[file].anchors)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("site", type=Path, help="the directory of the built site")
    parser.add_argument("alerts", type=Path, help="the file of Prometheus alert rules")
    arguments = parser.parse_args()
    site: Path = arguments.site.resolve()
    pages = {file: Page(file) for file in sorted(site.rglob("*.html"))}
    runbooks: list[str] = RUNBOOK.findall(arguments.alerts.read_text(encoding="utf-8"))
    if not runbooks:
        sys.exit(f"{arguments.alerts} has no runbook links")
    for file, page in pages.items():
        if RESERVED_ANCHOR in page.anchors:
            sys.exit(f"{file.relative_to(site)}: the anchor #{RESERVED_ANCHOR} breaks the search; reword that heading")

    links = [(file.relative_to(site), file, link) for file, page in pages.items() for link in page.links]
    links += [(arguments.alerts, site / "index.html", link) for link in runbooks]
    dead = [f"{name}: dead link {link}" for name, origin, link in links if is_dead(link, origin, site, pages)]
    if dead:
        sys.exit("\n".join(dead))
    print(f"{len(links)} links in {len(pages)} pages and {len(runbooks)} alerts are alive")


if __name__ == "__main__":
    main()
