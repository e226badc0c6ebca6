"""Declares the options that select a compose project, matching Docker Compose."""

from __future__ import annotations

from typing import Any

from cli.compose.find import ComposeProjectOptions
from cli.flags import grammar
from cli.flags.field import option_group
from cli.flags.shared import names_argument
from cli.flags.types import OptionValueType


def _parse_scale(text: str) -> tuple[str, int]:
    name, _, number = text.partition("=")
    if not name or not number.isdecimal():
        raise ValueError(f"invalid scale {text!r}: expected SERVICE=NUMBER")
    return name, int(number)


project_options = option_group(
    grammar.option(
        "-f",
        "--file",
        "files",
        multiple=True,
        metavar="FILE",
        help="Compose file (default: compose.yaml in this directory or a parent)",
    ),
    grammar.option(
        "-p", "--project-name", "project", default="", metavar="NAME", help="Stack name (default: the directory name)"
    ),
    grammar.option(
        "--env-file",
        "env_files",
        multiple=True,
        metavar="FILE",
        help="File with variables for interpolation (default .env)",
    ),
    grammar.option("--profile", "profiles", multiple=True, metavar="NAME", help="Enable a profile"),
)
service_options = option_group(
    grammar.option(
        "--scale",
        "scales",
        multiple=True,
        type=OptionValueType("SERVICE=NUMBER", _parse_scale),
        help="Override the number of replicas of a service",
    ),
    names_argument("SERVICE", required=False),
)


def project_options_from(options: dict[str, Any]) -> ComposeProjectOptions:
    selectors = (options["files"], options["project"], options["env_files"], options["profiles"])
    return ComposeProjectOptions(*selectors, options.get("names", ()), options.get("scales", ()))
