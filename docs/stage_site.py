"""Collects the sources of the documentation site in build/docs, for `make docs`.

The site has the README and every file that its links reach. They keep the repository's layout, so the links work unchanged.
"""

import re
import shutil
from pathlib import Path

import yaml

from docs.generate import format_commands_page

REPO = Path(__file__).resolve().parents[1]
BUILD = REPO / "build" / "docs"
HOME = "README.md"
INDEX = "docs/README.md"
COMMANDS = "docs/reference/commands.md"

_LINK = re.compile(r"\[([^\[\]]*)\]\((?!https?://)([^)#\s]+)[^)\s]*\)")
_CODE_BLOCK = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
_TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)
_EXCLUDE_FROM_SEARCH = "---\nsearch:\n  exclude: true\n---\n"


def find_links(page: str, text: str) -> list[tuple[str, str]]:
    """Return the title of each link in a page's text, and its target's path in the repository."""
    directory = (REPO / page).parent
    links = _LINK.findall(_CODE_BLOCK.sub("", text))
    return [(title, str((directory / target).resolve().relative_to(REPO))) for title, target in links]


def find_linked_files() -> set[str]:
    found = {HOME}
    pages = [HOME]
    while pages:
        page = pages.pop()
        for _, target in find_links(page, (REPO / page).read_text()):
            if not (REPO / target).is_file():
                raise SystemExit(f"{page} links to {target}, which is not a file")
            if target not in found and target.endswith(".md"):
                pages.append(target)
            found.add(target)
    return found


def build_navigation() -> list[dict[str, object]]:
    """Turn each heading of the index into a section with the pages that it links to."""
    navigation: list[dict[str, object]] = [{"Overview": HOME}, {"Contents": INDEX}]
    for section in (REPO / INDEX).read_text().split("\n## ")[1:]:
        heading, _, text = section.partition("\n")
        navigation.append({heading: [{title: target} for title, target in find_links(INDEX, text)]})
    return [*navigation, {"All commands": COMMANDS}]


def prepare_page(page: str) -> str:
    text = _TABLE_ROW.sub(_unescape_pipes_in_code, (REPO / page).read_text())
    if page == INDEX or page.startswith("docs/internals/"):
        return _EXCLUDE_FROM_SEARCH + text
    return text


def _unescape_pipes_in_code(row: re.Match[str]) -> str:
    """GitHub needs these backslashes in a table, but Python-Markdown would show them."""
    return re.sub(r"`[^`]+`", lambda code: code[0].replace("\\|", "|"), row[0])


def stage_site() -> None:
    config = yaml.safe_load((REPO / "docs" / "site.yaml").read_text())
    source = BUILD / config["docs_dir"]
    shutil.rmtree(BUILD, ignore_errors=True)

    for name in find_linked_files():
        copy = source / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        if name.endswith(".md"):
            copy.write_text(prepare_page(name))
        else:
            shutil.copyfile(REPO / name, copy)

    (source / COMMANDS).write_text(format_commands_page())
    (BUILD / "mkdocs.yml").write_text(yaml.safe_dump({**config, "nav": build_navigation()}))


if __name__ == "__main__":
    stage_site()
