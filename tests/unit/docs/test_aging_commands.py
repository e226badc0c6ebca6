"""Tests that the aging run keeps up with the CLI's commands."""

from collections.abc import Iterator

from cli import catalog
from tests.servers.aging.commands import READ_ONLY_COMMANDS

# These change something, wait, or need a third party.
OTHER_VERBS = """
ack add apply approve attach backup build check choose commit completion connect cp create dashboard demote deploy dial-stdio
disable disconnect down enable exec export follow forget gc help import init join kill leave load login logout maintenance migrate
pause port-forward promote prune pull push recover remove rename renew repin restart restore revert rm rollback rotate-key
rotate-keys run save scale search set start stop sync tag take-over test unlock unpause unset up update upgrade use verify wait
watch move replace-key rmi strict download files rotate cancel salvage
""".split()  # noqa: SIM905


def list_commands(table: dict[str, catalog.CommandEntry], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the full name and the implementation of each command."""
    for name, entry in table.items():
        if not entry.section:
            continue
        if isinstance(entry.target, str):
            yield prefix + name, entry.target
        else:
            yield from list_commands(entry.target, f"{prefix}{name} ")


def test_every_read_only_command_is_checked() -> None:
    commands = dict(list_commands(catalog.ROOT))
    checked = {
        target for name, target in commands.items() if any(f"{c} ".startswith(f"{name} ") for c in READ_ONLY_COMMANDS)
    }
    unchecked = [name for name, target in commands.items() if target not in checked]
    assert [name for name in unchecked if name.split()[-1] not in OTHER_VERBS] == []
