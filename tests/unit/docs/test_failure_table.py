"""Checks that the lab or a simulation can verify everything that the manual's failure table predicts."""

import re

from tests.databases.predictions.scenarios import (
    SCENARIOS,
    SIMULATED_SCENARIOS,
    THREE_MANAGERS,
    TWO_SERVERS,
    TWO_WORKERS,
)
from tests.databases.predictions.table import DURATION, read_rows

ALL_SCENARIOS = SCENARIOS | SIMULATED_SCENARIOS
CLUSTER_SHAPES = {
    "Two or more servers": {TWO_SERVERS, TWO_WORKERS, THREE_MANAGERS},
    "One manager": {TWO_SERVERS, TWO_WORKERS},
    "Two servers": {TWO_SERVERS},
    "One manager, several workers": {TWO_WORKERS},
    "Fewer managers": {TWO_SERVERS, TWO_WORKERS},
    "Three managers": {THREE_MANAGERS},
}


def test_every_row_has_a_scenario() -> None:
    verified = {event for scenario in ALL_SCENARIOS.values() for event in scenario.events}
    assert sorted(row.event for row in read_rows()) == sorted(verified)


def test_scenarios_use_the_cluster_shape_of_their_rows() -> None:
    clusters = {row.event: row.cluster for row in read_rows()}
    for name, scenario in ALL_SCENARIOS.items():
        for event in scenario.events:
            assert scenario.topology in CLUSTER_SHAPES[clusters[event]], name


def test_every_time_belongs_to_an_action_that_the_lab_observes() -> None:
    for row in read_rows():
        for prediction in row.predictions:
            assert len(re.findall(DURATION, prediction.text)) == len(prediction.delays), prediction.text
