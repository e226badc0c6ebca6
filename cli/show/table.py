"""Renders plain-text tables that fit the terminal."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from cli.show.style import colorize, should_use_color, state_color, terminal_size
from cli.show.units import ellipsize

COLUMN_GAP = "   "
MIN_COLUMN_WIDTH = 10
MIN_SHRUNK_WIDTH = 6  # if the table does not fit otherwise
_STATE_HEADERS = ("STATUS", "STATE", "CURRENT STATE", "AVAILABILITY", "MANAGER STATUS")


def render_table(rows: Sequence[Sequence[str]], width: int | None = None, use_color: bool = False) -> list[str]:
    """Render a table whose first row is the header. Cells are truncated to fit `width`."""
    widths = column_widths(rows)
    if width is not None:
        headers = [len(title) for title in rows[0]]
        widths = shrink_widths(
            widths, width, [min(size, max(h, MIN_COLUMN_WIDTH)) for h, size in zip(headers, widths, strict=True)]
        )
        narrowest = [min(size, MIN_SHRUNK_WIDTH) for size in widths]
        if _line_width(narrowest) <= width:  # truncated headers are easier to read than wrapped lines
            widths = shrink_widths(widths, width, narrowest)
    colored = [use_color and title in _STATE_HEADERS for title in rows[0]]
    return [_format_row(row, widths, colored if index else [False] * len(row)) for index, row in enumerate(rows)]


def print_table(
    rows: Sequence[Sequence[str]], *, trunc: bool = True, drop_first: Sequence[str] = (), below: Sequence[str] = ()
) -> None:
    """Print a table, truncated to the terminal's width if `trunc`. `below` holds an optional extra line for each row.

    Before anything is truncated, the columns with the headers `drop_first` are omitted, in that order.
    """
    width = terminal_size().columns if trunc and sys.stdout.isatty() else None
    if width is not None:
        rows = _drop_columns(rows, width, drop_first)
    for index, line in enumerate(render_table(rows, width, should_use_color())):
        print(line)
        if below and below[index]:
            print(f"    {below[index]}")


def _drop_columns(rows: Sequence[Sequence[str]], width: int, headers: Sequence[str]) -> Sequence[Sequence[str]]:
    for header in headers:
        if header in rows[0] and _line_width(column_widths(rows)) > width:
            index = rows[0].index(header)
            rows = [[*row[:index], *row[index + 1 :]] for row in rows]
    return rows


def column_widths(rows: Sequence[Sequence[str]]) -> list[int]:
    return [max(len(cell) for cell in column) for column in zip(*rows, strict=True)]


def _line_width(widths: Sequence[int]) -> int:
    return sum(widths) + len(COLUMN_GAP) * (len(widths) - 1)


def _format_row(row: Sequence[str], widths: Sequence[int], colored: Sequence[bool]) -> str:
    cells = []
    for index, (cell, width, color) in enumerate(zip(row, widths, colored, strict=True)):
        text = ellipsize(cell, width)
        pad = " " * (width - len(text)) if index < len(row) - 1 else ""
        cells.append((colorize(text, state_color(text)) if color else text) + pad)
    return COLUMN_GAP.join(cells).rstrip()


def shrink_widths(widths: list[int], total: int, minimums: list[int]) -> list[int]:
    """Shrink the column furthest above its minimum by one character, until the line fits or no column can shrink."""
    excess = _line_width(widths) - total
    widths = list(widths)
    while excess > 0:
        slack, column = max(
            (width - low, index) for index, (width, low) in enumerate(zip(widths, minimums, strict=True))
        )
        if slack <= 0:
            break
        widths[column] -= 1
        excess -= 1
    return widths
