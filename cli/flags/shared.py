"""Declares options that many commands share: --format, --json, --filter, --quiet, --no-trunc and --force."""

from __future__ import annotations

import click

from cli.flags.field import Decorator, option_group

_FORMAT_HELP = "Format the output with a Go template: 'json', 'table {{.A}}\\t{{.B}}' or '{{.A}}' (see docs/reference/command-line.md)"


_json_option = click.option("--json", "form", flag_value="json", default="", help="Shorthand for --format json")
format_option = option_group(
    click.option("-f", "--format", "form", default="", metavar="TEMPLATE", help=_FORMAT_HELP), _json_option
)
list_format_option = option_group(
    click.option("--format", "form", default="", metavar="TEMPLATE", help=_FORMAT_HELP), _json_option
)
quiet_option = click.option("-q", "--quiet", is_flag=True, help="Only show IDs")
no_progress_option = click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
detach_option = click.option("-d", "--detach", is_flag=True, help="Do not wait for the service to converge")
no_trunc_option = click.option("--no-trunc", is_flag=True, help="Do not truncate output")
task_list_options = option_group(
    list_format_option,
    click.option("--no-resolve", is_flag=True, help="Do not map IDs to names"),
    no_trunc_option,
    quiet_option,
)
stop_timeout_option = click.option(
    "-t", "--timeout", "--time", type=int, help="Seconds to wait before killing the container (-1 to wait indefinitely)"
)
index_option = click.option("--index", type=int, default=0, help="Replica to use, counting from 1")
force_option = click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")


def _parse_filters(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> dict[str, list[str]]:
    filters: dict[str, list[str]] = {}
    for text in values:
        name, equals, value = text.partition("=")
        if not equals:
            raise click.BadParameter(f"invalid filter {text!r}: expected name=value")
        filters.setdefault(name.strip().lower(), []).append(value.strip())
    return filters


def filter_option(example: str, *names: str) -> Decorator:
    """Declare a repeatable --filter name=value, parsed into {name: [values]}."""
    return click.option(
        *(names or ("-f", "--filter")),
        "filters",
        multiple=True,
        callback=_parse_filters,
        metavar="NAME=VALUE",
        help=f"Filter by condition (e.g. {example})",
    )
