"""Defines the root command and what its subcommands share."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from examples.lab.layout import DEFAULT_FOLDER, Folder

HOSTS_HELP = (
    "HOSTS is a comma-separated list of host names and roles (managers, workers, all), such as manager1,worker2."
)
PASSTHROUGH_SETTINGS = {"ignore_unknown_options": True, "allow_interspersed_args": False}


class CommandWithExamples(click.Command):
    """A command whose help ends with its examples, printed verbatim."""

    def __init__(self, *args: Any, examples: str = "", **options: Any) -> None:
        super().__init__(*args, **options)
        self.examples = examples

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_epilog(ctx, formatter)
        with formatter.section("Examples"):
            for line in self.examples.splitlines():
                formatter.write(f"  {line}\n")


class RootGroup(click.Group):
    command_class = CommandWithExamples

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)  # in registration order


@click.group(cls=RootGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--name", default="default", show_default=True, help="Name of the lab; several labs can run at the same time"
)
@click.option(
    "--dir",
    "parent",
    type=click.Path(path_type=Path),
    default=DEFAULT_FOLDER,
    show_default=True,
    help="Directory that holds all labs",
)
@click.pass_context
def root(ctx: click.Context, name: str, parent: Path) -> None:
    """Simulate many hosts on this machine, each with its own namespaces and disk, and inject faults.
    Create a lab with `lab up`, inspect it with `lab docker manager1 node ls`, power off a host with `lab kill manager1`, and remove it
    with `lab down`.
    """
    ctx.obj = Folder.named(name, parent)
