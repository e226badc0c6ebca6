"""Checks that the comparison with Docker fails on a release that deleted too much."""

from tests.comparison.regressions import DATA_LOSSES, LOSSY_RELEASE
from tests.comparison.runner import run_steps, split_steps
from tests.comparison.targets import start_targets
from tests.harness.plugins import PLUGINS


def test_comparison_reports_data_that_a_release_deleted() -> None:
    with start_targets(PLUGINS / "docker-compose", LOSSY_RELEASE) as targets:
        for sequence in DATA_LOSSES:
            error = run_steps(targets, split_steps(sequence)).error

            assert error is not None, sequence
            assert error.kind.endswith("stored data"), error
            assert "True with Docker, False with Shoal" in str(error)
