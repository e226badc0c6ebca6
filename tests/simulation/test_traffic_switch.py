"""Tests which task a route prefers while a service is updated."""

import pytest

from manager.dispatcher.endpoints import build_service_endpoint
from tests.simulation.test_bad_releases import SHAPES, Site


def ready_tasks(site: Site) -> dict[str, bool]:
    """Return whether each ready task is preferred, by ID."""
    endpoint = build_service_endpoint(site.view, f"{site.named().id}/ingress")
    assert endpoint is not None
    return {backend.task_id: backend.preferred for backend in endpoint.backends if backend.ready}


@pytest.mark.parametrize("replicas", [1, 2])
def test_only_a_single_replica_prefers_its_new_task_during_the_trial(replicas: int) -> None:
    site = Site()
    site.deploy("good", SHAPES["route"], replicas=replicas)
    old = dict.fromkeys(ready_tasks(site), False)

    site.deploy("crash-after-listening", SHAPES["route"], 1, replicas=replicas)
    (new,) = ready_tasks(site).keys() - old.keys()
    assert ready_tasks(site) == old | {new: replicas == 1}

    site.run(30)
    assert ready_tasks(site) == old
