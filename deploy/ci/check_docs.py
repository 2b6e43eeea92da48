#!/usr/bin/env python3
"""Check the Markdown files that Git tracks, and the references to them in source files.

Reports broken relative links and anchors, table columns without a heading, pages that
docs/README.md does not reach, and terms that the manual does not use. Put a released name
such as `client refused` in a code span to exempt it from the term check.

Exits with 1 if there are findings, and with 2 if the files cannot be read.
"""

from __future__ import annotations

import argparse
import html
import posixpath
import re
import subprocess
import sys
import unicodedata
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

INDEX = "docs/README.md"
SOURCE_SUFFIXES = (".rs", ".sh", ".yml", ".yaml")

# Patterns and their replacements. A space in a pattern also matches a line break.
# Words that also have a correct use ("make", "bound", "room", "answer") are not listed.
TERMS = {
    r"rights": "permissions, ACL or authorization",
    r"(?:is|are|was|were|be)(?: not)? let in|gets? in(?=[.,;:?]|\Z)": "is authenticated",
    r"(?:is|are|was|were) away": "is unavailable, or is offline for a client",
    r"anew": "recreate or again",
    r"refus(?:e|es|ed|ing|als?)": "reject, or deny for an ACL",
    r"pass(?:es|ed|ing)? over": "skip",
    r"(?:go|goes|going|went) on(?! (?:the|an?)\b)": "continue",
    r"look(?:s|ed|ing)? (?:at|into)": "check or inspect",
    r"troubles?": "health issue",
    r"alarms?": "alert",
    r"former": "previous",
    r"what waits": "backlog",
    r"under way": "in flight",
    r"a repeat": "a duplicate or a retry",
    r"damaged": "corrupt",
    r"lost its end": "was truncated",
    r"seams?": "archive boundary",
    r"takeovers? of (?:an? |the )?partitions?": "failover",
    r"doors?": "listener",
    r"folders?": "directory",
    r"whoever|somebody": "a noun, such as an administrator or a client",
}
# TCP and MQTT 3.1.1 define this term.
STANDARD_TERMS = re.compile(r"connection\s+refused", re.IGNORECASE)

# Replaces hidden characters. It is not white space, so no phrase matches across hidden text.
HIDDEN = "\0"

FENCE = re.compile(r"[\s>]*(?:(?:[-*+]|\d+[.)])\s+)?(`{3,}(?!.*`)|~{3,})(.*)")
LIST_ITEM = re.compile(r"\s*(?:[-*+]|\d+[.)])\s")
CODE_SPAN = r"(?<![`\\])(?P<ticks>`+)(?!`)(?P<code>(?:(?!\n\s*\n).)+?)(?<!`)(?P=ticks)(?!`)"
CODE_SPAN_OR_COMMENT = re.compile(CODE_SPAN + r"|<!--.*?-->", re.DOTALL)
ATX_HEADING = re.compile(r" {0,3}#{1,6}\s+(.*?)(?:\s+#+)?\s*")
SETEXT_UNDERLINE = re.compile(r" {0,3}(?:=+|-+)\s*")
HTML_ANCHOR = re.compile(r"""<\w+\s[^>]*?\b(?:id|name)=["']([^"']+)["']""")
INLINE_LINK = re.compile(r"\]\(\s*(?:<([^>\n]*)>|((?:[^\s()]|\([^\s()]*\))+))[^)]*\)")
LINK_DEFINITION = re.compile(r"^ {0,3}\[(?!\^)([^\]\n]+)\]:[ \t]*<?([^\s>]+)", re.MULTILINE)
REFERENCE_LINK = re.compile(r"(?<![\w\\\]])\[[^\[\]]+\]\[([^\[\]]+)\]")
HTML_LINK = re.compile(r"""<\w+\s[^>]*?\b(?:href|src)=["']([^"']+)["']""")
URL_OR_FILE_NAME = re.compile(r"\w+://\S+|[\w./-]+\.md\b(?:#[\w-]+)?")
EXTERNAL = re.compile(r"[a-z][a-z0-9+.-]*:|//", re.IGNORECASE)
TABLE_DELIMITER = re.compile(r"\s*:?-+:?\s*")
SOURCE_REFERENCE = re.compile(r"(https?://[^\s\"'()]*?)?(?<![\w-])(docs/[\w./-]+\.md\b(?:#[\w-]+)?)")


@dataclass(frozen=True, order=True)
class Finding:
    path: str
    line: int
    message: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.message}"


def hide(text: str) -> str:
    """Hide text but keep its length and line breaks, so that positions stay valid."""
    return re.sub(r"[^\n]", HIDDEN, text)


