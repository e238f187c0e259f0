"""Lets MkDocs build the site from Markdown files that are written for GitHub.

Each page keeps its path in the repository, so the same relative links work in both places.
"""

import logging
import posixpath
import re
from pathlib import Path

from markdown_it import MarkdownIt
from mkdocs.structure.files import File
from mkdocs.utils import get_relative_url

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
MERMAID = "mermaid.tiny.js"

RELATIVE_LINK = re.compile(r"(?<=\]\()[^\s:#)]+(?=[#)])")
# A generated reference replaces this comment and the rest of its page.
GENERATED = re.compile(r"<!-- generated: (\S+) -->.*", re.DOTALL)
CHINESE = r"[\u3000-\u9fff\uff00-\uffef]"

log = logging.getLogger("mkdocs.hooks")


def on_files(files, config):
    def add(path, directory):
        files.append(File(str(path), str(directory), config.site_dir, config.use_directory_urls))

    for pattern in config.extra["sources"]:
        for path in sorted(ROOT.glob(pattern)):
            add(path.relative_to(ROOT), ROOT)
    add(MERMAID, HERE / ".venv/node_modules/@mermaid-js/tiny/dist")


def on_page_markdown(markdown, page, config, files):
    def resolve(link):
        """Points a link to the repository if its target is not part of the site."""
        path = posixpath.normpath(posixpath.join(posixpath.dirname(page.file.src_uri), link[0]))
        if path in files.src_uris:
            return link[0]
        if not (ROOT / path).exists():
            log.warning("%s links to %s, which does not exist", page.file.src_uri, link[0])
        return config.extra["source_url"] + path

    # The README of a package has absolute links, which also work on a registry.
    root = "../" * page.file.src_uri.count("/")
    markdown = markdown.replace("](" + config.extra["source_url"], "](" + root)

    markdown = RELATIVE_LINK.sub(resolve, indent_lists(markdown))
    return GENERATED.sub(lambda marker: (HERE / "generated" / marker[1]).read_text("utf-8"), markdown)


def indent_lists(markdown):
    """Gives lists the four-space indentation and the blank lines that Python-Markdown requires."""
    lines = markdown.split("\n")
    block_starts = set()
    for token in MarkdownIt().disable("inline").parse(markdown):
        if token.type != "list_item_open":
            continue
        start, end = token.map
        block_starts.add(start)
        marker = f"{token.info}{token.markup} "
        for i in range(start + 1, end):
            lines[i] = " " * (4 - len(marker)) + lines[i]
    for i in block_starts:
        lines[i] = "\n" + lines[i]
    return "\n".join(lines)


def on_page_content(html, page, **_):
    if 'class="mermaid"' in html:
        # Without this copy, the theme would load Mermaid from another site.
        html += f'<script src="{get_relative_url(MERMAID, page.url)}"></script>'
    # In a table, GitHub needs an escape for a pipe even within code. Python-Markdown keeps the backslash.
    html = re.sub("<td.*?</td>", lambda cell: cell[0].replace(r"\|", "|"), html)
    # Browsers show a line break as a space, which does not belong in a Chinese sentence.
    return re.sub(f"(?<={CHINESE})\n *(?={CHINESE})", "", html)


def on_post_page(html, page, **_):
    if page.file.src_uri.endswith(".zh-CN.md"):
        # The language selects the Simplified Chinese forms of the characters.
        return html.replace('<html lang="en"', '<html lang="zh-CN"', 1)
    return html
