"""Declares the options of the commands that show logs."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.field import option_group
from cli.flags.types import TIMESTAMP

log_options = option_group(
    grammar.option("-f", "--follow", is_flag=True, help="Follow log output"),
    grammar.option("--grep", metavar="PATTERN", help="Only show lines that match this regular expression"),
    grammar.option(
        "--since",
        type=TIMESTAMP,
        help="Show logs since a timestamp (2026-01-02T15:04:05Z or UNIX time) or a relative time (42m, 3d)",
    ),
    grammar.option("-n", "--tail", default="all", help="Number of lines to show from the end of each log"),
    grammar.option("-t", "--timestamps", is_flag=True, help="Show timestamps"),
    grammar.option("--until", type=TIMESTAMP, help="Show logs before a timestamp or a relative time"),
)
