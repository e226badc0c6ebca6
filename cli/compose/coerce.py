"""Restores numbers and booleans in a compose file before it is printed.

Interpolation always yields strings, but Docker's clients require the proper types.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from common.compose.errors import ComposeError
from common.compose.values import as_bool, as_float, as_int

_PATHS_BY_PARSER: dict[Callable[[Any, str], Any], tuple[str, ...]] = {
    as_bool: (
        *(
            f"services.*.{key}"
            for key in ("privileged", "read_only", "stdin_open", "tty", "init", "healthcheck.disable")
        ),
        *("services.*.volumes.*.read_only", "services.*.volumes.*.volume.nocopy"),
        *(f"{section}.*.external" for section in ("networks", "volumes", "secrets", "configs")),
        *("networks.*.internal", "networks.*.attachable"),
    ),
    as_int: (
        *("services.*.healthcheck.retries", "services.*.ports.*.target", "services.*.ports.*.published"),
        *("services.*.ulimits.*", "services.*.ulimits.*.soft", "services.*.ulimits.*.hard"),
        *("services.*.deploy.replicas", "services.*.deploy.restart_policy.max_attempts"),
        *("services.*.deploy.update_config.parallelism", "services.*.deploy.rollback_config.parallelism"),
        "services.*.deploy.update_config.canary",
        "services.*.deploy.placement.max_replicas_per_node",
    ),
    as_float: (
        "services.*.deploy.update_config.max_failure_ratio",
        "services.*.deploy.rollback_config.max_failure_ratio",
    ),
}
_PARSERS_BY_PATH = {tuple(path.split(".")): reader for reader, paths in _PATHS_BY_PARSER.items() for path in paths}


def coerce_types(value: Any, path: tuple[str, ...] = ()) -> Any:
    """Convert strings to the type that their key expects. Invalid values are left for the consumer to reject.

    `path` has "*" in place of each user-defined name and list index.
    """
    if isinstance(value, dict):
        named = len(path) == 1 or path[2:] == ("ulimits",)
        return {key: coerce_types(item, (*path, "*" if named else key)) for key, item in value.items()}
    if isinstance(value, list):
        return [coerce_types(item, (*path, "*")) for item in value]
    if isinstance(value, str) and value and (parser := _PARSERS_BY_PATH.get(path)):
        with suppress(ComposeError):
            return parser(value, "")
    return value
