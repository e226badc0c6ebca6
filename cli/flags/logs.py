"""Declares the options of the commands that show logs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from cli.flags.field import option_group
from cli.flags.types import TIMESTAMP
from common.protocol.log_context import MAX_CONTEXT_LINES

_LINE_COUNT = click.IntRange(0, MAX_CONTEXT_LINES)

log_options = option_group(
    click.option("-f", "--follow", is_flag=True, help="Follow log output"),
    click.option("--grep", metavar="PATTERN", help="Only show lines that match this regular expression"),
    click.option("-A", "--after-context", type=_LINE_COUNT, metavar="N", help="Also show N lines after each match"),
    click.option("-B", "--before-context", type=_LINE_COUNT, metavar="N", help="Also show N lines before each match"),
    click.option("-C", "--context-lines", type=_LINE_COUNT, metavar="N", help="Also show N lines around each match"),
    click.option(
        "--since",
        type=TIMESTAMP,
        help="Show logs since a timestamp (2026-01-02T15:04:05Z or UNIX time) or a relative time (42m, 3d)",
    ),
    click.option("-n", "--tail", default="all", help="Number of lines to show from the end of each log"),
    click.option("-t", "--timestamps", is_flag=True, help="Show timestamps"),
    click.option("--until", type=TIMESTAMP, help="Show logs before a timestamp or a relative time"),
)


def build_log_query(options: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the values of `log_options` to the query of a log endpoint. As in grep, -A and -B override -C."""
    query = {"stdout": True, "stderr": True, **options}
    around = query.pop("context_lines")
    for side in ("before", "after"):
        lines = query.pop(f"{side}_context")
        if lines is None:
            lines = around
        if lines is not None and not query["grep"]:
            raise click.UsageError("-A, -B and -C show the lines around a match: add --grep PATTERN")
        if lines:
            query[side] = lines
    return query
