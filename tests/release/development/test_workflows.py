"""Runs a developer's day through Docker Compose on Docker Engine and through `shoal` on a development node, and compares the results."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.harness.compose_comparison import COMPOSE_COMMAND
from tests.harness.daemon import REPO, daemon
from tests.harness.docker_engine import docker_engine
from tests.harness.laptop import (
    DEVELOPMENT_FLAGS,
    Laptop,
    break_the_code,
    debug,
    edit_while_attached,
    set_up,
    share_a_port,
    switch_branches,
)


class Difference(NamedTuple):
    compose: object
    shoal: object
    documentation: str


KNOWN_DIFFERENCES = {
    "up -d with crashing code succeeds": Difference(True, False, "and fails if it crashes"),
    "running after a boot": Difference(
        ["shop/db", "shop/mail"], ["shop/db"], "stays stopped at boot, even with `restart: always`"
    ),
}


def develop(laptop: Laptop) -> None:
    for workflow in (set_up, edit_while_attached, debug, share_a_port, switch_branches, break_the_code):
        workflow(laptop)


def test_development_workflows_match_compose(tmp_path: Path) -> None:
    with docker_engine() as engine, daemon(*DEVELOPMENT_FLAGS, start=False) as shoald, ThreadPoolExecutor() as pool:
        compose = Laptop(engine, tmp_path / "compose", *COMPOSE_COMMAND)
        shoal = Laptop(shoald, tmp_path / "shoal", sys.executable, "-m", "shoal", "compose")
        list(pool.map(develop, (compose, shoal)))

    manual = (REPO / "docs/reference/development.md").read_text()
    for name, difference in KNOWN_DIFFERENCES.items():
        assert difference.documentation in manual
        assert (compose.results.pop(name), shoal.results.pop(name)) == (difference.compose, difference.shoal), name
    assert shoal.results == compose.results
    assert compose.results == {
        "page on [::1]": "first",
        "hot reload": "edited",
        "running after Ctrl-C": [],
        "exit code of the debugger": 0,
        "start with a taken port succeeds": False,
        "page after the failed start": "blog",
        "running on the main branch": ["shop/db", "shop/mail", "shop/web"],
        "data on the feature branch": "rows",
        "data after a boot": "rows",
        "page after the crash": "",
        "code that tests run": "exit 1",
        "running after down": ["shop/db", "shop/mail"],
    }
