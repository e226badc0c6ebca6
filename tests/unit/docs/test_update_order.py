"""Checks that the manual prints the lists that decide the update order."""

from pathlib import Path

import pytest

from common.specs import known_software as software

PAGE = Path(__file__).parents[3] / "docs/reference/updates.md"
LISTS = {
    "Images": software.DATA_STORE_IMAGES,
    "Ports": software.DATA_STORE_PORTS,
    "Proxy words": software.PROXY_WORDS,
    "Worker commands": software.WORKER_COMMANDS,
    "Scheduler commands": software.SCHEDULER_COMMANDS,
    "Server words": software.SERVER_WORDS,
}


@pytest.mark.parametrize("name", LISTS)
def test_manual_prints_the_whole_list(name: str) -> None:
    entries = ", ".join(f"`{entry}`" for entry in sorted(LISTS[name]))
    assert f"| {name} | {entries} |" in PAGE.read_text().splitlines()
