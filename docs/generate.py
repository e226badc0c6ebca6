"""Generates the pages that derive from the code. With --check, it only reports outdated pages."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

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
from common.settings import DaemonSettings  # noqa: E402
from docs.admin_api import render_admin_api  # noqa: E402
from docs.schema import render_schema  # noqa: E402
from shoal.settings import SETTING_HELP  # noqa: E402

SETTINGS_INTRO = """# Daemon settings

```toml
# /etc/shoal/shoald.toml
log-level = "debug"
labels = ["zone=a", "disk=ssd"]
```

`shoald` reads its settings when it starts. The table shows each one as a flag. In the file, omit the leading `--`. In the environment, use
upper case, underscores and the prefix `SHOAL_`. Flags override the environment, which overrides the file.

```bash
shoald --log-level debug --labels zone=a --labels disk=ssd
SHOAL_LOG_LEVEL=debug SHOAL_LABELS=zone=a,disk=ssd shoald
```

`--config FILE` or `SHOAL_CONFIG_FILE` selects another file.

`shoald --check` validates the settings and required programs, and exits with 1 on a problem. See also `--help` and `--version`.

| setting | default | description |
|---|---|---|
"""
COMMANDS_INTRO = """# Commands

Each entry starts with the command's arguments. Shared flags link to their description, and
`shoal COMMAND --help` shows all of a command's flags together.
[Command line](command-line.md) explains contexts, output formats and exit codes.
`list` and `remove` are aliases of `ls` and `rm`. `stack up` and `stack down` are aliases of `stack deploy` and `stack rm`.

"""
GLOBAL_FLAGS_INTRO = """
### shoal

Global flags go before the command:

"""
OUTPUT_FLAGS = ("--format", "--json", "--no-trunc", "--quiet")
OUTPUT_FLAGS_INTRO = """
### Output flags

These flags have the same meaning wherever a command lists them under "Output":

"""
RESPONSE_TYPES = """
## Response types

```python
volumes: list[ClusterVolumeJson] = client.get("/shoal/v1/cluster/volumes")
moving = [volume["Name"] for volume in volumes if volume.get("Moving")]
```

Each response under `/shoal/v1` that the client reads has a `TypedDict` in `common/responses/`. The handler builds that type, and
the client imports it under `TYPE_CHECKING`. A key is `NotRequired` if the server can omit it, or if a supported release lacks it,
so a new key always is. If the handler encodes a Struct, add the pair to `tests/unit/formats/test_response_types.py`.

`make lint` rejects client code that:

* subscripts a `NotRequired` key, even after testing for it: use `get()`
* reads a key that is not declared
* uses a response without annotating it, or passes it to a parameter that contains `Any`

`python -m tests.lint.response_reads` runs mypy together with the checks on keys and parameters.
"""
ROLES_INTRO = """# Roles and permissions

