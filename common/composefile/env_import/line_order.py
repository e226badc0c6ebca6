"""Determines which line of an env file supplies each reference, and the order in which to expand the lines."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from common.composefile.dotenv import DotenvEntry
from common.composefile.interpolate import required_variables

LineSources = dict[str, int]  # for one line, the index of the line that supplies each name


def order_lines(entries: Sequence[DotenvEntry], later_names: Collection[str]) -> dict[int, LineSources]:
    """Return the sources of each line by its index, in an order in which every line follows its sources.

    A reference uses the nearest earlier definition. One without a default can also use the only definition of one of `later_names`,
    unless that would form a cycle.
    """
    sources = _find_sources(entries, later_names)
    while True:
        sorter = TopologicalSorter({index: line.values() for index, line in enumerate(sources)})
        try:
            return {index: sources[index] for index in sorter.static_order()}
        except CycleError as error:
            for source, index in pairwise(error.args[1]):
                if source > index:
                    del sources[index][entries[source].name]


def _find_sources(entries: Sequence[DotenvEntry], later_names: Collection[str]) -> list[LineSources]:
    counts = Counter(entry.name for entry in entries)
    later = {
        entry.name: index
        for index, entry in enumerate(entries)
        if counts[entry.name] == 1 and entry.name in later_names
    }
    earlier: LineSources = {}
    sources = []
    for index, entry in enumerate(entries):
        later.pop(entry.name, None)
        line = {name: earlier[name] for name in entry.referenced_names if name in earlier}
        line |= {name: later[name] for name in required_variables(entry.text or "") if name in later}
        sources.append(line)
        earlier[entry.name] = index
    return sources
