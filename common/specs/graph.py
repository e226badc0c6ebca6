"""Finds paths and cycles in directed graphs, such as the dependencies between services."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping

Graph = Mapping[str, Collection[str]]


def shortest_path(starts: Iterable[str], end: str, successors: Callable[[str], Iterable[str]], limit: int) -> list[str]:
    """Return the shortest path from one of `starts` to `end`, inclusive. `successors` returns a vertex's successors.

    Return [] if there is no path, or if none is found within `limit` vertices.
    """
    reached: dict[str, str | None] = dict.fromkeys(starts)  # vertex → predecessor
    queue = deque(reached)
    while queue and len(reached) <= limit:
        name = queue.popleft()
        if name == end:
            return _trace_path(name, reached)
        for other in successors(name):
            if other not in reached:
                reached[other] = name
                queue.append(other)
    return []


def _trace_path(end: str, reached: Mapping[str, str | None]) -> list[str]:
    path, name = [end], reached[end]
    while name is not None:
        path.append(name)
        name = reached[name]
    return path[::-1]


def strongly_connected_components(graph: Graph) -> dict[str, str]:
    """Map each vertex to a representative of its strongly connected component (Kosaraju's algorithm)."""
    visited: set[str] = set()
    order = [name for start in graph if start not in visited for name in _postorder(start, graph, visited)]
    reverse: dict[str, list[str]] = {name: [] for name in order}
    for name, others in graph.items():
        for other in others:
            reverse[other].append(name)
    visited = set()
    return {
        name: start for start in reversed(order) if start not in visited for name in _postorder(start, reverse, visited)
    }


def _postorder(start: str, graph: Graph, visited: set[str]) -> list[str]:
    """Return the vertices reachable from `start` in post-order, skipping and updating `visited`."""
    visited.add(start)
    order, stack = [], [(start, iter(graph.get(start, ())))]
    while stack:
        name, others = stack[-1]
        other = next((other for other in others if other not in visited), None)
        if other is None:
            order.append(name)
            stack.pop()
        else:
            visited.add(other)
            stack.append((other, iter(graph.get(other, ()))))
    return order
