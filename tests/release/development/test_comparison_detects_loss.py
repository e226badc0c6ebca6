"""Checks that the comparison with Docker fails on a release that deleted too much, and kept old images."""

import pytest

from tests.comparison.regressions import (
    COVERAGE_ERRORS,
    DATA_LOSSES,
    GUESSING_RELEASE,
    LINKING_RELEASE,
    LOSSY_RELEASE,
    SECOND_FILE_ERRORS,
    SELECTION_ERRORS,
    STALE_IMAGE,
    WHOLE_STACK_RELEASE,
)
from tests.comparison.runner import run_steps, split_steps
from tests.comparison.swarm.runner import SwarmRunner
from tests.comparison.swarm.targets import start_swarm_targets
from tests.comparison.targets import start_targets
from tests.harness.plugins import PLUGINS


def test_comparison_reports_data_that_a_release_deleted() -> None:
    with start_targets(PLUGINS / "docker-compose", LOSSY_RELEASE) as targets:
        for sequence in DATA_LOSSES:
            error = run_steps(targets, split_steps(sequence)).error

            assert error is not None, sequence
            assert error.kind.endswith("stored data"), error
            assert "True with Docker, False with Shoal" in str(error)


@pytest.mark.parametrize(
    ("release", "errors"),
    [
        (WHOLE_STACK_RELEASE, SELECTION_ERRORS),
        (GUESSING_RELEASE, SECOND_FILE_ERRORS),
        (LINKING_RELEASE, COVERAGE_ERRORS),
    ],
)
def test_comparison_reports_services_that_a_release_selected_wrongly(release: str, errors: dict[str, str]) -> None:
    with start_targets(PLUGINS / "docker-compose", release) as targets:
        for sequence, aspect in errors.items():
            error = run_steps(targets, split_steps(f"servers; {sequence}")).error

            assert error is not None, sequence
            assert error.kind == f"server: {aspect}", error


def test_comparison_reports_an_image_that_a_release_kept() -> None:
    with start_swarm_targets(LOSSY_RELEASE) as targets:
        error = run_steps(targets, split_steps(STALE_IMAGE), runner_type=SwarmRunner).error

    assert error is not None
    assert error.kind == "swarm: image", error
