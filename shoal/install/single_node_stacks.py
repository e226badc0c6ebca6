"""Refuses `--no-dev` while deployed stacks have settings that only a development node accepts."""

from __future__ import annotations

import sys
from collections import defaultdict

from cli.api.errors import CliError
from common.api.parse import convert_json_object
from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.errors import Conflict
from common.model import ServiceSpec
from common.settings import DaemonSettings
from common.specs.single_node import list_single_node_settings
from shoal.install.service import connect_to_daemon

_DAEMON_TIMEOUT = 30.0  # seconds


def check_stacks_run_without_dev(settings: DaemonSettings) -> None:
    """Raise Conflict, naming the stacks. Without a daemon, only warn: `--no-dev` may be what lets it start again."""
    client = connect_to_daemon(settings, _DAEMON_TIMEOUT)
    try:
        services = client.get("/services")
    except CliError as error:
        sys.stderr.write(f"Warning: cannot check whether stacks need a development node: {error}\n")
        return

    uses: dict[str, list[str]] = defaultdict(list)
    for service in services:
        spec = convert_json_object(service["Spec"], ServiceSpec)
        name = compose_service_key(spec.name, spec.labels)
        for setting in list_single_node_settings(spec):
            uses[spec.labels.get(STACK_LABEL, spec.name)].append(f"{name} has {setting.key}: {setting.value}")
    if uses:
        lines = [f"  {stack}: {'; '.join(sorted(uses[stack]))}" for stack in sorted(uses)]
        advice = "Deploy them without these settings, or remove them with `shoal down -p STACK`. Nothing was changed."
        raise Conflict("\n".join(["these stacks need a development node:", *lines, advice]))
