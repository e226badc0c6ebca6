"""Runs a short chaos test. For longer runs, see `python -m tests.soak.chaos --help`."""

from pathlib import Path

import pytest

from tests.soak.chaos.run import run_chaos

pytestmark = pytest.mark.long


@pytest.mark.slow
def test_invariants_hold_in_short_chaos_run(tmp_path: Path) -> None:
    run_chaos(1, 35, tmp_path / "logs")
