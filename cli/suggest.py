"""Suggests corrections for unknown commands and unknown options."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import click

from cli.catalog import ROOT, CommandEntry, load_command
from cli.compose.unsupported import describe_unsupported
from cli.flags.command import UnknownCommandError
from common.notation.renamed import REGISTRY_COMMANDS, flag_renames
from common.text.suggest import closest_match

_PROGRAM_NAMES = ("docker", "shoal")  # typed before the command out of habit
_COMMAND_ALIASES = {"list": "ls", "remove": "rm", "delete": "rm"}
_ALTERNATIVE_COMMANDS = {
    "shoal config set": ["shoal env set", "shoal config create"],
    "shoal deploy": ["shoal up"],
    "shoal env get": ["shoal env ls --show-values"],
    "shoal env show": ["shoal env ls --show-values"],
    "shoal ls": ["shoal ps", "shoal service ls", "shoal images"],
    "shoal secret set": ["shoal env set", "shoal secret create"],
    "shoal service restart": ["shoal service update --force SERVICE"],
    "shoal service start": ["shoal service scale SERVICE=1"],
    "shoal service stop": ["shoal service scale SERVICE=0"],
}
_OPTION_SYNONYMS = {
    "--port": "--publish",
    "--environment": "--env",
    "--background": "--detach",
    "--scale": "--replicas",
}
_MAX_SUGGESTIONS = 3


def describe_usage_error(error: click.UsageError, args: Sequence[str]) -> str:
    """Return the error's message, with a suggestion if there is one. `args` is the whole command line."""
    if isinstance(error, UnknownCommandError) and error.ctx:
        return unknown_command_message(error.ctx.command_path, error.table, error.words)
    if isinstance(error, click.NoSuchOption) and error.ctx:
        return unknown_option_message(error.ctx, error.option_name, args)
    return error.format_message()


def unknown_command_message(path: str, table: Mapping[str, CommandEntry], args: Sequence[str]) -> str:
    """Return the error message for args[0], which is not a command in `table`."""
    if message := describe_unsupported(path, args[0]):
        return message
    name = _COMMAND_ALIASES.get(args[0], args[0])
    if table is ROOT["registry"].target and name in REGISTRY_COMMANDS.current_by_old:
        return f"{path} {REGISTRY_COMMANDS.describe_rename(name)}"
    if table is ROOT and name == "docker-compose":
        return f"unknown command: {path} {name}. Did you mean `shoal compose`?"
    if table is ROOT and name in _PROGRAM_NAMES and args[1:] and (matches := _matching_commands(args[1])):
        return f"unknown command: {path} {name}. Did you mean `{matches[0]}`?"
    matches = _ALTERNATIVE_COMMANDS.get(f"{path} {name}") or ([f"{path} {name}"] if name in table else [])
    if table is ROOT:
        matches = matches or _matching_commands(name)
    if 0 < len(matches) <= _MAX_SUGGESTIONS:
        return f"unknown command: {path} {args[0]}. Did you mean {' or '.join(f'`{match}`' for match in matches)}?"
    closest = closest_match(name, table)
    return f"unknown command: {path} {name}" + (f". Did you mean {closest!r}?" if closest else "")


def _matching_commands(name: str) -> list[str]:
    """Return the full commands that a word may refer to. A top-level command of that name is the only match."""
    name = _COMMAND_ALIASES.get(name, name)
    if name in ROOT:
        return [f"shoal {name}"]
    groups = {group: entry.target for group, entry in ROOT.items() if isinstance(entry.target, dict)}
    if "ls" in groups.get(name.removesuffix("s"), ()):
        return [f"shoal {name.removesuffix('s')} ls"]
    return [f"shoal {group} {name}" for group, table in groups.items() if name in table and table[name].section]


def closest_option(name: str, options: Collection[str]) -> str:
    """Return the known option that is closest to `name`, or "" if none is close."""
    if not name.startswith("--"):
        return ""
    synonyms = {word: other for word, other in _OPTION_SYNONYMS.items() if other in options}
    closest = closest_match(name, [*synonyms, *(option for option in options if option.startswith("--"))])
    return synonyms.get(closest, closest)


def unknown_option_message(ctx: click.Context, name: str, args: Sequence[str]) -> str:
    if message := describe_unsupported(ctx.command_path, name):
        return message
    if isinstance(ctx.command, click.Group) and (owner := command_for_misplaced_option(name, args)):
        return f"{name} is an option of `shoal {owner}`: put it after the command name"
    options = [option for parameter in ctx.command.get_params(ctx) for option in parameter.opts]
    renames = flag_renames(options)
    if name in renames.current_by_old:
        return renames.describe_rename(name)
    closest = closest_option(name, options)
    return f"{ctx.command_path} has no option {name}" + (f". Did you mean {closest}?" if closest else "")


def command_for_misplaced_option(name: str, args: Sequence[str]) -> str:
    """Return the command in `args` that accepts the misplaced option `name`, or "" if there is none."""
    word = next((word for word in args if word in ROOT), "")
    if not word or isinstance(ROOT[word].target, dict):
        return ""
    return word if any(name in parameter.opts for parameter in load_command(ROOT[word]).params) else ""
