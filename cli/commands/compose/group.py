"""Declares the options that go between `shoal compose` and its command."""

from __future__ import annotations

from typing import Any

from cli.flags.grammar import command
from cli.session import CliSession
from cli.stack.options import project_options


@command(interspersed=False)
@project_options
def options(session: CliSession, **given: Any) -> CliSession:
    session.project_flags = given
    return session
