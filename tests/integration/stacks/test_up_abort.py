"""Tests which exit ends `shoal up --abort-on-container-exit SERVICE`."""

import sys
from pathlib import Path

import pytest

from tests.harness.daemon import daemon
from tests.harness.laptop import BUSYBOX, DEVELOPMENT_FLAGS, Laptop


@pytest.mark.parametrize("flags", [(), DEVELOPMENT_FLAGS], ids=["server", "development node"])
def test_abort_waits_for_the_named_service_after_its_migration(flags: tuple[str, ...], tmp_path: Path) -> None:
    with daemon(*flags, start=False) as shoald:
        node = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
        node.install()

        def run_tests(project: str, option: str, *, migration_code: int, test_code: int) -> tuple[int, bool]:
            """Return the exit code of `up`, and whether the tests ran to their end."""
            services = {
                "db": {**BUSYBOX, "command": "sleep 999"},
                "migrate": {**BUSYBOX, "command": f"sh -c 'exit {migration_code}'", "depends_on": ["db"]},
                "test": {
                    **BUSYBOX,
                    "command": f"sh -c 'sleep 2; echo tested; exit {test_code}'",
                    "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
                },
            }
            node.check_out(project, services)
            with node.terminal(project, "up", option, "test") as up:
                output = up.communicate(timeout=120)[0]
            return up.returncode, "tested" in output

        for _ in ("first run", "after an earlier exit"):
            assert run_tests("failing", "--abort-on-container-exit", migration_code=0, test_code=3) == (3, True)
        assert run_tests("passing", "--abort-on-container-failure", migration_code=0, test_code=0) == (0, True)
        assert run_tests("unmigrated", "--abort-on-container-exit", migration_code=4, test_code=0) == (4, False)
