"""Runs each scenario of the manual's failure table on a cluster of its own."""

from collections import Counter
from pathlib import Path

import pytest

from tests.databases.life.disturbances.outages import Outages
from tests.databases.life.disturbances.runner import running_application
from tests.databases.life.disturbances.site import disturbed_site
from tests.databases.predictions.scenarios import SCENARIOS
from tests.databases.predictions.table import read_rows
from tests.databases.predictions.timeline import Timeline
from tests.databases.row_cluster import keep_logs_on_failure


@pytest.mark.parametrize("name", SCENARIOS)
def test_cluster_does_what_the_table_predicts(name: str) -> None:
    scenario = SCENARIOS[name]
    rows = {row.event: row for row in read_rows()}
    predictions = [prediction for event in scenario.events for prediction in rows[event].predictions]

    with (
        disturbed_site(scenario.topology, Path("/var/tmp"), copies=scenario.copies, has_nat=False) as site,
        keep_logs_on_failure(site.lab),
        running_application(site, Counter()) as oracle,
    ):
        site.start_cache()
        if scenario.has_slow_starts:
            site.block_starts()

        with oracle.checking_step() if scenario.checks_return else oracle.recording() as samples:
            timeline = Timeline(site, samples, oracle.powered_off)
            with scenario.fail(Outages(site, oracle), site):
                timeline.check_failure(predictions, scenario.min_duration)

        if scenario.checks_return:
            timeline.check_survival(predictions)
