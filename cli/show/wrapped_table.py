"""Renders tables whose long cells continue on further lines."""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Sequence
from itertools import zip_longest

from cli.show.style import terminal_size
from cli.show.table import MIN_SHRUNK_WIDTH, column_widths, print_table, shrink_widths


def print_wrapped_table(rows: Sequence[Sequence[str]]) -> None:
    """Print a table whose text must be complete, such as a plan. On a terminal, long cells continue on further lines."""
    if sys.stdout.isatty():
        rows = wrap_cells(rows, terminal_size().columns)
    print_table(rows, trunc=False)


def wrap_cells(rows: Sequence[Sequence[str]], width: int) -> list[Sequence[str]]:
    """Split each row into as many as its cells need to fit `width`. Words are broken only as a last resort."""
    longest_words = [[max(cell.split(), key=len, default="") for cell in row] for row in rows]
    widths = shrink_widths(column_widths(rows), width, column_widths(longest_words))
    widths = shrink_widths(widths, width, [MIN_SHRUNK_WIDTH] * len(widths))
    wrappers = [textwrap.TextWrapper(max(size, 1), break_on_hyphens=False) for size in widths]

    lines: list[Sequence[str]] = []
    for row in rows:
        cells = [wrapper.wrap(cell) for wrapper, cell in zip(wrappers, row, strict=True)]
        lines.extend(zip_longest(*cells, fillvalue=""))
    return lines
