"""Writes the input of the site's generator into the folder that its argument names. Run it in the root folder.

The site has docs/README.md and every file that its links reach. The headings and links of that index are the navigation.
Two comments, which a reader of the repository does not see, become tabs:

    <!-- tabs -->             up to <!-- end of tabs -->, each line such as **Python** begins a tab
    <!-- examples: TEXT -->   each link of the next paragraph becomes a tab, with the first code block that contains TEXT
                              below the linked heading. So a guide shows the examples of the SDKs without a copy
"""

import json
import posixpath
import re
import shutil
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).parent
INDEX = "docs/README.md"
IMAGES = (".png", ".svg", ".webp")

# For the README of each SDK, its language and the first page of its reference.
REFERENCES = {
    "sdks/python/README.md": ("Python", "api/python/codeq.html"),
    "sdks/typescript/README.md": ("TypeScript", "api/typescript/modules/index.html"),
    "sdks/go/README.md": ("Go", "go-api.md"),
    "sdks/java/README.md": ("Java", "api/java/index.html"),
    "crates/client/README.md": ("Rust", "api/rust/codeq_client/index.html"),
}

FENCE = re.compile(r"(^ *```.*?^ *```$)", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\[(?P<text>[^\[\]]+)\]\((?P<file>[\w./-]+)(?P<anchor>#[\w-]+)?\)")
CODE_OR_LINK = re.compile(r"`[^`]*`|" + LINK.pattern)
# The tables of routes and of settings, which have six columns.
WIDE_TABLE = re.compile(r"^\| \w+ \| description \|(?:[^|\n]+\|){4}\n(?:\|.*\n)+", re.MULTILINE)

Navigation = list[dict[str, list[dict[str, str]]]]


def read(path: str | Path) -> str:
    """Returns the text of a file."""
    return Path(path).read_text(encoding="utf-8")


def resolve(page: str, file: str) -> str:
    """Returns the path in the repository to which a link of `page` leads."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), file))


def place(path: str) -> str:
    """Returns the path of a file of the repository in the generator's input."""
    if path == "README.md":
        return "overview.md"
    if path.endswith((".md", *IMAGES)):
        return path.removeprefix("docs/").replace("README.md", "index.md")
    return f"source/{path.lstrip('.')}.md"


def relative(page: str, target: str) -> str:
    """Returns the link from a page of the repository to a path of the site."""
    return posixpath.relpath(target, posixpath.dirname(place(page)) or ".")


def in_prose(text: str, change: Callable[[str], str]) -> str:
    """Applies `change` to the parts between code blocks."""
    return "".join(part if number % 2 else change(part) for number, part in enumerate(FENCE.split(text)))


def example(text: str, anchor: str, wanted: str) -> str:
    """Returns the first code block with `wanted`, in any letter case, in the section of a heading."""
    current = ""
    for number, part in enumerate(FENCE.split(text)):
        if number % 2 == 0:
            for heading in re.findall(r"^#+ (.+)$", part, re.MULTILINE):
                current = "#" + re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
        elif current == anchor and wanted in part.lower():
            return str(part)
    raise LookupError(f"no code block below {anchor} contains {wanted!r}")


def with_tabs(page: str, text: str) -> str:
    """Replaces both kinds of comments by tabs."""

    def tab(title: str, body: str) -> str:
        return f'=== "{title}"\n\n{textwrap.indent(body.strip(), "    ")}\n\n'

    def written(group: re.Match[str]) -> str:
        before, *parts = re.split(r"^\*\*([\w ]+)\*\*$", group[1], flags=re.MULTILINE)
        return str(before) + "".join(map(tab, parts[::2], parts[1::2], strict=True))

    def linked(group: re.Match[str]) -> str:
        tabs = []
        for language, file, anchor in LINK.findall(group[2]):
            code = example(read(resolve(page, file)), anchor, group[1])
            tabs.append(tab(language, f"{code}\n\n[More in the {language} SDK]({file}{anchor})"))
        return "".join(tabs)

    text = re.sub(r"^<!-- tabs -->\n(.*?)^<!-- end of tabs -->\n", written, text, flags=re.MULTILINE | re.DOTALL)
    return re.sub(r"^<!-- examples: (.+) -->\n((?:.+\n)+)", linked, text, flags=re.MULTILINE)


def rows_as_sections(table: re.Match[str]) -> str:
    """Gives each row of a table a heading, so that it fits a narrow screen and the search leads to it."""
    columns, _, *rows = ([cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in table[0].splitlines())
    text = ""
    for name, description, *cells in rows:
        facts = [f"- **{column.capitalize()}:** {cell}\n" for column, cell in zip(columns[2:], cells, strict=True) if cell]
        text += f"### {name}\n\n{description}\n\n{''.join(facts)}\n"
    return text


def convert(page: str, text: str) -> tuple[str, set[str]]:
    """Returns a page in the generator's Markdown, and the files to which it links."""
    reached = set()

    def link(match: re.Match[str]) -> str:
        if not match["file"]:
            # The generator keeps the backslash with which a table escapes a bar in code.
            return match[0].replace("\\|", "|")
        target = resolve(page, match["file"])
        if Path(target).is_dir():
            target += "/README.md"
            if not Path(target).exists():
                return match["text"]
        reached.add(target)
        return f"[{match['text']}]({relative(page, place(target))}{match['anchor'] or ''})"

    text = in_prose(text, lambda prose: re.sub(r"^<!-- run: .*\n", "", prose, flags=re.MULTILINE))
    text = WIDE_TABLE.sub(rows_as_sections, with_tabs(page, text))
    text = re.sub(r"^( *```\w+) file=(\S+)$", r'\1 title="\2"', text, flags=re.MULTILINE)
    text = re.sub(r"^( *```rust),.*$", r"\1", text, flags=re.MULTILINE)
    return in_prose(text, lambda prose: CODE_OR_LINK.sub(link, prose)), reached


def navigation(index: str) -> Navigation:
    """Returns a section for each heading of the index, with the pages that it is the first to name."""
    seen = set()
    sections = []
    parts = ["Start", *re.split(r"^## (.+)$", index, flags=re.MULTILINE)]
    for heading, body in zip(parts[::2], parts[1::2], strict=True):
        pages = []
        for path in [INDEX, *(resolve(INDEX, link["file"]) for link in LINK.finditer(body) if not link["anchor"])]:
            if path.endswith(".md") and path not in seen:
                seen.add(path)
                pages.append({read(path).partition("\n")[0].removeprefix("# ").replace("`", ""): place(path)})
        sections.append({heading: pages})
    return sections


def go_reference(printed: str) -> str:
    """Turns the output of `go doc -all` into a page with a heading for each package, type and function."""
    page = "# Go API\n"
    declaration = r"^(package .*|(?:func|type|const|var) (?:.*[({]\n(?:(?:\t.*)?\n)*[)}].*|.*))\n"
    parts = re.split(declaration, re.sub(r"^[A-Z]+\n", "", printed, flags=re.MULTILINE), flags=re.MULTILINE)
    for code, comment in zip(parts[1::2], parts[2::2], strict=True):
        if named := re.match(r"(package|type|func) (?:\((?:\w+ )?\*?(\w+).*?\) )?(\w+)", code):
            kind, receiver, name = named.groups()
            page += f"\n### {receiver}.{name}\n" if receiver else f"\n{'##' if kind == 'package' else '###'} {kind} {name}\n"
        text = re.sub(r"^# ", "### ", textwrap.dedent(comment), flags=re.MULTILINE)
        page += f"\n```go\n{code}\n```\n\n{text}"
    return page


def main(stage: Path) -> None:
    """Writes the pages and the settings. Exits with an error if no link reaches a page of docs/."""
    docs = stage / "docs"
    references = REFERENCES if (stage / "go.txt").exists() else {}
    pending, done = {INDEX}, set()
    while pending:
        path = pending.pop()
        done.add(path)
        file = docs / place(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        if path.endswith(IMAGES):
            shutil.copy(path, file)
            continue
        if path.endswith(".md"):
            text, reached = convert(path, read(path))
            pending |= reached - done
        else:
            text = f"---\nsearch: {{exclude: true}}\n---\n# {path}\n\n````{Path(path).suffix[1:]}\n{read(path)}\n````\n"
        if path in references:
            text = text.replace("\n", f"\n\n[API reference]({relative(path, references[path][1])})\n", 1)
        file.write_text(text, encoding="utf-8")
    if missing := {str(path) for path in Path("docs").rglob("*.md")} - done:
        sys.exit(f"no link leads to {', '.join(sorted(missing))}; add it to {INDEX}")

    sections = navigation(read(INDEX))
    if references:
        (docs / "go-api.md").write_text(go_reference(read(stage / "go.txt")), encoding="utf-8")
    for pages in (pages for section in sections for pages in section.values()):
        listed = [file for page in pages for file in page.values()]
        pages.extend({f"{language} API": first} for readme, (language, first) in references.items() if place(readme) in listed)
    shutil.copy(HERE / "site.css", docs)
    (stage / "mkdocs.yml").write_text(f"{read(HERE / 'mkdocs.yml')}nav: {json.dumps(sections)}\n", encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
