"""Tests an automatic rollback to a spec that admission no longer accepts."""

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import WebRoute
from tests.simulation.cluster import Simulation
from tests.simulation.test_canaries import running_images, spec

ROUTES = [WebRoute(host="shop.example.com")]


@pytest.mark.parametrize(
    ("stack", "reason"),
    [
        ("shop", "route shop.example.com is already in use by service 'other'"),
        ("blog", "a route or port of the previous spec is in use by a service in another stack"),
    ],
)
def test_rejected_rollback_pauses_the_update_and_keeps_healthy_tasks(stack: str, reason: str) -> None:
    cluster = Simulation()
    cluster.add_node("node0")
    first, second = (
        replace(spec(image, tasks=0, failure_action="rollback"), labels={STACK_LABEL: "shop"})
        for image in ("web:1", "web:2")
    )
    cluster.create("web", replace(first, web=ROUTES))
    cluster.advance(30)
    healthy = {task.id for task in cluster.running("web")}
    cluster.rejects = lambda task: task.service_id == "web" and task.spec_version.index == 2
    cluster.respecify("web", second)
    cluster.create("other", replace(first, name="other", labels={STACK_LABEL: stack}, web=ROUTES))
    cluster.advance(30)

    service = cluster.service("web")
    assert service.spec == second
    assert service.update_status is not None
    assert service.update_status.state == "paused"
    assert f"; cannot roll back: {reason}" in service.update_status.message
    assert running_images(cluster) == ["web:1"] * 3
    assert {task.id for task in cluster.running("web")} == healthy
