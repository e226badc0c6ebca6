"""Defines the limits on all inputs that could exhaust a machine. Each is checked before any work is done.

The `limits` setting overrides the fields of `InputLimits` at process startup. The other limits are constants. docs/reference/limits.md
documents them all.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from common.errors import InvalidArgument

MAX_JSON_BODY = 16 << 20  # bytes
MAX_JSON_DEPTH = 100  # far above any real request, and far below the recursion limit
MAX_ENV_UPLOAD_SIZE = 1 << 20  # bytes; for an env file that a manager parses
MAX_ENV_UPLOAD_ENTRIES = 1000  # in such a file, counting repeated names
MAX_ENV_UPLOAD_REFERENCES = 2000  # likewise; each cycle among them takes another pass over the entries
MAX_COMPOSE_VALUES = 100_000  # per file, with aliases expanded
MAX_PROJECT_VALUES = 1_000_000  # per project, counting every include and extends
MAX_PROJECT_PATH_FILES = 100_000  # in a project path that is sent without a `content` setting
MAX_PROJECT_PATH_SIZE = 1 << 30  # bytes; likewise
MAX_COMPOSE_INCLUDES = 1000
MAX_COMPOSE_DEPTH = 100
INT64, UINT64, UINT32 = range(-1 << 63, 1 << 63), range(1 << 64), range(1 << 32)  # what Docker's clients can parse
MAX_COMPOSE_READER_MEMORY = 1 << 30  # bytes, for the process that parses compose files for a daemon
MAX_DOCKERFILE_LINES = 100_000
MAX_EXPANSION = 1 << 20  # characters that variables may add to one string
MAX_TOTAL_EXPANSION = 64 << 20  # total per compose project or Dockerfile stage
MAX_IMAGE_CONFIG_SIZE = 4 << 20  # bytes
MAX_NETWORK_TASKS = 1022  # per network and node; a bridge has 1,023 ports, and one connects to other nodes
MAX_ARCHIVE_MEMBERS = 100_000  # in a `docker load` archive, excluding files inside layers
MAX_PLACEMENT_PREFERENCES = 50  # the scheduler recurses once for each
MAX_ERROR_PAGE_SIZE = 60 << 10  # bytes; the largest page determines HAProxy's buffer size for every connection


class LimitExceeded(InvalidArgument):
    """An input exceeds a limit that a daemon's settings can raise."""


class InputLimits(NamedTuple):
    tasks_per_node: int = 5000  # desired tasks of all services, per node
    completions: int = 100_000  # per job; each completion retains a task record
    entries: int = 1000  # per list or map in a request, unless `_LIMIT_BY_FIELD` names another limit
    long_lists: int = 20_000  # enough to publish all 16,384 dynamic ports
    batch: int = 1_000_000  # entries of a list that a program generates, such as the volumes of a node
    routes: int = 500  # hostnames and paths per service
    volumes: int = 250  # mounts per service
    environment: int = 10_000  # variables per container
    labels: int = 1 << 20  # characters per object
    connections: int = 4096  # concurrent API connections per daemon
    web_headers: int = 31  # KiB of headers in a request or response on a web route, including the URL
    audit_days: int = 90  # retention of audit records
    audit_size: int = 16  # MiB of audit records in a manager's memory


# Maps FIELD or STRUCT.FIELD to the limit on the length of that list or map in a request. The default is `entries`.
_LIMIT_BY_FIELD = {
    "env": "environment",
    "EnvFileTemplate.local": "environment",
    "ComposeContainer.variables": "environment",
    "ComposeContainer.published_ports": "long_lists",
    **dict.fromkeys(("args", "cmd", "command", "entrypoint", "extra_hosts", "hosts", "labels"), "long_lists"),
    **dict.fromkeys(("ports", "port_bindings", "exposed_ports"), "long_lists"),
    **dict.fromkeys(("PutManifest.blobs", "PutManifest.children", "Deployment.contents"), "long_lists"),
    **dict.fromkeys(("digests", "paths", "ReferenceQuery.candidates", "CheckFilesRequest.files"), "batch"),
    **dict.fromkeys(("Deployment.volumes", "Deployment.stale_tasks", "Deployment.notes"), "batch"),
}
_SETTING_NAMES = {field: field.replace("_", "-") for field in InputLimits._fields}  # as spelled in the setting
_current = InputLimits()


def parse_limits(overrides: Mapping[str, int]) -> InputLimits:
    """Return the default limits with the setting's overrides applied. Raises InvalidArgument."""
    for name, value in overrides.items():
        if name not in _SETTING_NAMES.values():
            raise InvalidArgument(f"unknown limit {name!r}: supported limits are {', '.join(_SETTING_NAMES.values())}")
        if value < 1:
            raise InvalidArgument(f"invalid limit {name}={value}: must be at least 1")
    return InputLimits(**{field: overrides[name] for field, name in _SETTING_NAMES.items() if name in overrides})


def configure_limits(overrides: Mapping[str, int]) -> None:
    """Set the process-wide limits. Call this once at startup."""
    global _current
    _current = parse_limits(overrides)


def current_limits() -> InputLimits:
    return _current


def out_of_range_message(number: int, allowed: range) -> str:
    """Return an error message if `number` is not in `allowed`, otherwise an empty string."""
    return "" if number in allowed else f"{number} is out of range ({allowed[0]} to {allowed[-1]})"


def check_limit(name: str, value: int, description: str, *, multiplier: int = 1) -> None:
    """Raise LimitExceeded if `value` exceeds the limit `name` times `multiplier`. `description` starts the message."""
    limit = getattr(_current, name) * multiplier
    if value > limit:
        raise LimitExceeded(
            f"{description}, but the limit is {limit}: reduce it, or raise the limit with the daemon option "
            f"--limits {_SETTING_NAMES[name]}=NUMBER"
        )


def entry_limit_name(struct: type, field: str) -> str:
    """Return the name of the limit on the number of entries in a request's field."""
    return _LIMIT_BY_FIELD.get(f"{struct.__name__}.{field}") or _LIMIT_BY_FIELD.get(field, "entries")


def check_label_limits(labels: Mapping[str, str]) -> None:
    size = sum(len(name) + len(value) for name, value in labels.items())
    check_limit("labels", size, f"the labels total {size} characters")
