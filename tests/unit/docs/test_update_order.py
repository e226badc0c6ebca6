"""Checks that the manual prints the lists that decide the update order, and which images are kept."""

from pathlib import Path

import pytest

from manager.state import kept_images, software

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


def test_manual_prints_the_other_data_stores() -> None:
    entries = ", ".join(f"`{entry}`" for entry in sorted(kept_images.OTHER_DATA_STORE_IMAGES))
    assert entries in PAGE.with_name("stack-images.md").read_text()
