"""Declares the options of the commands that show logs."""

from __future__ import annotations

import click

from cli.flags.field import option_group
from cli.flags.types import TIMESTAMP

log_options = option_group(
    click.option("-f", "--follow", is_flag=True, help="Follow log output"),
    click.option("--grep", metavar="PATTERN", help="Only show lines that match this regular expression"),
    click.option(
        "--since",
        type=TIMESTAMP,
        help="Show logs since a timestamp (2026-01-02T15:04:05Z or UNIX time) or a relative time (42m, 3d)",
    ),
    click.option("-n", "--tail", default="all", help="Number of lines to show from the end of each log"),
    click.option("-t", "--timestamps", is_flag=True, help="Show timestamps"),
    click.option("--until", type=TIMESTAMP, help="Show logs before a timestamp or a relative time"),
)