Every [user](users.md) has one role. An `admin` can read and change everything. The roles `deploy`, `view` and `metrics` have only
the permissions below, and the `deploy` role has [further restrictions](users.md#restrictions-of-the-deploy-role). Developers of API
clients can also look up the [permissions by endpoint](../internals/endpoints.md).

| permission | meaning |
|---|---|
| change | read, create, update and remove |
| use | see the object in services, and reference it from them |
| build | [build, tag and push](users.md#builds) the stack's images |
| see | read; values that may be secret are hidden from `view` |
| shared | use, if an admin has shared the object with all stacks through the label `shoal.shared` |

An empty cell means no access. A deploy user's own stacks are those that an admin has assigned with `--stack`, and the objects of
other stacks appear not to exist. A deploy user creates and removes containers only through services, and can delete the stack's
volumes with `shoal down -v`. A service that [shares a namespace](users.md#sidecars) with a privileged one counts as privileged too.

| object | `deploy`: own stacks | `deploy`: other stacks | `view` | `metrics` |
|---|---|---|---|---|
"""
ENDPOINTS_INTRO = """# Permissions by endpoint

Admins can call every endpoint of the Engine API. The other [roles](../reference/roles.md) can call only those listed here.

| roles | endpoints |
|---|---|
"""


def pages() -> dict[str, str]:
    return {
        "admin-api.md": render_admin_api(),
        "roles.md": ROLES_INTRO + "".join(_format_permission_rows()),
        "../internals/endpoints.md": ENDPOINTS_INTRO + "".join(_format_endpoint_rows()) + RESPONSE_TYPES,
        "x-shoal.schema.json": render_schema(),
        "settings.md": SETTINGS_INTRO + "".join(_format_setting_rows()),
    }


def _format_permission_rows() -> Iterator[str]:
    for kind in KIND_PERMISSIONS:
        cells = (kind.own, kind.others, kind.view, kind.metrics)
        if set(cells) == {NO_ACCESS}:
            continue

        marks = " | ".join("" if cell == NO_ACCESS else cell for cell in cells)
        yield f"| {kind.name} | {marks} |\n"


def _format_endpoint_rows() -> Iterator[str]:
    routes_by_roles: dict[str, list[str]] = {}
    for route, allowed in sorted(route_policy.ROUTE_POLICY.items(), key=lambda item: item[0].split()[::-1]):
        roles = ", ".join(role for role in (DEPLOY, VIEW, METRICS) if role in allowed)
        if roles and not route.startswith("*"):  # the endpoints under a wildcard have their own entries
            routes_by_roles.setdefault(roles, []).append(f"`{route}`")

    for roles, routes in sorted(routes_by_roles.items()):
        yield f"| {roles} | {'<br>'.join(routes)} |\n"


def _format_setting_rows() -> Iterator[str]:
    for field in msgspec.structs.fields(DaemonSettings):
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        shown = ", ".join(map(str, default)) if isinstance(default, list | dict) else str(default)
        yield f"| `--{field.encode_name}` | {f'`{shown}`' if shown else ''} | {_escape_cell(SETTING_HELP[field.name])} |\n"


class Flag(NamedTuple):
    name: str  # the long spelling
    line: str  # the list item with all spellings and the description


class FlagFormatter:
    """Formats the flags of one command after another, and links to earlier commands instead of repeating them."""

    def __init__(self, output_flags: list[Flag]) -> None:
        self._output_flags = output_flags
        self._described: dict[str, list[Flag]] = {}  # by command

    def format(self, title: str, command: click.Command) -> str:
        flags = _list_flags(command)
        output = [flag for flag in flags if flag in self._output_flags]
        own = [flag for flag in flags if flag not in output]

        references = []
        while source := self._find_source(own):
            shared = [flag for flag in own if flag in self._described[source]]
            references.append(f"* As in {_link(source)}: {_join_names(shared)}\n")
            own = [flag for flag in own if flag not in shared]
        if output:
            references.append(f"* Output: {_join_names(output)}\n")

        self._described[title] = own
        return "".join([*(flag.line for flag in own), *references])

    def _find_source(self, flags: list[Flag]) -> str | None:
        """Return the earlier command that describes most of these flags. A single flag is not worth a link."""
        counts = {title: len(set(flags) & set(described)) for title, described in self._described.items()}
        candidates = [title for title, count in counts.items() if count > 1]
        return max(candidates, key=lambda title: counts[title], default=None)


def _list_flags(command: click.Command) -> list[Flag]:
    context = click.Context(command)
    flags = []
    for option in command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(context)):
            spellings, description = record
            flags.append(Flag(max(option.opts, key=len), f"* `{spellings}`: {' '.join(description.split())}\n"))
    return flags


def _join_names(flags: list[Flag]) -> str:
    return f"`{' '.join(flag.name for flag in flags)}`"


def _link(title: str) -> str:
    return f"[{title.removeprefix('shoal ')}](#{title.replace(' ', '-')})"


def format_commands_page() -> str:
    """Return the command reference. It repeats `--help`, so only the site has it."""
    groups = [f"shoal {name}" for name, entry in ROOT.items() if not isinstance(entry.target, str)]
    output_flags = [flag for flag in _list_flags(load_command(ROOT["ps"])) if flag.name in OUTPUT_FLAGS]
    parts = [
        COMMANDS_INTRO,
        f"Groups: {' · '.join(map(_link, groups))}\n",
        GLOBAL_FLAGS_INTRO,
        *(flag.line for flag in _list_flags(shoal)),
        OUTPUT_FLAGS_INTRO,
        *(flag.line for flag in output_flags),
    ]
    return "\n".join(["".join(parts), *_format_commands(ROOT, ("shoal",), FlagFormatter(output_flags))])


def _format_commands(
    table: Mapping[str, CommandEntry], path: tuple[str, ...], formatter: FlagFormatter
) -> Iterator[str]:
    for name, entry in table.items():
        if not entry.section:
            continue
        if isinstance(entry.target, str):
            if len(path) > 1 or not _is_group_shortcut(entry):
                yield _format_command(
                    load_command(entry), (*path, name), _find_shortcut(entry) if len(path) > 1 else "", formatter
                )
        else:
            yield f"## {' '.join((*path, name))}\n\n{entry.summary}.\n"
            if entry.options:
                flags = formatter.format(" ".join((*path, name)), load_command(entry))
                yield f"These flags go before the command:\n\n{flags}"
            yield from _format_commands(entry.target, (*path, name), formatter)


def _is_group_shortcut(entry: CommandEntry) -> bool:
    """Return whether a top-level command also exists in a group, as `ps` does in `container`."""
    groups = [other.target for other in ROOT.values() if not isinstance(other.target, str)]
    return any(entry.target == other.target for group in groups for other in group.values())


def _find_shortcut(entry: CommandEntry) -> str:
    """Return the top-level name of a group's command, or an empty string if it has none."""
    return next((name for name, other in ROOT.items() if other.target == entry.target), "")


def _format_command(command: click.Command, path: tuple[str, ...], shortcut: str, formatter: FlagFormatter) -> str:
    assert isinstance(command, ShoalCommand)
    shortcut_note = f" Short: `shoal {shortcut}`." if shortcut else ""
    arguments = f"`{command.usage}`: " if command.usage else ""
    details = " ".join((command.help or "").split())
    parts = [
        f"### {' '.join(path)}\n",
        f"{arguments}{command.short_help}.{shortcut_note}{f' {details}' if details else ''}\n",
    ]
    if flags := formatter.format(" ".join(path), command):
        parts.append(flags)
    examples = [example for example in command.examples if example not in (" ".join(path), f"shoal {shortcut}")]
    if examples:
        parts.append("\n".join(["```", *examples, "```\n"]))
    return "\n".join(parts)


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
