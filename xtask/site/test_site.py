"""Tests the conversion of pages and the check of links. Run it in the root folder."""

import tempfile
import unittest
from pathlib import Path

import links
import pages


class SiteTest(unittest.TestCase):
    """Needs neither the generator nor a built site."""

    def test_links_follow_their_pages(self) -> None:
        """Links lead to the places of their files, and code stays as it is."""
        code = "`Await[T](ctx)`\n```go\nAwait[T](ctx)\n```\n"
        text, reached = pages.convert("docs/use/a.md", "[`a`](../../README.md#b) " + code)
        self.assertEqual((text, reached), ("[`a`](../overview.md#b) " + code, {"README.md"}))

    def test_tabs(self) -> None:
        """Each bold line begins a tab, and the text after the group is outside."""
        text, _ = pages.convert("docs/a.md", "<!-- tabs -->\n**Go**\n\na\n\n**Java**\nb\n<!-- end of tabs -->\nc")
        self.assertEqual(text, '=== "Go"\n\n    a\n\n=== "Java"\n\n    b\n\nc')

    def test_an_example_comes_from_its_section(self) -> None:
        """A block below another heading does not replace a missing one."""
        text = "## A, b\n```py\n# one\n```\n```py\nTwo\n```\n## C\n```py\nthree\n```\n"
        self.assertEqual(pages.example(text, "#a-b", "two"), "```py\nTwo\n```")
        self.assertRaises(LookupError, pages.example, text, "#a-b", "three")

    def test_broken_links_are_found(self) -> None:
        """A missing anchor and a missing file are reported, and nothing else."""
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "index.html").write_text('<a id="a" href=".#a"><a href="#b"><img src="c"><a href="https://example.com">')
            self.assertEqual(links.broken(Path(folder)), ["index.html: #b does not exist", "index.html: c does not exist"])
