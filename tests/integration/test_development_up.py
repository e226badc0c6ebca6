"""Tests the parts of a development node's `shoal up` that need real processes. tests/release/development compares it with Compose."""

import sys
from pathlib import Path

from tests.harness.daemon import daemon
from tests.harness.laptop import DEVELOPMENT_FLAGS, Laptop, debug, edit_while_attached, set_up


def test_interrupt_stops_the_project_and_frees_its_port_for_a_debugger(tmp_path: Path) -> None:
    with daemon(*DEVELOPMENT_FLAGS, start=False) as shoald:
        laptop = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
        for workflow in (set_up, edit_while_attached, debug):
            workflow(laptop)

    assert laptop.results == {
        "page on [::1]": "first",
        "hot reload": "edited",
        "running after Ctrl-C": [],
        "exit code of the debugger": 0,
    }
