"""Generates the pages of docs/reference/ that derive from the code. With --check, it only reports outdated pages."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

REFERENCE = Path(__file__).parent / "reference"
sys.path.insert(0, str(REFERENCE.parents[1]))

import click  # noqa: E402  # the repository root must be on sys.path first
import msgspec  # noqa: E402

from cli.catalog import ROOT, CommandEntry, load_command  # noqa: E402
from cli.flags.command import ShoalCommand  # noqa: E402
from cli.main import shoal  # noqa: E402
from common.auth import route_policy  # noqa: E402
from common.auth.caller import DEPLOY, METRICS, VIEW  # noqa: E402
from common.auth.role_permissions import KIND_PERMISSIONS, NO_ACCESS  # noqa: E402
from common.notation import renamed  # noqa: E402
from common.settings import DaemonSettings  # noqa: E402
from docs.schema import render_schema  # noqa: E402
from shoal.settings import SETTING_HELP  # noqa: E402

SETTINGS_INTRO = """# Daemon settings

You can pass each setting of `shoald` as a flag, as an environment variable or in the configuration file. A flag overrides the
environment, and the environment overrides the file.

| flag | environment | file |
|---|---|---|
| `--log-level debug` | `SHOAL_LOG_LEVEL=debug` | `log-level = "debug"` |
| `--labels zone=a --labels disk=ssd` | `SHOAL_LABELS=zone=a,disk=ssd` | `labels = ["zone=a", "disk=ssd"]` |

The configuration file is `/etc/shoal/shoald.toml`. `--config FILE` or `SHOAL_CONFIG_FILE` selects another one.

`shoald --check` validates the settings, checks that the required programs are installed, prints the settings and exits.
If it finds a problem, it reports it and exits with code 1. `shoald --version` prints the version, and `shoald --help` lists the settings.

| setting | default | description |
|---|---|---|
"""
COMMANDS_INTRO = """# Commands

`shoal` accepts Docker's commands and flags. [Command line](command-line.md) explains contexts, output formats and exit codes.
`list` and `remove` are aliases of `ls` and `rm`. `stack up` and `stack down` are aliases of `stack deploy` and `stack rm`.

"""
GLOBAL_FLAGS_INTRO = """
### shoal

Global flags go before the command:

"""
ROLES_INTRO = """# Roles and permissions

## Permissions by object

Admins can read and change everything. The other [roles](users.md) have only the permissions in this table. A request for any
other object gets the same response as a request for an object that does not exist.

