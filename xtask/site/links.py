"""Checks the links, anchors and images of the site in the folder that its argument names.

It follows no link to another host. Of the references in api/, which other tools write, it checks only the links into them.
"""

import sys
from functools import cache
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors and the links of an HTML file."""

    def __init__(self, file: Path) -> None:
        """Reads the file."""
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Collects the anchor and the link of an element."""
        self.anchors.update(value for name, value in attrs if value and name == "id")
        self.links.update(value for name, value in attrs if value and name in ("href", "src"))


def broken(site: Path) -> list[str]:
    """Returns a line for each link whose file or anchor does not exist."""
    site = site.resolve()
    page = cache(Page)
    lines = []
    for file in sorted({site / "index.html", *site.rglob("*.html")}):
        # The links of the error page depend on the address of the site.
        if file.relative_to(site).parts[0] in ("api", "404.html"):
            continue
        for link in sorted(page(file).links):
            url = urlsplit(link)
            if url.scheme or url.netloc:
                continue
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            if target.is_dir():
                target /= "index.html"
            exists = target.is_relative_to(site) and target.exists()
            if not exists or (url.fragment and unquote(url.fragment) not in page(target).anchors):
                lines.append(f"{file.relative_to(site)}: {link} does not exist")
    return lines


if __name__ == "__main__":
    sys.exit("\n".join(broken(Path(sys.argv[1]))) or None)
