"""Measures a project's total outage while docs/guides/move-server.md moves it from Docker to a new server.

The data is that of bench/compose_import.py. The outage is the sum of all gaps of more than a second between two acknowledged visits,
from before the installation until the old server is off. The peer is the guide's second project, whose database is almost empty.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import redirect_stdout
from itertools import pairwise

from bench.compose_import import fill_database
from bench.figure import BenchResult
from tests.harness.compose_site import ComposeSite
from tests.harness.server_move import server_move

MIN_OUTAGE = 1.0  # seconds


def main(megabytes: int = 5000) -> Iterator[BenchResult]:
    with redirect_stdout(sys.stderr), server_move() as move:
        fill_database(move.blog, megabytes * 10**6)
        move.follow_guide()

    large = _list_outages(move.blog)
    empty = _list_outages(move.wiki)
    for name, combine in (("total", sum), ("longest", max)):
        figure = f"move_{name}_outage_{megabytes}mb"
        yield BenchResult(name=figure, value=combine(large), unit="s", peer="empty", peer_value=combine(empty))


def _list_outages(site: ComposeSite) -> list[float]:
    gaps = (later - earlier for earlier, later in pairwise(sorted(site.acknowledged.values())))
    outages = [gap for gap in gaps if gap > MIN_OUTAGE]
    print(f"Outages of {site.name}:", *(f"{gap:.1f}" for gap in outages), file=sys.stderr)
    return outages
