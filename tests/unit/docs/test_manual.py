"""Checks that the manual's links resolve, its generated pages are up to date, and every page is reachable from the README."""

import re
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from urllib.parse import unquote

import click
import pytest

from cli.catalog import ROOT, CommandEntry, load_command
from cli.main import shoal
from docs.generate import format_commands_page, pages
from docs.stage_site import find_linked_files
from shoal.settings import build_parser
from tests.harness.markdown import find_anchors, remove_code_blocks

REPO = Path(__file__).parents[3]
PAGES = [*REPO.glob("*.md"), *REPO.glob("docs/**/*.md")]
SOURCES = ("shoal", "manager", "worker", "common", "cli")
LINK = re.compile(r"\]\((?!https?://)([^)#\s]*)(#[^)\s]*)?\)")


@cache
def _anchors(page: Path) -> set[str]:
    return find_anchors(page.read_text())


def _links(page: Path) -> list[tuple[Path, str]]:
    """Return (file, anchor) for each link within the project."""
    found = LINK.findall(remove_code_blocks(page.read_text()))
    return [((page.parent / unquote(path)).resolve() if path else page, anchor) for path, anchor in found]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(REPO)))
def test_every_link_resolves(page: Path) -> None:
    for target, anchor in _links(page):
        assert target.exists(), f"{target} does not exist"
        if anchor:
            assert anchor in _anchors(target), f"{target.name} has no {anchor}"


def test_every_page_is_reachable_from_the_readme() -> None:
    assert set(PAGES) - {REPO / name for name in find_linked_files()} == set()


def test_every_page_of_the_manual_is_in_the_index() -> None:
    """The index is also the site's navigation."""
    index = REPO / "docs" / "README.md"
    manual = {page for page in REPO.glob("docs/**/*.md") if page.parent.name != "internals"}
    assert manual - {target for target, _ in _links(index)} == {index}


def test_generated_pages_are_up_to_date() -> None:
    for name, text in pages().items():
        assert (REPO / "docs" / "reference" / name).read_text() == text, f"{name}: run python docs/generate.py"


def test_troubleshooting_messages_exist_in_the_code() -> None:
    """In a documented message, … stands for an interpolated value."""
    page = (REPO / "docs" / "troubleshooting.md").read_text()
    files = [path.read_text() for folder in SOURCES for path in (REPO / folder).rglob("*.py")]
    code = re.sub(r"""["']\s*\n\s*f?["']""", "", "\n".join(files))  # joins string literals that span lines
    told = re.findall(r"^\| `([^`]+)`(?: in the log)? \|", page, re.MULTILINE)
    patterns = {text: "[^\n]*?".join(map(re.escape, text.strip("… ").split("…"))) for text in told}
    assert len(told) > 20
    assert [text for text, pattern in patterns.items() if not re.search(pattern, code)] == []


def test_every_flag_and_setting_is_documented() -> None:
    commands = format_commands_page()
    settings = (REPO / "docs" / "reference" / "settings.md").read_text()
    assert [flag for flag in re.findall(r"--[a-z0-9-]+", build_parser().format_help()) if flag not in settings] == []
    sections = dict(re.findall(r"^###? (.+)\n((?:(?!^##).*\n)*)", commands, re.MULTILINE))
    for path, command in [("shoal", shoal), *_commands(ROOT, "shoal")]:
        section = sections.get(path) or next(text for text in sections.values() if f"Short: `{path}`." in text)
        sources = ["Output flags", *(f"shoal {name}" for name in re.findall(r"As in \[(.+?)\]", section))]
        described = section + "".join(sections[title] for title in sources)
        for option in command.params:
            if isinstance(option, click.Option) and not option.hidden:
                assert max(option.opts, key=len) in section, path
                assert [name for name in option.opts if name not in described] == [], path


def test_every_guide_with_code_has_a_test() -> None:
    sources = "".join(path.read_text() for path in (REPO / "tests").rglob("test_manual*.py"))
    followed = set(re.findall(r'Reader\(\w+, "docs/guides/([\w-]+\.md)".*\) as reader:', sources))
    followed.add("move-server.md")  # tests/harness/server_move.py follows it for a test and a benchmark
    followed.add("dashboard.md")  # tests/dashboard/test_first_site.py follows it in a browser
    assert followed == {path.name for path in (REPO / "docs" / "guides").glob("*.md") if "```" in path.read_text()}


def _commands(table: Mapping[str, CommandEntry], path: str) -> Iterator[tuple[str, click.Command]]:
    """Yield every command except aliases."""
    for name, entry in table.items():
        if isinstance(entry.target, dict):
            yield from _commands(entry.target, f"{path} {name}")
        elif entry.section:
            yield f"{path} {name}", load_command(entry)
