"""Runs a few kill rounds. For more, see `python -m tests.soak.kills --help`."""

import pytest

from tests.soak.kills.run import run_kill_rounds

pytestmark = pytest.mark.long


@pytest.mark.slow
def test_image_store_stays_consistent_after_daemon_kills() -> None:
    run_kill_rounds(seed=1, rounds=6)
