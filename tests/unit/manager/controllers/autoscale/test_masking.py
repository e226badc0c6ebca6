"""Tests that autoscaling messages, which viewers can read, do not reveal the credentials in a metric URL."""

import pytest

from common.model import Autoscale, Service, ServiceSpec
from manager.controllers.autoscale.metrics import load_measurement_error
from manager.controllers.autoscale.policy import CUSTOM_METRIC, TaskLoad, recommend_replicas
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store


def make_rule(host: str) -> Autoscale:
    return Autoscale(min=1, max=5, url=f"http://ann:password@{host}/depth?token=secret", per_task=10)


@pytest.mark.parametrize(
    ("host", "details"),
    [("queue", "at 30, target 10 per task"), ("localhost", "at 30 per task, target 10")],
)
def test_scaling_reason_masks_the_url(host: str, details: str) -> None:
    recommendation = recommend_replicas(make_rule(host), 1, [TaskLoad(True, {CUSTOM_METRIC: 30})], 0, metric=30)
    assert recommendation is not None
    assert recommendation.reason == f"http://***@{host}/depth?*** {details}"


async def test_metric_error_masks_the_url_even_if_the_node_repeats_it() -> None:
    rule = make_rule("queue")
    service = Service(id="s1", spec=ServiceSpec(autoscale=rule))
    async with open_store(InMemoryConsensusLog()) as store:
        error = load_measurement_error(store.view(), service, [], {}, {"s1": f"timed out fetching {rule.url}"})
    assert error == "http://***@queue/depth?***: timed out fetching http://***@queue/depth?***"
