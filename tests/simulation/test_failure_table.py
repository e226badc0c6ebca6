"""Runs the scenarios of the manual's failure table that use virtual time."""

from pathlib import Path

import pytest

from tests.databases.predictions.scenarios import SIMULATED_SCENARIOS
from tests.databases.predictions.table import Action, read_rows
from tests.databases.predictions.timeline import MAX_ACK_LAG, TIMER_SLACK
from tests.simulation.sole_writer_outages import lose_quorum

pytestmark = pytest.mark.long


def read_delays(name: str) -> dict[Action, int]:
    rows = [row for row in read_rows() if row.event in SIMULATED_SCENARIOS[name].events]
    return {action: delay for row in rows for each in row.predictions for action, delay in each.delays.items()}


def require_timely(observed: dict[Action, float], delays: dict[Action, int]) -> None:
    assert observed.keys() == delays.keys()
    for action, delay in delays.items():
        assert delay - MAX_ACK_LAG <= observed[action] <= delay + TIMER_SLACK, action


@pytest.mark.parametrize("name", SIMULATED_SCENARIOS)
def test_simulation_does_what_the_table_predicts(name: str, tmp_path: Path) -> None:
    require_timely(SIMULATED_SCENARIOS[name].observe(tmp_path), read_delays(name))


def test_leased_writer_stops_without_a_quorum(tmp_path: Path) -> None:
    """The simulation starts a successor after any reported exit, even without a quorum, so only the stop is compared."""
    observed = lose_quorum(tmp_path)
    delays = read_delays("leased-writer-is-cut-off")
    require_timely({Action.STOP: observed[Action.STOP]}, {Action.STOP: delays[Action.STOP]})
