"""Declares the options that go between `shoal compose` and its command, and implements `shoal compose version`."""

from __future__ import annotations

import json
import os
from typing import Any

import click

from cli.catalog import COMPOSE, ROOT
from cli.flags.command import LazyCommandGroup, ShoalCommand
from cli.flags.typed import read_options
from cli.session import CliSession, ProjectFlags
from cli.show.style import ANSI_VARIABLE, PROGRESS_VARIABLE
from cli.stack.options import project_options

COMPOSE_VERSION = "2.40.3"  # the last 2.x release: installers check for a minimum, and many also for a leading "2."
VERSION_LINE = f"Docker Compose version v{COMPOSE_VERSION} (emulated by Shoal)"

progress_option = click.option(
    "--progress", type=click.Choice(("auto", "tty", "plain", "quiet")), help="How to show progress (default auto)"
)


def set_progress_mode(mode: str | None) -> None:
    if mode:
        os.environ[PROGRESS_VARIABLE] = mode


@click.group(cls=LazyCommandGroup, table=COMPOSE, help=ROOT["compose"].summary)
@project_options
@click.option(
    "--ansi",
    type=click.Choice(("auto", "always", "never")),
    help="When to use colors and update lines in place (default auto)",
)
@click.option("--no-ansi", is_flag=True, help="Same as --ansi never")
@progress_option
@click.option("--dry-run", is_flag=True, help="With `up`, only show what would change")
@click.option(
    "--compatibility", is_flag=True, expose_value=False, help="Accepted for compatibility: `deploy` always applies"
)
@click.option(
    "--parallel",
    type=int,
    metavar="NUMBER",
    expose_value=False,
    help="Accepted for compatibility: nodes limit their own work",
)
@click.version_option(COMPOSE_VERSION, "-v", "--version", message=VERSION_LINE, help="Same as `shoal compose version`")
@click.pass_obj
def options(
    session: CliSession, /, ansi: str | None, no_ansi: bool, progress: str | None, dry_run: bool, **given: Any
) -> None:
    if dry_run:
        _request_dry_run(click.get_current_context())
    if ansi or no_ansi:
        os.environ[ANSI_VARIABLE] = ansi or "never"
    set_progress_mode(progress)
    session.project_flags = read_options(ProjectFlags, given)
    session.fallback_project_name = os.environ.get("COMPOSE_PROJECT_NAME", "")


def _request_dry_run(ctx: click.Context) -> None:
    """Pass --dry-run on to `up`. Raises UsageError for any other command, which would make its changes."""
    if ctx.invoked_subcommand != "up":
        from cli.compose.unsupported import describe_unsupported

        command_path = f"{ctx.command_path} {ctx.invoked_subcommand}"
        raise click.BadOptionUsage("--dry-run", describe_unsupported(command_path, "--dry-run"))
    ctx.obj.is_dry_run = True


@click.command(cls=ShoalCommand, examples=["shoal compose version --short"])
@click.option("-f", "--format", "form", type=click.Choice(("pretty", "json")), default="pretty", help="Output format")
@click.option("--short", is_flag=True, help="Only print the version number")
def version(form: str, short: bool) -> None:
    """Install scripts compare this number with the version that they require. `shoal version` shows Shoal's own."""
    if short:
        print(COMPOSE_VERSION)
    elif form == "json":
        print(json.dumps({"version": f"v{COMPOSE_VERSION}"}))
    else:
        print(VERSION_LINE)
