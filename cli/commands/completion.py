"""Implements `shoal completion` and handles requests from the completion scripts."""

from __future__ import annotations

import os

import click
from click.shell_completion import get_completion_class, shell_complete

from cli.api.errors import CliError
from cli.flags.command import ShoalCommand

COMPLETE_ENV_VAR = "_SHOAL_COMPLETE"
SHELLS = ("bash", "zsh", "fish")


@click.command(
    cls=ShoalCommand,
    usage="[bash|zsh|fish]",
    examples=["source <(shoal completion bash)", "shoal completion fish > ~/.config/fish/completions/shoal.fish"],
)
@click.argument("shell", type=click.Choice(SHELLS))
def completion(shell: str) -> None:
    completer = get_completion_class(shell)
    if completer is None:
        raise CliError(f"unsupported shell {shell}: must be one of {', '.join(SHELLS)}")
    script = completer(click.Command("shoal"), {}, "shoal", COMPLETE_ENV_VAR)
    print(script.source_template % script.source_vars())


def run_shell_completion(root: click.Command) -> int:
    """Handle the completion request found in the environment."""
    return shell_complete(root, {}, "shoal", COMPLETE_ENV_VAR, os.environ[COMPLETE_ENV_VAR])
