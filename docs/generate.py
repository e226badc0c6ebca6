"""Writes the pages of docs/reference/ that follow from the code. With --check it only says which are out of date."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

REFERENCE = Path(__file__).parent / "reference"
sys.path.insert(0, str(REFERENCE.parents[1]))

import click  # noqa: E402  # the project's folder has to be on the path first
import msgspec  # noqa: E402

from cli.catalog import ROOT, CommandEntry, load_command  # noqa: E402
from cli.click_parser import ClickCommand  # noqa: E402
from cli.flags.grammar import Command  # noqa: E402
from cli.main import options  # noqa: E402
from common.auth import route_policy  # noqa: E402
from common.auth.caller import DEPLOY, METRICS, VIEW  # noqa: E402
from common.auth.role_permissions import KIND_PERMISSIONS, NO_ACCESS  # noqa: E402
from common.settings import Settings  # noqa: E402
from shoal.settings import SETTING_HELP  # noqa: E402

SETTINGS = """# Settings of `shoald`

Each setting has one name in three places. A flag wins over the environment, the environment over the file.

| flag | file (`/etc/shoal/shoald.toml`, or `--config FILE`) | environment |
|---|---|---|
| `--log-level debug` | `log-level = "debug"` | `SHOAL_LOG_LEVEL=debug` |
| `--labels zone=a --labels disk=ssd` | `labels = ["zone=a", "disk=ssd"]` | `SHOAL_LABELS=zone=a,disk=ssd` |

`shoald --check` validates all settings, looks for the programs that the daemon needs, prints the settings and exits.
If something is wrong, it says what, and exits with code 1. `SHOAL_CONFIG_FILE` names the file as `--config` does. `shoald --version`
prints the version, `shoald --help` all settings.

| setting | default | meaning |
|---|---|---|
"""
COMMANDS = """# Commands

`shoal` takes Docker's commands and flags. [Command line](../command-line.md) explains contexts, formats and exit codes.
`list` and `remove` mean the same as `ls` and `rm`; `stack up` and `stack down` mean `stack deploy` and `stack rm`.

"""
FLAGS = """
### shoal

These flags stand before the command:

"""
ROLES = """# Roles and routes

## What each role sees and changes

Admins see and change everything, the other [roles](../security.md#users-and-roles) what stands here. Nothing else is found, whatever names
it: a request for what others have gets the answer of one for what is not there.

| word | means |
|---|---|
| change | see, create, change and remove |
| use | see in services, and name there |
| see | `view` sees no values that may be secret |
| shared | use, where an admin opened it to all stacks by the label `shoal.shared` |

| | `deploy`: its stacks' | `deploy`: others' | `view` | `metrics` | by |
|---|---|---|---|---|---|
"""
ROUTES = """
## Routes

Who may use which route of the Engine API over TCP: admins all of them, the other roles those with a mark.

| route | deploy | view | metrics |
|---|---|---|---|
"""


def pages() -> dict[str, str]:
    return {
        "roles.md": "".join((ROLES, *_kinds(), ROUTES, *_routes())),
        "settings.md": SETTINGS + "".join(_settings()),
        "commands.md": "".join((COMMANDS, *_index(), FLAGS, _flags(ClickCommand("shoal", options)), "\n"))
        + "\n".join(_commands(ROOT, ("shoal",))),
    }


def _kinds() -> Iterator[str]:
    for kind in KIND_PERMISSIONS:
        cells = (kind.own, kind.others, kind.view, kind.metrics)
        marks = " | ".join("" if cell == NO_ACCESS else cell for cell in cells)
        yield f"| {kind.name} | {marks} | {', '.join(f'`{path}`' for path in kind.paths)} |\n"


def _routes() -> Iterator[str]:
    for route, roles in sorted(route_policy.ROUTE_POLICY.items(), key=lambda item: item[0].split()[::-1]):
        marks = " | ".join("✓" if role in roles else "" for role in (DEPLOY, VIEW, METRICS))
        if not route.startswith("*"):  # its routes are here themselves
            yield f"| `{route}` | {marks} |\n"


def _settings() -> Iterator[str]:
    for field in msgspec.structs.fields(Settings):
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        shown = ", ".join(map(str, default)) if isinstance(default, list | dict) else str(default)
        yield f"| `--{field.encode_name}` | {f'`{shown}`' if shown else ''} | {_cell(SETTING_HELP[field.name])} |\n"


def _index() -> Iterator[str]:
    """All headings of the page, a line for each group."""
    yield "| | |\n|---|---|\n"
    yield _group(
        "shoal", {name: one for name, one in ROOT.items() if isinstance(one.target, str) and not _in_a_group(one)}
    )
    yield from (_group(f"shoal {name}", one.target) for name, one in ROOT.items() if not isinstance(one.target, str))


def _group(title: str, commands: Mapping[str, CommandEntry]) -> str:
    anchor = f"#{title.replace(' ', '-')}"
    links = " · ".join(f"[{name}]({anchor}-{name})" for name, command in commands.items() if command.section)
    return f"| [`{title}`]({anchor}) | {links} |\n"


def _commands(table: Mapping[str, CommandEntry], path: tuple[str, ...]) -> Iterator[str]:
    for name, entry in table.items():
        if not entry.section:
            continue
        if isinstance(entry.target, str):
            if len(path) > 1 or not _in_a_group(entry):
                yield _command(load_command(entry), (*path, name), _short(entry) if len(path) > 1 else "")
        else:
            yield f"## {' '.join((*path, name))}\n\n{entry.summary}.\n"
            yield from _commands(entry.target, (*path, name))


def _in_a_group(entry: CommandEntry) -> bool:
    """Whether a command of the top level is a group's command as well."""
    groups = [other.target for other in ROOT.values() if not isinstance(other.target, str)]
    return any(entry.target == other.target for group in groups for other in group.values())


def _short(entry: CommandEntry) -> str:
    """The top level's name for a group's command."""
    return next((name for name, other in ROOT.items() if other.target == entry.target), "")


def _command(command: Command, path: tuple[str, ...], short: str) -> str:
    also = f" Short: `shoal {short}`." if short else ""
    usage = f"{' '.join(path)} [OPTIONS] {command.usage}".rstrip()
    more = " ".join((command.function.__doc__ or "").split())
    parts = [f"### {' '.join(path)}\n", f"{command.summary}.{also}{f' {more}' if more else ''}\n", f"    {usage}\n"]
    if flags := _flags(ClickCommand(path[-1], command)):
        parts.append(flags)
    if command.examples:
        parts.append("".join(f"    {example}\n" for example in command.examples))
    return "\n".join(parts)


def _flags(command: ClickCommand) -> str:
    context = click.Context(command)
    options = [option for option in command.params if isinstance(option, click.Option)]
    rows = [record for option in options if (record := option.get_help_record(context))]
    table = "".join(f"| `{_cell(flag)}` | {_cell(text)} |\n" for flag, text in rows)
    return f"| flag | meaning |\n|---|---|\n{table}" if rows else ""


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|")


if __name__ == "__main__":
    old = {
        name: text
        for name, text in pages().items()
        if not (REFERENCE / name).exists() or (REFERENCE / name).read_text() != text
    }
    if "--check" not in sys.argv:
        for name, text in old.items():
            (REFERENCE / name).write_text(text)
    elif old:
        sys.exit(f"out of date: {', '.join(old)}: run python docs/generate.py")
