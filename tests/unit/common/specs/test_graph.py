"""Tests cycle detection and path finding in directed graphs."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from common.specs.graph import shortest_path, strongly_connected_components

NAMES = "abcdefg"
GRAPHS = st.dictionaries(st.sampled_from(NAMES), st.lists(st.sampled_from(NAMES), max_size=3))


def is_reachable(graph: dict[str, list[str]], start: str, end: str) -> bool:
    return start == end or bool(shortest_path([start], end, lambda name: graph.get(name, []), 100))


@given(GRAPHS)
def test_nodes_share_a_component_only_if_mutually_reachable(graph: dict[str, list[str]]) -> None:
    components = strongly_connected_components(graph)
    for node in components:
        for other in components:
            assert (components[node] == components[other]) == (
                is_reachable(graph, node, other) and is_reachable(graph, other, node)
            )


@given(GRAPHS, st.sampled_from(NAMES), st.sampled_from(NAMES))
def test_path_follows_edges_from_start_to_end(graph: dict[str, list[str]], start: str, end: str) -> None:
    path = shortest_path([start], end, lambda name: graph.get(name, []), 100)
    assert all(after in graph[before] for before, after in pairwise(path))
    assert not path or (path[0], path[-1]) == (start, end)
