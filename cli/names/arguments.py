"""Declares positional arguments that name objects, with shell completion."""

from __future__ import annotations

from typing import Any

import click

from cli.flags.field import Decorator


def complete_argument(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the name of an object whose kind is the argument's metavar."""
    from cli.names.complete import complete_names

    root = ctx.find_root()
    root.forward(root.command)  # creates the session: click runs no commands during completion
    return complete_names(root.obj, param.metavar or "", incomplete)


def names_argument(metavar: str, *, required: bool = True) -> Decorator:
    """Declare one or more object names, passed as the parameter `names`."""
    return click.argument(
        "names", nargs=-1, required=required, metavar=f"{metavar} [{metavar}...]", shell_complete=complete_argument
    )


def name_argument(metavar: str, parameter: str = "name", **attrs: Any) -> Decorator:
    return click.argument(parameter, metavar=metavar, shell_complete=complete_argument, **attrs)


project_name_option = click.option(
    "-p", "--project-name", "project", default="", metavar="NAME", help="Stack that the services belong to"
)


def qualify_name(project: str, name: str) -> str:
    """Return the full name of a service or task of the stack that `project_name_option` selects, if it was passed."""
    return f"{project}_{name}" if project else name