def hide_matches(pattern: re.Pattern[str], text: str) -> str:
    return pattern.sub(lambda match: hide(match[0]), text)


def line_number(text: str, position: int) -> int:
    return text.count("\n", 0, position) + 1


def without_code_blocks(text: str) -> str:
    """Replace the lines of fenced and indented code blocks with empty lines."""
    lines: list[str] = []
    fence = ""
    in_list = False
    for line in text.split("\n"):
        marker = FENCE.fullmatch(line)
        is_indented = line.startswith(("    ", "\t"))
        follows_blank = not lines or not lines[-1].strip()
        if fence:
            if marker and marker[1].startswith(fence) and not marker[2].strip():
                fence = ""
            line = ""
        elif is_indented and follows_blank and not in_list:
            line = ""
        elif marker:
            fence, line = marker[1], ""
        elif LIST_ITEM.match(line):
            in_list = True
        elif follows_blank and line[:1].strip():
            in_list = False
        lines.append(line)
    return "\n".join(lines)


def slug(heading: str) -> str:
    """Return the anchor that GitHub generates for the Markdown source of a heading."""
    # Markup characters are literal in a code span, so escape them before removing the markup.
    text = re.sub(CODE_SPAN, lambda span: "".join(f"&#{ord(c)};" for c in span["code"].strip()), heading)
    text = re.sub(r"!\[[^\]]*\]\([^)]*\)|<[^>]+>", "", text)
    text = re.sub(r"\[([^\]]*)\](?:\([^)]*\)|\[[^\]]*\])", r"\1", text)
    text = re.sub(r"(?<![\w\\])(_+)(\S.*?)\1(?!\w)", r"\2", text)
    text = html.unescape(text).lower().replace(" ", "-")
    return "".join(c for c in text if c in "-_" or unicodedata.category(c)[0] in "LMN")


def table_cells(line: str) -> list[str]:
    """Split a table row. As on GitHub, an unescaped pipe also splits a code span."""
    cells = re.split(r"(?<!\\)\|", line.lstrip("> \t").rstrip().removeprefix("|"))
    return cells if cells[-1] else cells[:-1]


class Page:
    """A Markdown file. `source` omits code blocks, and `prose` also hides code spans and comments."""

    def __init__(self, path: str, text: str) -> None:
        self.path = path
        self.source = without_code_blocks(text)
        self.prose = hide_matches(CODE_SPAN_OR_COMMENT, self.source)
        self.anchors = self._find_anchors()

    def _headings(self) -> Iterator[str]:
        previous = ""
        for line, prose in zip(self.source.split("\n"), self.prose.split("\n"), strict=True):
            heading = ATX_HEADING.fullmatch(line)
            if heading and HIDDEN not in prose[: heading.start(1)]:
                yield heading[1]
            elif previous and SETEXT_UNDERLINE.fullmatch(prose):
                yield previous
            previous = "" if heading or LIST_ITEM.match(line) else line.strip()

    def _find_anchors(self) -> set[str]:
        anchors: set[str] = set()
        for heading in self._headings():
            base = anchor = slug(heading)
            duplicates = 0
            while anchor in anchors:
                duplicates += 1
                anchor = f"{base}-{duplicates}"
            anchors.add(anchor)
        return anchors | set(HTML_ANCHOR.findall(self.prose))

    def links(self) -> Iterator[tuple[int, str]]:
        """Yield the line and destination of each link or image that stays in the repository."""
        for pattern in (INLINE_LINK, LINK_DEFINITION, HTML_LINK):
            for match in pattern.finditer(self.prose):
                destination = match[match.lastindex or 0]
                if not EXTERNAL.match(destination):
                    yield line_number(self.prose, match.start()), destination

    def resolve(self, destination: str) -> tuple[str, str]:
        """Return the path from the repository root and the anchor of a link on this page."""
        path, _, anchor = destination.partition("#")
        path = unquote(path.partition("?")[0])
        path = posixpath.join(posixpath.dirname(self.path), path) if path else self.path
        return posixpath.normpath(path.lstrip("/")), unquote(anchor)


class Repository:
    """The files that Git tracks and that exist in the working tree."""

    def __init__(self, root: Path) -> None:
        self.root = root
        listing = subprocess.run(["git", "-C", root, "ls-files", "-z"], check=True, stdout=subprocess.PIPE)
        self.files = {path for path in listing.stdout.decode().split("\0") if (root / path).is_file()}
        self.directories = {parent.as_posix() for path in self.files for parent in Path(path).parents}
        self.pages = {path: Page(path, self.read(path)) for path in self.files if path.endswith(".md")}

    def read(self, path: str) -> str:
        return (self.root / path).read_text(encoding="utf-8", errors="replace")

    def page_at(self, path: str) -> Page | None:
        """Return the page that GitHub renders for a file or a directory."""
        return self.pages.get(path) or self.pages.get(posixpath.normpath(f"{path}/README.md"))

    def target_error(self, path: str, anchor: str) -> str | None:
        if path not in self.files and path not in self.directories:
            return f"{path} does not exist or is not tracked by Git"
        page = self.page_at(path)
        if anchor and page and anchor not in page.anchors:
            return f"{page.path} has no anchor #{anchor}"
        return None


