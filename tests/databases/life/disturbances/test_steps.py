"""Tests the generation of steps, without a lab."""

import pytest

from tests.databases.life.disturbances.faults import KINDS
from tests.databases.life.disturbances.runner import generate_steps, parse_steps


@pytest.mark.parametrize("servers", [1, 2, 3, 4])
def test_one_round_of_steps_has_every_kind_and_can_be_replayed(servers: int) -> None:
    expected = {name for name, kind in KINDS.items() if servers >= kind.min_servers}
    for seed in range(50):
        steps = generate_steps(seed, 24, servers)
        assert {step.kind for step in steps} == expected
        assert parse_steps("; ".join(map(str, steps))) == steps
