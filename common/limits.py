"""How much Shoal takes at most of what could use up a machine: every such limit, each checked before any work is done.

Those of `Limits` are constants of a process, raised or lowered once at its start by the setting `limits`; the others are fixed.
docs/reference/limits.md shows them all to users.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from common.errors import InvalidArgument

MAX_JSON_BODY = 16 << 20  # bytes
MAX_JSON_DEPTH = 100  # far more than any request has, and far less than what ends a recursion
MAX_USER_FILE_SIZE = 4 << 20  # bytes: settings, compose files, accounts
MAX_COMPOSE_VALUES = 100_000  # an alias counts as all that it stands for
MAX_PROJECT_VALUES = 1_000_000  # of a project, as often as they are included and extended
MAX_COMPOSE_INCLUDES = 1000
MAX_COMPOSE_DEPTH = 100
INT64, UINT64, UINT32 = range(-1 << 63, 1 << 63), range(1 << 64), range(1 << 32)  # what Docker's clients can read
MAX_COMPOSE_READER_MEMORY = 1 << 30  # bytes of the process that reads compose files for a daemon
MAX_DOCKERFILE_LINES = 100_000
MAX_EXPANSION = 1 << 20  # characters that variables may put into one text of a file that users write
MAX_TOTAL_EXPANSION = 64 << 20  # the same for all texts of a project, or of one stage of a Dockerfile
MAX_IMAGE_CONFIG_SIZE = 4 << 20  # bytes
MAX_NETWORK_TASKS = (
    1022  # of one network on one node: the kernel's bridge has 1,023 ports, and other nodes are behind one of them
)
MAX_ARCHIVE_MEMBERS = 100_000  # of `docker load`: not of the layers in it


class Limits(NamedTuple):
    tasks_per_node: int = 5000  # that all services of a cluster ask for, for each of its nodes
    completions: int = 100_000  # of one job: the records of its tasks stay
    volumes: int = 250  # that one service mounts
    environment: int = 10_000  # variables of one container
    labels: int = 1 << 20  # characters of one object's labels
    connections: int = 4096  # to one daemon's API at once
    audit_days: int = 90  # that the record of a change stays
    audit_size: int = 16  # MiB of memory that all such records take on a manager


_SETTING_NAMES = {field: field.replace("_", "-") for field in Limits._fields}  # as the setting has them
_current = Limits()


def parse_limits(given: Mapping[str, int]) -> Limits:
    """The limits with what the setting says. Raises InvalidArgument."""
    for name, value in given.items():
        if name not in _SETTING_NAMES.values():
            raise InvalidArgument(f"unknown limit {name!r}: known are {', '.join(_SETTING_NAMES.values())}")
        if value < 1:
            raise InvalidArgument(f"invalid limit {name}={value}: use a number from 1 on")
    return Limits(**{field: given[name] for field, name in _SETTING_NAMES.items() if name in given})


def configure_limits(given: Mapping[str, int]) -> None:
    """For a process that starts."""
    global _current
    _current = parse_limits(given)


def current_limits() -> Limits:
    return _current


def range_violation(number: int, allowed: range) -> str:
    """What is wrong with a number that is not in `allowed`, as a sentence's end; "" for one that is."""
    return "" if number in allowed else f"{number} is no number from {allowed[0]} to {allowed[-1]}"


def check_limit(name: str, value: int, what: str, *, times: int = 1) -> None:
    """Raises InvalidArgument where `value` is over the limit `name` (of each of `times`); `what` begins the sentence."""
    limit = getattr(_current, name) * times
    if value > limit:
        raise InvalidArgument(
            f"{what}, and the limit is {limit}: ask for less, or raise it by the daemon's setting --limits {_SETTING_NAMES[name]}=NUMBER"
        )


def check_labels(labels: Mapping[str, str]) -> None:
    size = sum(len(name) + len(value) for name, value in labels.items())
    check_limit("labels", size, f"the labels have {size} characters")


def check_environment(variables: Iterable[str]) -> None:
    count = sum(1 for _ in variables)
    check_limit("environment", count, f"the container has {count} environment variables")