def check_links(repository: Repository, page: Page) -> Iterator[Finding]:
    for line, destination in page.links():
        if error := repository.target_error(*page.resolve(destination)):
            yield Finding(page.path, line, f"broken link: {error}")
    labels = {match[1].lower() for match in LINK_DEFINITION.finditer(page.prose)}
    for match in REFERENCE_LINK.finditer(page.prose):
        if match[1].lower() not in labels:
            line = line_number(page.prose, match.start(1))
            yield Finding(page.path, line, f"broken link: the label [{match[1]}] is not defined")


def check_tables(page: Page) -> Iterator[Finding]:
    lines = page.source.split("\n")
    columns = 0
    for index, line in enumerate(lines):
        cells = table_cells(line)
        if "|" not in line:
            columns = 0
        elif columns:
            if len(cells) > columns:
                yield Finding(page.path, index + 1, f"table column {columns + 1} has no heading")
        elif index > 0 and cells and all(TABLE_DELIMITER.fullmatch(cell) for cell in cells):
            columns = len(cells)
            headings = table_cells(lines[index - 1])
            for column in range(columns):
                if column >= len(headings) or not headings[column].strip():
                    yield Finding(page.path, index, f"table column {column + 1} has no heading")


def check_terms(page: Page) -> Iterator[Finding]:
    text = page.prose
    for pattern in (INLINE_LINK, LINK_DEFINITION, HTML_LINK, URL_OR_FILE_NAME, STANDARD_TERMS):
        text = hide_matches(pattern, text)
    for term, replacement in TERMS.items():
        # A phrase can continue on the next line, but not in the next paragraph.
        words = term.replace(" ", r"(?:[ \t]+|[ \t]*\n[ \t>]*)")
        for match in re.finditer(rf"(?<![^\W_])(?:{words})(?![^\W_])", text, re.IGNORECASE):
            found = " ".join(match[0].split())
            yield Finding(page.path, line_number(text, match.start()), f'replace "{found}" with: {replacement}')


def linked_pages(repository: Repository, page: Page) -> Iterator[str]:
    for _, destination in page.links():
        path, _ = page.resolve(destination)
        if target := repository.page_at(path):
            yield target.path
        else:
            # A link to a directory without a README.md opens the list of its files.
            yield from (other for other in repository.pages if posixpath.dirname(other) == path)


def check_index(repository: Repository) -> Iterator[Finding]:
    if INDEX not in repository.pages:
        yield Finding(INDEX, 1, "the index does not exist or is not tracked by Git")
        return
    unreached = {path for path in repository.pages if path.startswith("docs/")} - {INDEX}
    pending = [INDEX]
    while pending:
        reached = unreached.intersection(linked_pages(repository, repository.pages[pending.pop()]))
        unreached -= reached
        pending.extend(reached)
    for path in unreached:
        yield Finding(path, 1, f"page is not reachable from the index; link to it in {INDEX}")


def check_source(repository: Repository, path: str) -> Iterator[Finding]:
    text = repository.read(path)
    for match in SOURCE_REFERENCE.finditer(text):
        if match[1]:  # The path is part of a URL.
            continue
        target, _, anchor = match[2].partition("#")
        if error := repository.target_error(target, anchor):
            yield Finding(path, line_number(text, match.start()), f"broken reference: {error}")


def check(root: Path) -> list[Finding]:
    """Return all findings for the Git working tree at `root`, sorted by file and line."""
    repository = Repository(root)
    findings = list(check_index(repository))
    for page in repository.pages.values():
        findings += [*check_links(repository, page), *check_tables(page), *check_terms(page)]
    for path in repository.files:
        if path.endswith(SOURCE_SUFFIXES) or posixpath.basename(path) == "Makefile":
            findings += check_source(repository, path)
    return sorted(findings)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "root",
        nargs="?",
        type=Path,
        default=Path(__file__).resolve().parents[2],
        help="root of the Git working tree (default: the one that contains this script)",
    )
    root = parser.parse_args().root
    try:
        findings = check(root)
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"check_docs.py: cannot read the tracked files of {root}: {error}", file=sys.stderr)
        return 2
    for finding in findings:
        print(finding)
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
