"""Implements `shoal completion` and handles requests from the completion scripts."""

from __future__ import annotations

import os

from cli.api.errors import CliError
from cli.flags import grammar
from cli.flags.grammar import command

COMPLETE_ENV_VAR = "_SHOAL_COMPLETE"
SHELLS = ("bash", "zsh", "fish")


@command(
    usage="[bash|zsh|fish]",
    examples=["source <(shoal completion bash)", "shoal completion fish > ~/.config/fish/completions/shoal.fish"],
)
@grammar.argument("shell", type=grammar.ChoiceType(SHELLS))
def completion(shell: str) -> None:
    import click
    from click.shell_completion import get_completion_class

    completer = get_completion_class(shell)
    if completer is None:
        raise CliError(f"unsupported shell {shell}: must be one of {', '.join(SHELLS)}")
    script = completer(click.Command("shoal"), {}, "shoal", COMPLETE_ENV_VAR)
    print(script.source_template % script.source_vars())


def run_shell_completion(options: grammar.CliCommand) -> int:
    """Handle the completion request found in the environment. `options` declares the global options."""
    from click.shell_completion import shell_complete

    from cli import click_parser

    return shell_complete(
        click_parser.create_root_group(options), {}, "shoal", COMPLETE_ENV_VAR, os.environ[COMPLETE_ENV_VAR]
    )
