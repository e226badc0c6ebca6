"""Declares options that many commands share: --format, --json, --filter, --quiet, --no-trunc and --force."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.field import option_group

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from cli.flags.grammar import Decorator

_FORMAT_HELP = "Format the output with a Go template: 'json', 'table {{.A}}\\t{{.B}}' or '{{.A}}' (see docs/reference/command-line.md)"


def _set_json_format(ctx: grammar.CommandContext, _: grammar.CliParameter, enabled: bool) -> None:
    if enabled:
        ctx.params["form"] = "json"


format_option = option_group(
    grammar.option("-f", "--format", "form", default="", metavar="TEMPLATE", help=_FORMAT_HELP),
    grammar.option(
        "--json", is_flag=True, expose_value=False, callback=_set_json_format, help="Shorthand for --format json"
    ),
)
list_format_option = option_group(
    grammar.option("--format", "form", default="", metavar="TEMPLATE", help=_FORMAT_HELP),
    grammar.option(
        "--json", is_flag=True, expose_value=False, callback=_set_json_format, help="Shorthand for --format json"
    ),
)
quiet_option = grammar.option("-q", "--quiet", is_flag=True, help="Only show IDs")
no_progress_option = grammar.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
detach_option = grammar.option("-d", "--detach", is_flag=True, help="Do not wait for the service to converge")
no_trunc_option = grammar.option("--no-trunc", is_flag=True, help="Do not truncate output")
task_list_options = option_group(
    list_format_option,
    grammar.option("--no-resolve", is_flag=True, help="Do not map IDs to names"),
    no_trunc_option,
    quiet_option,
)
stop_timeout_option = grammar.option(
    "-t", "--timeout", "--time", type=int, help="Seconds to wait before killing the container (-1 to wait indefinitely)"
)
force_option = grammar.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")


def _parse_filters(
    ctx: grammar.CommandContext, param: grammar.CliParameter, values: tuple[str, ...]
) -> dict[str, list[str]]:
    filters: dict[str, list[str]] = {}
    for text in values:
        name, equals, value = text.partition("=")
        if not equals:
            raise grammar.BadParameter(f"invalid filter {text!r}: expected name=value")
        filters.setdefault(name.strip().lower(), []).append(value.strip())
    return filters


def filter_option(example: str, *names: str) -> Decorator:
    """Declare a repeatable --filter name=value, parsed into {name: [values]}."""
    return grammar.option(
        *(names or ("-f", "--filter")),
        "filters",
        multiple=True,
        callback=_parse_filters,
        metavar="NAME=VALUE",
        help=f"Filter by condition (e.g. {example})",
    )


def names_argument(metavar: str, *, required: bool = True) -> Decorator:
    """Declare one or more object names, passed as the parameter `names`."""
    return grammar.argument("names", nargs=-1, required=required, metavar=f"{metavar} [{metavar}...]")


def name_argument(metavar: str, parameter: str = "name", **attrs: Any) -> Decorator:
    return grammar.argument(parameter, metavar=metavar, **attrs)
