"""Finds paths and cycles in directed graphs, such as the dependencies between services."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping

Graph = Mapping[str, Collection[str]]


def shortest_path(starts: Iterable[str], end: str, after: Callable[[str], Iterable[str]], most: int) -> list[str]:
    """Return the shortest path from one of `starts` to `end`, inclusive. `after` returns a vertex's successors.

    Return [] if there is no path, or if none is found within `most` vertices.
    """
    reached: dict[str, str | None] = dict.fromkeys(starts)  # vertex → predecessor
    waiting = deque(reached)
    while waiting and len(reached) <= most:
        name = waiting.popleft()
        if name == end:
            return _trace_path(name, reached)
        for other in after(name):
            if other not in reached:
                reached[other] = name
                waiting.append(other)
    return []


def _trace_path(end: str, reached: Mapping[str, str | None]) -> list[str]:
    found, name = [end], reached[end]
    while name is not None:
        found.append(name)
        name = reached[name]
    return found[::-1]


def strong_components(graph: Graph) -> dict[str, str]:
    """Map each vertex to a representative of its strongly connected component (Kosaraju's algorithm)."""
    seen: set[str] = set()
    order = [name for start in graph if start not in seen for name in _postorder(start, graph, seen)]
    backwards: dict[str, list[str]] = {name: [] for name in order}
    for name, others in graph.items():
        for other in others:
            backwards[other].append(name)
    seen = set()
    return {
        name: start for start in reversed(order) if start not in seen for name in _postorder(start, backwards, seen)
    }


def _postorder(start: str, graph: Graph, seen: set[str]) -> list[str]:
    """Return the vertices reachable from `start` in post-order, skipping and updating `seen`."""
    seen.add(start)
    found, way = [], [(start, iter(graph.get(start, ())))]
    while way:
        name, others = way[-1]
        other = next((other for other in others if other not in seen), None)
        if other is None:
            found.append(name)
            way.pop()
        else:
            seen.add(other)
            way.append((other, iter(graph.get(other, ()))))
    return found
