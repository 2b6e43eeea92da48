"""Tests of check_docs.py. Run them with `python3 -B -m unittest discover -s deploy/ci`."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import check_docs

INDEX = check_docs.INDEX


class CheckDocsTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        subprocess.run(["git", "init", "--quiet", self.root], check=True)

    def findings(self, files: dict[str, str]) -> list[str]:
        """Add the files to the test repository and check it."""
        for name, text in files.items():
            path = self.root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
        subprocess.run(["git", "-C", self.root, "add", "--force", *files], check=True)
        return [str(finding) for finding in check_docs.check(self.root)]

    def test_valid_links_are_accepted(self) -> None:
        index = (
            "# Index\n[a](a.md#setup-1) [b](#index) [c](/Makefile#L1) [d](../) [e](https://example.com/x.md)\n"
            '[f](a.md#old "title") [g][label] [h](a.md#underlined) `[i](missing.md)`\n\n[label]: a.md\n'
        )
        page = '# Setup\n## Setup\n<a id="old"></a>\n\nUnderlined\n---\n'
        self.assertEqual(self.findings({INDEX: index, "docs/a.md": page, "Makefile": ""}), [])

    def test_each_form_of_a_broken_link_is_reported(self) -> None:
        error = "broken link: docs/a.md does not exist or is not tracked by Git"
        for link in ("[a](a.md)", "![a](a.md)", "[`a`](<a.md>)", "[a]: a.md", '<img src="a.md">'):
            with self.subTest(link):
                self.assertEqual(self.findings({INDEX: f"\n{link}\n"}), [f"{INDEX}:2: {error}"])

    def test_an_undefined_link_label_is_reported(self) -> None:
        self.assertEqual(self.findings({INDEX: "[a][b]"}), [f"{INDEX}:1: broken link: the label [b] is not defined"])

    def test_an_untracked_file_is_neither_checked_nor_a_valid_target(self) -> None:
        (self.root / "notes.md").write_text("rights", encoding="utf-8")
        self.assertEqual(
            self.findings({INDEX: "[a](../notes.md)"}),
            [f"{INDEX}:1: broken link: notes.md does not exist or is not tracked by Git"],
        )

    def test_a_heading_in_a_code_block_or_comment_is_not_an_anchor(self) -> None:
        for block in ("```\n# Setup\n```", "<!--\n# Setup\n-->"):
            with self.subTest(block):
                self.assertEqual(
                    self.findings({INDEX: f"[a](#setup)\n{block}\n"}),
                    [f"{INDEX}:1: broken link: {INDEX} has no anchor #setup"],
                )

    def test_slugs_follow_the_rules_of_github(self) -> None:
        for heading, anchor in {
            "0.1.0 (d4fde9e)": "010-d4fde9e",
            "`POST /v1/streams/<name>`": "post-v1streamsname",
            "`__transaction_state__` and _emphasis_": "__transaction_state__-and-emphasis",
            "TLS &amp; [proxies](a.md): größer?": "tls--proxies-größer",
        }.items():
            self.assertEqual(check_docs.slug(heading), anchor)

    def test_a_table_column_without_a_heading_is_reported(self) -> None:
        for table, expected in {
            "| | b |\n|---|---|\n": [f"{INDEX}:1: table column 1 has no heading"],
            "| a | |\n|:--|--:|\n": [f"{INDEX}:1: table column 2 has no heading"],
            "| a |\n|---|---|\n": [f"{INDEX}:1: table column 2 has no heading"],
            "| a |\n|---|\n| `b|c` |\n": [f"{INDEX}:3: table column 2 has no heading"],
            "| `a` | b |\n|---|---|\n| | c \\| d |\n| - | - |\n": [],
        }.items():
            with self.subTest(table):
                self.assertEqual(self.findings({INDEX: table}), expected)

    def test_a_page_that_the_index_does_not_reach_is_reported(self) -> None:
        files = {
            INDEX: "[a](a.md) [decisions](decisions/) [project](../README.md)",
            "README.md": "[c](docs/c.md)",
            "docs/a.md": "[b](b.md)",
            "docs/b.md": "[a](a.md)",
            "docs/c.md": "",
            "docs/decisions/0001.md": "",
        }
        self.assertEqual(
            self.findings(files), [f"docs/c.md:1: page is not reachable from the index; link to it in {INDEX}"]
        )

    def test_a_missing_index_is_reported(self) -> None:
        self.assertEqual(
            self.findings({"docs/a.md": ""}), [f"{INDEX}:1: the index does not exist or is not tracked by Git"]
        )

    def test_a_term_is_reported_with_its_line_and_replacement(self) -> None:
        self.assertEqual(
            self.findings({INDEX: "# Alarms\n\n- A publish is under\n  way.\n\n    The _folder_ is empty.\n"}),
            [
                f'{INDEX}:1: replace "Alarms" with: alert',
                f'{INDEX}:3: replace "under way" with: in flight',
                f'{INDEX}:6: replace "folder" with: directory',
            ],
        )

    def test_code_file_names_and_standard_terms_are_exempt(self) -> None:
        text = (
            "`client\nrefused` ``a ` rights`` Troubleshooting, Connection Refused, damaged-log.md\n"
            "[a](https://example.com/rights) <!-- rights -->\n\n    rights\n\n"
            "1. Run:\n   ````\n   ```\n   rights\n   ````\n"
        )
        self.assertEqual(self.findings({INDEX: text}), [])

    def test_a_broken_reference_in_a_source_file_is_reported(self) -> None:
        text = "docs/README.md#index. https://example.com/docs/a.md\n(../docs/a.md)\ndocs/README.md#other\n"
        names = ["Makefile", "a.rs", "a.sh", "a.yaml", "a.yml"]
        errors = {2: "docs/a.md does not exist or is not tracked by Git", 3: f"{INDEX} has no anchor #other"}
        self.assertEqual(
            self.findings({INDEX: "# Index", **dict.fromkeys(names, text)}),
            [f"{name}:{line}: broken reference: {error}" for name in names for line, error in errors.items()],
        )

    def test_the_exit_code_distinguishes_findings_from_errors(self) -> None:
        for text, root, code in (("", self.root, 0), ("rights", self.root, 1), ("", self.root / "missing", 2)):
            self.findings({INDEX: text})
            result = subprocess.run([sys.executable, check_docs.__file__, root], capture_output=True, check=False)
            self.assertEqual(result.returncode, code)
