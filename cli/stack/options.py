"""Declares the options that select a compose project, matching Docker Compose."""

from __future__ import annotations

from typing import Any

from cli.compose.find import ProjectOptions
from cli.flags import grammar
from cli.flags.field import option_group
from cli.flags.shared import names_argument
from cli.flags.types import ValueType


def _parse_scale(text: str) -> tuple[str, int]:
    name, _, number = text.partition("=")
    if not name or not number.isdecimal():
        raise ValueError(f"invalid scale {text!r}: write SERVICE=NUMBER")
    return name, int(number)


project_options = option_group(
    grammar.option(
        "-f",
        "--file",
        "files",
        multiple=True,
        metavar="FILE",
        help="Compose file (default compose.yaml, here or above)",
    ),
    grammar.option(
        "-p", "--project-name", "project", default="", metavar="NAME", help="Name of the stack (default: the folder's)"
    ),
    grammar.option(
        "--env-file", "env_files", multiple=True, metavar="FILE", help="Variables for the file (default .env)"
    ),
    grammar.option("--profile", "profiles", multiple=True, metavar="NAME", help="Include services of this profile"),
)
service_options = option_group(
    grammar.option(
        "--scale",
        "scales",
        multiple=True,
        type=ValueType("SERVICE=NUMBER", _parse_scale),
        help="Number of a service's tasks, instead of the file's",
    ),
    names_argument("SERVICE", required=False),
)


def project_options_from(options: dict[str, Any]) -> ProjectOptions:
    """Build ProjectOptions from a command's parsed parameters."""
    selectors = (options["files"], options["project"], options["env_files"], options["profiles"])
    return ProjectOptions(*selectors, options.get("names", ()), options.get("scales", ()))