| permission | meaning |
|---|---|
| change | read, create, update and remove |
| use | see the object in services, and reference it from them |
| build | [build, tag and push](users.md#builds) the stack's images |
| see | read; values that may be secret are hidden from `view` |
| shared | use, if an admin has shared the object with all stacks through the label `shoal.shared` |

| object | `deploy`: own stacks | `deploy`: other stacks | `view` | `metrics` | API paths |
|---|---|---|---|---|---|
"""
ENDPOINTS_INTRO = """
## Permissions by endpoint

Over TCP, admins can call every endpoint of the Engine API. The other roles can call those with a check mark.

| endpoint | deploy | view | metrics |
|---|---|---|---|
"""
RENAMED_INTRO = """# Renamed keys, labels and flags

The old spellings keep working, and switching to a new one restarts nothing. Using both in one place is an error.
Labels are stored under their old names, so `inspect` shows those, and `docker service update --label-rm` needs them.

| where | old | new |
|---|---|---|
"""


def pages() -> dict[str, str]:
    return {
        "roles.md": "".join((ROLES_INTRO, *_format_permission_rows(), ENDPOINTS_INTRO, *_format_endpoint_rows())),
        "renamed.md": RENAMED_INTRO + "".join(_format_renamed_rows()),
        "x-shoal.schema.json": render_schema(),
        "settings.md": SETTINGS_INTRO + "".join(_format_setting_rows()),
        "commands.md": "".join(
            (
                COMMANDS_INTRO,
                *_format_command_index(),
                GLOBAL_FLAGS_INTRO,
                _format_flag_table(shoal),
                "\n",
            )
        )
        + "\n".join(_format_commands(ROOT, ("shoal",))),
    }


def _format_permission_rows() -> Iterator[str]:
    for kind in KIND_PERMISSIONS:
        cells = (kind.own, kind.others, kind.view, kind.metrics)
        marks = " | ".join("" if cell == NO_ACCESS else cell for cell in cells)
        yield f"| {kind.name} | {marks} | {', '.join(f'`{path}`' for path in kind.paths)} |\n"


def _format_endpoint_rows() -> Iterator[str]:
    for route, roles in sorted(route_policy.ROUTE_POLICY.items(), key=lambda item: item[0].split()[::-1]):
        marks = " | ".join("✓" if role in roles else "" for role in (DEPLOY, VIEW, METRICS))
        if not route.startswith("*"):  # the endpoints under a wildcard have their own rows
            yield f"| `{route}` | {marks} |\n"


def _format_renamed_rows() -> Iterator[str]:
    tables = [table for table in vars(renamed).values() if isinstance(table, renamed.RenamedKeys)]
    for table in (*tables, *renamed.FLAGS):
        yield from (f"| {table.place} | `{old}` | `{new}` |\n" for old, new in table.current_by_old.items())


def _format_setting_rows() -> Iterator[str]:
    for field in msgspec.structs.fields(DaemonSettings):
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        shown = ", ".join(map(str, default)) if isinstance(default, list | dict) else str(default)
        yield f"| `--{field.encode_name}` | {f'`{shown}`' if shown else ''} | {_escape_cell(SETTING_HELP[field.name])} |\n"


def _format_command_index() -> Iterator[str]:
    """Yield a table of links to all commands, with one row per group."""
    yield "| | |\n|---|---|\n"
    yield _format_index_row(
        "shoal",
        {
            name: entry
            for name, entry in ROOT.items()
            if isinstance(entry.target, str) and not _is_group_shortcut(entry)
        },
    )
    yield from (
        _format_index_row(f"shoal {name}", entry.target)
        for name, entry in ROOT.items()
        if not isinstance(entry.target, str)
    )


def _format_index_row(title: str, commands: Mapping[str, CommandEntry]) -> str:
    anchor = f"#{title.replace(' ', '-')}"
    links = " · ".join(f"[{name}]({anchor}-{name})" for name, command in commands.items() if command.section)
    return f"| [`{title}`]({anchor}) | {links} |\n"


def _format_commands(table: Mapping[str, CommandEntry], path: tuple[str, ...]) -> Iterator[str]:
    for name, entry in table.items():
        if not entry.section:
            continue
        if isinstance(entry.target, str):
            if len(path) > 1 or not _is_group_shortcut(entry):
                yield _format_command(
                    load_command(entry), (*path, name), _find_shortcut(entry) if len(path) > 1 else ""
                )
        else:
            yield f"## {' '.join((*path, name))}\n\n{entry.summary}.\n"
            if entry.options:
                flags = _format_flag_table(load_command(entry))
                yield f"These flags go before the command:\n\n{flags}"
            yield from _format_commands(entry.target, (*path, name))


def _is_group_shortcut(entry: CommandEntry) -> bool:
    """Return whether a top-level command also exists in a group, as `ps` does in `container`."""
    groups = [other.target for other in ROOT.values() if not isinstance(other.target, str)]
    return any(entry.target == other.target for group in groups for other in group.values())


def _find_shortcut(entry: CommandEntry) -> str:
    """Return the top-level name of a group's command, or an empty string if it has none."""
    return next((name for name, other in ROOT.items() if other.target == entry.target), "")


def _format_command(command: click.Command, path: tuple[str, ...], shortcut: str) -> str:
    assert isinstance(command, ShoalCommand)
    shortcut_note = f" Short: `shoal {shortcut}`." if shortcut else ""
    usage = f"{' '.join(path)} [OPTIONS] {command.usage}".rstrip()
    details = " ".join((command.help or "").split())
    parts = [
        f"### {' '.join(path)}\n",
        f"{command.short_help}.{shortcut_note}{f' {details}' if details else ''}\n",
        f"    {usage}\n",
    ]
    if flags := _format_flag_table(command):
        parts.append(flags)
    if command.examples:
        parts.append("".join(f"    {example}\n" for example in command.examples))
    return "\n".join(parts)


def _format_flag_table(command: click.Command) -> str:
    context = click.Context(command)
    options = [option for option in command.params if isinstance(option, click.Option)]
    rows = [record for option in options if (record := option.get_help_record(context))]
    table = "".join(f"| `{_escape_cell(flag)}` | {_escape_cell(text)} |\n" for flag, text in rows)
    return f"| flag | description |\n|---|---|\n{table}" if rows else ""


def _escape_cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|")


if __name__ == "__main__":
    outdated = {
        name: text
        for name, text in pages().items()
        if not (REFERENCE / name).exists() or (REFERENCE / name).read_text() != text
    }
    if "--check" not in sys.argv:
        for name, text in outdated.items():
            (REFERENCE / name).write_text(text)
    elif outdated:
        sys.exit(f"out of date: {', '.join(outdated)}: run python docs/generate.py")
