"""Tests on the simulated cluster that each revision of a stack records whether it succeeded."""

from typing import Any, NamedTuple

from msgspec.structs import replace

from common.model import Deployment, Service, Stack, Task
from manager.state.stacks.progress import describe_revision
from manager.state.tasks.specs import task_spec
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.test_stacks import plan, two_node_cluster


class RevisionOutcome(NamedTuple):
    status: str
    message: str = ""


def start_cluster() -> Simulation:
    """Return a cluster in which tasks of the image "broken" crash."""
    cluster = two_node_cluster()

    def is_broken(task: Task) -> bool:
        return task_spec(cluster.view, task).container_spec.image.startswith("broken")

    cluster.fails = is_broken
    return cluster


def deploy(cluster: Simulation, image: str, *, seconds: float = 120, **options: Any) -> None:
    deployment = Deployment(project={"services": {"web": {"image": image, "deploy": options}}})
    cluster.commit(*plan(cluster, deployment).changes)
    if seconds:
        cluster.advance(seconds)


def outcomes(cluster: Simulation) -> list[RevisionOutcome]:
    (stack,) = cluster.view.all(Stack)
    return [RevisionOutcome(revision.status, describe_revision(cluster.view, revision)) for revision in stack.revisions]


def statuses(cluster: Simulation) -> list[str]:
    return [outcome.status for outcome in outcomes(cluster)]


def test_each_revision_keeps_its_outcome() -> None:
    cluster = start_cluster()
    deploy(cluster, "app:1")
    deploy(cluster, "broken")
    deploy(cluster, "app:2", seconds=0)
    assert statuses(cluster) == ["succeeded", "failed", "deploying"]
    deploy(cluster, "app:3")
    assert statuses(cluster) == ["succeeded", "failed", "superseded", "succeeded"]
    assert outcomes(cluster)[1].message.startswith("shop_web: ")


def test_automatic_rollback_fails_the_revision_although_the_service_is_healthy() -> None:
    cluster, update_config = start_cluster(), {"failure_action": "rollback"}
    deploy(cluster, "app:1", update_config=update_config)
    deploy(cluster, "broken", update_config=update_config)
    (service,) = cluster.view.all(Service)
    assert service.update_status.state == "rollback_completed"
    assert "rolled back" in outcomes(cluster)[1].message
    deploy(cluster, "app:1", update_config=update_config)
    assert statuses(cluster) == ["succeeded", "failed", "succeeded"]


def test_crash_fails_a_revision_only_within_the_monitor_period() -> None:
    for uptime, expected in ((3, "failed"), (6, "succeeded")):
        cluster = start_cluster()
        deploy(cluster, "app:1", seconds=uptime)
        cluster.change_leader()
        cluster.fails = lambda task: True
        cluster.advance(120)
        assert statuses(cluster) == [expected]


def test_failed_revision_succeeds_when_its_service_recovers() -> None:
    cluster = start_cluster()
    deploy(cluster, "broken")
    assert statuses(cluster) == ["failed"]
    cluster.fails = lambda task: False
    cluster.advance(600)
    assert outcomes(cluster) == [RevisionOutcome("succeeded")]


def test_unschedulable_revision_reports_the_reason_and_fails_when_replaced() -> None:
    cluster = start_cluster()
    deploy(cluster, "app:1", placement={"constraints": ["node.labels.disk==ssd"]})
    (waiting,) = outcomes(cluster)
    assert (waiting.status, "no suitable node" in waiting.message) == ("deploying", True)
    deploy(cluster, "app:1")
    assert outcomes(cluster) == [RevisionOutcome("failed", waiting.message), RevisionOutcome("succeeded")]


def test_revision_of_an_earlier_release_has_no_status() -> None:
    cluster = start_cluster()
    deploy(cluster, "app:1")
    (stack,) = cluster.view.all(Stack)
    cluster.commit(PutObject(replace(stack, revisions=[replace(stack.current_revision, status="")])))
    deploy(cluster, "app:2")
    assert statuses(cluster) == ["", "succeeded"]
