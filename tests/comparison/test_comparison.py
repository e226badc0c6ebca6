"""Runs a few fixed seeds with Debian's Docker Compose. `make test-compose` runs fresh ones with the newest."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.comparison.differences import DIFFERENCES_BY_NAME
from tests.comparison.generate import generate_steps
from tests.comparison.regressions import COVERAGE_ERRORS, DATA_LOSSES, SECOND_FILE_ERRORS, SELECTION_ERRORS, STALE_IMAGE
from tests.comparison.runner import run_steps, split_steps
from tests.comparison.swarm.generate import generate_swarm_steps
from tests.comparison.swarm.runner import SwarmRunner
from tests.comparison.swarm.targets import start_swarm_targets
from tests.comparison.targets import start_targets
from tests.harness.daemon import REPO
from tests.harness.plugins import PLUGINS

pytestmark = pytest.mark.long

SEEDS = (3, 4, 7)
LENGTH = 20
DEVELOPMENT_SEQUENCE = (
    "edit share web db network_mode; edit bridge db; edit restart web unless-stopped; compose up -d; write; "
    "halt web start; halt web; edit share web db volumes_from; compose up -d; halt db restart"
)
DROPPED_MOUNT_SEQUENCE = (
    "servers; edit mount web /state shared; compose up -d; write; edit unmount web /state; compose up -d; "
    "volume rm shared"
)
SHARED_DEPENDENCY_SEQUENCE = (
    "servers; edit include db; edit depend web db; edit mount db /state data; compose up -d; write; "
    "compose -f compose.monitoring.yaml up -d; compose -f compose.monitoring.yaml down -v; compose up -d"
)
SWARM_SEED = 4
SWARM_LENGTH = 14


@pytest.mark.parametrize("name", DIFFERENCES_BY_NAME)
def test_accepted_difference_is_in_the_manual(name: str) -> None:
    difference = DIFFERENCES_BY_NAME[name]
    assert difference.sentence in (REPO / "docs/reference" / difference.page).read_text()


def test_sequences_match_compose_on_docker() -> None:
    sequences = [generate_steps(seed, LENGTH) for seed in SEEDS] + [*map(split_steps, DATA_LOSSES)]
    sequences += [split_steps(f"servers; {steps}") for steps in SELECTION_ERRORS | SECOND_FILE_ERRORS | COVERAGE_ERRORS]
    sequences += map(split_steps, (DEVELOPMENT_SEQUENCE, DROPPED_MOUNT_SEQUENCE, SHARED_DEPENDENCY_SEQUENCE))
    with start_targets(PLUGINS / "docker-compose") as targets, ThreadPoolExecutor(len(sequences)) as pool:
        outcomes = list(pool.map(partial(run_steps, targets), sequences))

    failures = [outcome.describe_failure() for outcome in outcomes if outcome.error]
    assert not failures, "\n".join(failures)
    assert all(outcome.counts["compared: visible data"] for outcome in outcomes)


def test_sequences_match_docker_swarm() -> None:
    sequences = [generate_swarm_steps(SWARM_SEED, SWARM_LENGTH), split_steps(STALE_IMAGE)]
    with start_swarm_targets() as targets, ThreadPoolExecutor() as pool:
        outcomes = list(pool.map(partial(run_steps, targets, runner_type=SwarmRunner), sequences))

    failures = [outcome.describe_failure() for outcome in outcomes if outcome.error]
    assert not failures, "\n".join(failures)
    assert all(outcome.counts["compared: image"] for outcome in outcomes)
