"""Tests the messages that explain why no node is suitable for a task."""

import pytest
from msgspec.structs import replace

from common.model import NetworkAttachment, Node, Task, TaskSpec
from common.model.node import EngineDescription, NodeDescription, NodeResources, NodeStatus
from common.model.service import ContainerSpec, Placement, Reservation, ResourceRequirements
from common.model.shared import Platform
from manager.scheduling.scheduler.filters import NodeFilterPipeline, node_filters_for_task
from manager.scheduling.scheduler.usage import NodeLoad

GB = 1 << 30


def load(name: str, cpus: int, memory: int, state: str = "ready") -> NodeLoad:
    resources = NodeResources(nano_cpus=cpus * 10**9, memory_bytes=memory * GB)
    platform = Platform(architecture="x86_64", os="linux")
    description = NodeDescription(resources=resources, platform=platform, engine=EngineDescription())
    return NodeLoad(Node(id=name, description=description, status=NodeStatus(state=state)))


@pytest.mark.parametrize(
    ("reserved", "placement", "reason"),
    [
        (Reservation(memory_bytes=900 * GB), None, "insufficient memory: 900GiB requested, at most 22GiB available"),
        (
            Reservation(nano_cpus=5 * 10**8, memory_bytes=30 * GB),
            None,
            "insufficient memory: 30GiB requested, at most 22GiB available",
        ),
        (
            Reservation(nano_cpus=64 * 10**9, memory_bytes=64 * GB),
            None,
            "insufficient CPUs: 64 requested, at most 16 available; insufficient memory: 64GiB requested, at most 22GiB available",
        ),
        (
            Reservation(nano_cpus=8 * 10**9, memory_bytes=16 * GB),
            None,
            "no single node has all requested resources available: CPUs 8, memory 16GiB",
        ),
        (
            Reservation(memory_bytes=900 * GB),
            Placement(constraints=["node.id == a", "node.role==worker"]),
            "insufficient memory: 900GiB requested, at most 22GiB available; constraint node.id == a not satisfied on 1 node",
        ),
        (
            None,
            Placement(constraints=["node.id != a", "node.id != b"]),
            "no node satisfies node.id != a and node.id != b",
        ),
        (
            None,
            Placement(platforms=[Platform(architecture="aarch64", os="linux")]),
            "unsupported platform linux/amd64 on 2 nodes: the image requires linux/arm64",
        ),
    ],
)
def test_each_filter_explains_itself(reserved: Reservation | None, placement: Placement | None, reason: str) -> None:
    resources = ResourceRequirements(reservations=reserved)
    spec = TaskSpec(container_spec=ContainerSpec(image="x"), resources=resources, placement=placement)
    nodes = [load("a", 2, 22), load("b", 16, 8)]
    pipeline = NodeFilterPipeline(node_filters_for_task(Task(id="t"), spec), ())
    assert not any(map(pipeline.fits, nodes))
    assert pipeline.rejection_reason == f"no suitable node ({reason})"


def test_node_at_the_per_network_task_limit_is_unsuitable(monkeypatch: pytest.MonkeyPatch) -> None:
    """The per-network limit comes from the kernel, so it applies even if the node has capacity for more tasks."""
    monkeypatch.setattr("manager.scheduling.scheduler.filters.MAX_NETWORK_TASKS", 2)
    attachment = NetworkAttachment(network_id="n", addresses=["10.0.0.2/24"])
    tasks = [Task(id=str(number), networks_attachments=(attachment,)) for number in range(3)]
    node, spec = load("a", 16, 22), TaskSpec(container_spec=ContainerSpec(image="x"))
    pipeline = NodeFilterPipeline(node_filters_for_task(tasks[0], spec), ())
    for task in tasks[:2]:
        assert pipeline.fits(node)
        node.add_task(task, Reservation())
    assert not pipeline.fits(node)
    assert pipeline.rejection_reason == "no suitable node (limit of 2 tasks per network reached on 1 node)"
    # no address, as on the host network
    for other in (
        replace(attachment, network_id="m"),
        replace(attachment, addresses=[]),
    ):
        assert NodeFilterPipeline(node_filters_for_task(Task(id="o", networks_attachments=(other,)), spec), ()).fits(
            node
        )


def test_reason_counts_nodes_that_are_down() -> None:
    assert (
        NodeFilterPipeline((), [load("c", 1, 1, "down")] * 2).rejection_reason == "no suitable node (2 nodes are down)"
    )
