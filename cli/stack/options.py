"""Declares the options that select a compose project, matching Docker Compose."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from cli.flags.field import option_group
from cli.flags.typed import read_options
from cli.flags.types import OptionValueType
from cli.names.arguments import names_argument
from cli.session import CliSession, ProjectFlags

if TYPE_CHECKING:
    from cli.compose.find import ComposeProjectOptions

remove_orphans_option = click.option(
    "--remove-orphans",
    is_flag=True,
    help="Also remove the orphans on a development node, and the services of other compose files",
)


def _parse_scale(text: str) -> tuple[str, int]:
    name, _, number = text.partition("=")
    if not name or not number.isdecimal():
        raise ValueError(f"invalid scale {text!r}: expected SERVICE=NUMBER")
    return name, int(number)


project_options = option_group(
    click.option(
        "-f",
        "--file",
        "files",
        multiple=True,
        metavar="FILE",
        help="Compose file (default: compose.yaml in this directory or a parent)",
    ),
    click.option(
        "-p", "--project-name", "project", default="", metavar="NAME", help="Stack name (default: the directory name)"
    ),
    click.option(
        "--env-file",
        "env_files",
        multiple=True,
        metavar="FILE",
        help="File with variables for interpolation (default .env)",
    ),
    click.option(
        "--project-directory",
        default="",
        metavar="DIRECTORY",
        help="Base for relative paths and .env (default: the directory of the first file)",
    ),
    click.option("--profile", "profiles", multiple=True, metavar="NAME", help="Enable a profile"),
)
service_options = option_group(
    click.option(
        "--scale",
        "scales",
        multiple=True,
        type=OptionValueType("SERVICE=NUMBER", _parse_scale),
        help="Override the number of replicas of a service",
    ),
    names_argument("SERVICE", required=False),
)


def project_options_from(session: CliSession, options: Mapping[str, Any]) -> ComposeProjectOptions:
    """Combine a command's own options with those that followed `shoal compose`."""
    from cli.compose.find import ComposeProjectOptions, has_compose_file  # commands without a project start faster

    own = read_options(ProjectFlags, options)
    outer = session.project_flags
    combined = ComposeProjectOptions(
        files=(*outer.files, *own.files),
        name=own.project or outer.project,
        env_files=(*outer.env_files, *own.env_files),
        profiles=(*outer.profiles, *own.profiles),
        services=own.names,
        scales=own.scales,
        directory=own.project_directory or outer.project_directory,
    )
    if session.fallback_project_name and not combined.name and not has_compose_file(combined):
        return combined._replace(name=session.fallback_project_name)
    return combined
