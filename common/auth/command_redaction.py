"""Masks the values of variables wherever a response for the view role shows a command, a hook or a health check.

The commands of an object are searched for the values of its own stack. If a response does not name the stack, all values count.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Protocol

import msgspec

from common.compose.names import STACK_LABEL
from common.masking import MASK
from common.value_masking import mask_arguments, replace_values, select_secrets

# In lowercase. `Before` and `Behind` are the hooks of a volume.
_COMMAND_KEY = re.compile(r"command|args|cmd|entrypoint|test|(shoal\.)?(before|behind|pre_copy|post_copy)")
_EXEC_ACTION = re.compile(r"(exec_create: |exec_start: )(.*)", re.DOTALL)
# Matches the command in the error of a hook, or of the runtime.
_QUOTED_COMMAND = re.compile(r"""(\bcommand |\bhook |\bexec: )(['"])((?:\\.|(?!\2)[^\\])*)(\2?)""", re.DOTALL)
_HEALTH_CHECK_TYPES = ("CMD", "CMD-SHELL")
_LABEL_PATHS = (
    ("Config", "Labels"),
    ("Spec", "ContainerSpec", "Labels"),
    ("Spec", "Labels"),
    ("Actor", "Attributes"),
    ("Labels",),
)
_SHOWS_COMMAND = re.compile(
    rb'"(command|args|cmd|entrypoint|test|processes|(shoal\.)?(before|behind|pre_copy|post_copy))":|command |hook |exec[:_]',
    re.IGNORECASE,
)


class StackValues(msgspec.Struct, frozen=True, omit_defaults=True):
    """Holds a stack's current and former stored values, and the values in its services' environments, with the longest first."""

    stored: list[str] = []
    environment: list[str] = []


ValuesByStack = Mapping[str, StackValues]  # "" is the key for the objects outside stacks


class ValueReader(Protocol):
    async def __call__(self, stack: str = "") -> ValuesByStack:
        """Return the values of one stack, or by default those of the whole cluster."""


def may_show_command(body: bytes) -> bool:
    return _SHOWS_COMMAND.search(body) is not None


def mask_exec_action(action: str) -> str:
    """Mask the whole command in an event's action, for an object whose values are no longer known."""
    match = _EXEC_ACTION.fullmatch(action)
    return match[1] + MASK if match else action


def list_environment_values(document: Any) -> Iterator[str]:
    """Yield the values of all environment variables in the JSON form of a spec or a compose project, including those of hooks."""
    if isinstance(document, list):
        for item in document:
            yield from list_environment_values(item)
    elif isinstance(document, dict):
        for key, value in document.items():
            if key in ("Env", "environment") and isinstance(value, list):
                yield from (str(item).partition("=")[2] for item in value)
            elif key == "environment" and isinstance(value, dict):
                yield from (item for item in value.values() if isinstance(item, str))
            else:
                yield from list_environment_values(value)


class CommandRedactor:
    def __init__(self, values: ValuesByStack) -> None:
        self._values = values
        stored = select_secrets(value for stack in values.values() for value in stack.stored)
        environment = select_secrets(value for stack in values.values() for value in stack.environment)
        self._all = StackValues(stored, environment)
        self._outside_stacks = StackValues(stored, values.get("", StackValues()).environment)

    def redact(self, document: Any) -> Any:
        return self._redact(document, self._all)

    def _redact(self, value: Any, values: StackValues) -> Any:
        match value:
            case str():
                return _mask_text(value, values)
            case list():
                return [self._redact(item, values) for item in value]
            case dict():
                if values is self._all:
                    values = self._select_values(value)
                return {key: self._redact_field(value, key, values) for key in value}
        return value

    def _select_values(self, object: dict[str, Any]) -> StackValues:
        """Return the values of the object's stack, or all values if it does not show whether it belongs to one."""
        if "Revisions" in object and isinstance(object.get("Name"), str):
            return self._values.get(object["Name"], self._all)

        label_sets = [labels for path in _LABEL_PATHS if isinstance(labels := _follow(object, path), dict)]
        for labels in label_sets:
            if STACK_LABEL in labels:
                return self._values.get(labels[STACK_LABEL], self._outside_stacks)
        is_container = "Command" in object or "HostConfig" in object
        return self._outside_stacks if is_container and label_sets else self._all

    def _redact_field(self, object: dict[str, Any], key: str, values: StackValues) -> Any:
        value = object[key]
        is_command = _COMMAND_KEY.fullmatch(key.lower()) or (key == "Path" and "Args" in object)
        match value:
            case str() if is_command:
                return _mask_line(value, values)
            case [str() as first, *rest] if is_command and first in _HEALTH_CHECK_TYPES and rest:
                return [first, *mask_arguments([*map(str, rest)], values.stored, values.environment)]
            case [str(), *_] if is_command:
                return mask_arguments([*map(str, value)], values.stored, values.environment)
            case list() if key == "Processes":  # the last column has the command
                return [[*row[:-1], _mask_line(row[-1], values)] for row in value]
            case str() if key == "Output":  # of a health check, whose shell repeats a command that it cannot run
                return _replace_all(value, values)
        return self._redact(value, values)


def _follow(value: Any, path: tuple[str, ...]) -> Any:
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _mask_line(line: str, values: StackValues) -> str:
    return " ".join(mask_arguments([line], values.stored, values.environment))


def _replace_all(text: str, values: StackValues) -> str:
    return replace_values(replace_values(text, values.stored), values.environment)


def _mask_quoted(match: re.Match[str], values: StackValues) -> str:
    prefix, opening, command, closing = match.groups()
    masked = _mask_line(command, values) if closing else MASK  # a shortened message can end within a value
    return f"{prefix}{opening}{masked}{closing}"


def _mask_text(text: str, values: StackValues) -> str:
    """Mask the command in an event's action or in an error, and the output that follows it there."""
    if action := _EXEC_ACTION.fullmatch(text):
        return action[1] + _mask_line(action[2], values)

    first = _QUOTED_COMMAND.search(text)
    if first is None:
        return text
    rest = _QUOTED_COMMAND.sub(lambda match: _mask_quoted(match, values), text[first.start() :])
    return text[: first.start()] + _replace_all(rest, values)
