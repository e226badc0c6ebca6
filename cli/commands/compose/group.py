"""Declares the options that go between `shoal compose` and its command."""

from __future__ import annotations

import os
from typing import Any

from cli.flags import grammar
from cli.flags.grammar import command
from cli.session import CliSession
from cli.show.style import ANSI_VARIABLE, PROGRESS_VARIABLE
from cli.stack.options import project_options

progress_option = grammar.option(
    "--progress", type=grammar.ChoiceType(("auto", "tty", "plain", "quiet")), help="How to show progress (default auto)"
)


def set_progress_mode(mode: str | None) -> None:
    if mode:
        os.environ[PROGRESS_VARIABLE] = mode


@command(interspersed=False)
@project_options
@grammar.option(
    "--ansi",
    type=grammar.ChoiceType(("auto", "always", "never")),
    help="When to use colors and update lines in place (default auto)",
)
@grammar.option("--no-ansi", is_flag=True, help="Same as --ansi never")
@progress_option
@grammar.option(
    "--compatibility", is_flag=True, expose_value=False, help="Accepted for compatibility: `deploy` always applies"
)
@grammar.option(
    "--parallel",
    type=int,
    metavar="NUMBER",
    expose_value=False,
    help="Accepted for compatibility: nodes limit their own work",
)
def options(session: CliSession, ansi: str | None, no_ansi: bool, progress: str | None, **given: Any) -> CliSession:
    if ansi or no_ansi:
        os.environ[ANSI_VARIABLE] = ansi or "never"
    set_progress_mode(progress)
    session.project_flags = given
    return session
