"""Checks that the placement tree picks the same node as an exhaustive search, for any cluster."""

from hypothesis import given
from hypothesis import strategies as st

from common.model import Node, NodeSpec, Task
from manager.scheduling.scheduler.placement import NodePredicate, build_spread_tree
from manager.scheduling.scheduler.usage import NO_RESERVATION, NodeLoad

ZONES, RACKS = "ab", "xyz"


@st.composite
def loads(draw: st.DrawFn) -> list[NodeLoad]:
    nodes = []
    for number in range(draw(st.integers(1, 8))):
        labels = {"zone": draw(st.sampled_from(ZONES)), "rack": draw(st.sampled_from(RACKS))}
        load = NodeLoad(Node(id=f"n{number}", spec=NodeSpec(labels=labels)))
        for service in draw(st.lists(st.sampled_from(("web", "other")), max_size=4)):
            load.add_task(Task(id="before", service_id=service), NO_RESERVATION)
        nodes.append(load)
    return nodes


def label_values(load: NodeLoad, keys: list[str]) -> tuple[str, ...]:
    return tuple(load.node.spec.labels[key] for key in keys)


def web_task_count(nodes: list[NodeLoad]) -> int:
    return sum(load.services["web"] for load in nodes)


def check_best(nodes: list[NodeLoad], keys: list[str], fits: NodePredicate, chosen: NodeLoad) -> None:
    """Assert that `chosen` is in the least loaded eligible branch at each level, and is the best node in its leaf."""
    for depth in range(1, len(keys) + 1):
        branches: dict[tuple[str, ...], list[NodeLoad]] = {}
        for load in nodes:
            branches.setdefault(label_values(load, keys[:depth]), []).append(load)
        nodes = branches[label_values(chosen, keys[:depth])]
        assert web_task_count(nodes) == min(
            web_task_count(branch) for branch in branches.values() if any(map(fits, branch))
        )
    assert chosen is min(filter(fits, nodes), key=lambda load: (load.services["web"], load.tasks, load.node.id))


@given(loads(), st.lists(st.sampled_from(("zone", "rack")), unique=True, max_size=2), st.integers(1, 5))
def test_each_task_goes_to_the_best_node(nodes: list[NodeLoad], keys: list[str], limit: int) -> None:
    def fits(load: NodeLoad) -> bool:
        return load.services["web"] < limit

    by_load = sorted(nodes, key=lambda load: (load.tasks, load.node.id))
    root = build_spread_tree("web", by_load, [f"node.labels.{key}" for key in keys], frozenset())
    while (chosen := root.best_node(fits)) is not None:
        check_best(nodes, keys, fits, chosen)
        chosen.add_task(Task(id="new", service_id="web"), NO_RESERVATION)
        root.record_placement()
    assert not any(map(fits, nodes))
