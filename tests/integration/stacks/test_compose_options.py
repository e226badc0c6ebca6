"""Tests that `shoal compose` accepts each command and option in Docker Compose's help, or names its alternative."""

import re

from cli.catalog import COMPOSE, ROOT, load_command
from cli.compose.unsupported import describe_unsupported
from tests.harness.machine import run
from tests.harness.plugins import PLUGINS, requires_plugin


def read_help(*command: str) -> str:
    return run(str(PLUGINS / "docker-compose"), *command, "--help")


@requires_plugin("compose")
def test_no_command_or_option_is_unknown() -> None:
    commands = re.findall(r"^  (\w+) ", read_help().partition("\nCommands:")[2], re.M)
    assert "up" in commands
    unknown = [name for name in commands if name not in COMPOSE and not describe_unsupported("shoal compose", name)]

    for command in ("", *filter(COMPOSE.__contains__, commands)):
        entry = COMPOSE[command] if command else ROOT["compose"]
        accepted = {name for parameter in load_command(entry).params for name in parameter.opts}
        for names in re.findall(r"^  (?:(-\w), |    )(--[\w-]+)", read_help(*command.split()), re.M):
            missing = set(names) - accepted - {""}
            unknown += [
                f"{command} {name}" for name in missing if not describe_unsupported(f"shoal compose {command}", name)
            ]
    assert unknown == []
