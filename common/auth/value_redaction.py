"""Finds the texts of a JSON document that can hold the values of variables, and masks them.

1. Names, images, ports and addresses are never masked, and neither are Shoal's own states and timestamps.
2. Commands follow the rules of plans (common/value_masking.py).
3. In a container's output, stored values and the values in environments are masked.
4. In every other text, stored values are masked. A new field is therefore masked without a change here.

A text is searched for the values of its owner: its stack or its service. If the document does not name one, all values count.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from enum import Enum, auto
from functools import cached_property, lru_cache
from typing import Any, NamedTuple, Protocol

import msgspec

from common.compose.names import STACK_LABEL
from common.container_output import mask_container_output, may_quote_container
from common.masking import MASK
from common.text_masking import TextMasker
from common.value_masking import MIN_SECRET_LENGTH, mask_arguments, select_secrets

OUTSIDE_STACKS = ""  # the owner of standalone containers and services

# These match a key in lowercase, without underscores. `Before` and `Behind` are the hooks of a volume.
_COMMAND_KEY = re.compile(r"command|args|cmd|entrypoint|test|(shoal\.)?(before|behind|precopy|postcopy)")
_PUBLIC_KEY = re.compile(
    r"""
    .*(name|id)s? | (stack|service|node|task|container|network|secret|config|profile|holder)s? | aliases | subject
      | (preview)?group | home | by | author | resource | rolledback | branch | commit
    | .*(image|digest|tag)s? | from | repository | registry | platforms? | os | architecture | layers
    | .*ports? | protocol
    | .*addr(ess(es)?)? | (extra)?hosts? | (host)?ip | dns | nameservers | gateway | subnet | domain | urls | shown | routes? | allowed
    | .*(state|type|kind|mode|action|version) | status | level | role | availability | reachability | scope | .*driver
      | runtime | restart | order | condition | check | topic | cause | outcome | desired | stopreason
    """,
    re.VERBOSE,
)
# Clients parse these, whatever their key is. The stored value 0.0.0.0 occurs in the subnet 10.0.0.0/8.
_ADDRESS_OR_TIME = re.compile(r"(\d{1,3}\.){3}\d{1,3}([/:]\d{1,5})?|\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)")
# Users choose the keys in these, so `name` is no name. Neither is that of a secret's file, which is a path.
_USER_MAP_KEY = re.compile(r".*(labels|headers|opts|options)|attributes|sysctls|file")
_PUBLIC_LABEL = re.compile(r"com\.docker\.(stack|swarm|compose)\..+")
_PUBLIC_EVENT_ATTRIBUTE = re.compile(r"name|image|(image|state|updatestate|role|availability|home)\.(old|new)")
# Clients send these parts of a response back, so only a role that changes nothing may get them with masks.
_EDITABLE_KEYS = frozenset({"Spec", "PreviousSpec", "Project", "Values", "Editable"})

_EXEC_ACTION = re.compile(r"(exec_create: |exec_start: )(.*)", re.DOTALL)
# Matches the command in the error of a hook, or of the runtime.
_QUOTED_COMMAND = re.compile(r"""(\bcommand |\bhook |\bexec: )(['"])((?:\\.|(?!\2)[^\\])*)(\2?)""", re.DOTALL)
_CUT_WORD = re.compile(r"(?<=^: …)\S+")  # a summary keeps only the end of the output, and can begin within a value
_HEALTH_CHECK_TYPES = ("CMD", "CMD-SHELL")
_LABEL_PATHS = (
    ("Config", "Labels"),
    ("Spec", "ContainerSpec", "Labels"),
    ("Spec", "Labels"),
    ("Actor", "Attributes"),
    ("Labels",),
)


class StackValues(msgspec.Struct, frozen=True, omit_defaults=True):
    """Holds a stack's current and former stored values, and the values in its services' environments, with the longest first.

    `names` lists its names, images and addresses, which stay readable inside messages.
    """

    stored: list[str] = []
    environment: list[str] = []
    names: list[str] = []


ValuesByOwner = Mapping[str, StackValues]  # by stack name or service ID


class ValueReader(Protocol):
    async def __call__(self, owners: Collection[str]) -> ValuesByOwner:
        """Return the values of these owners. If one is unknown or OUTSIDE_STACKS, add those of the whole cluster."""


def merge_values(parts: Collection[StackValues]) -> StackValues:
    return StackValues(
        stored=select_secrets(value for part in parts for value in part.stored),
        environment=select_secrets(value for part in parts for value in part.environment),
        names=sorted({name for part in parts for name in part.names}),
    )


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


class ValueMasker:
    """Masks one owner's values, with a method for each kind of text."""

    def __init__(self, values: StackValues) -> None:
        self._values = values
        self._commands: dict[tuple[str, ...], list[str]] = {}  # the tasks of a service repeat its commands

    @cached_property
    def _stored(self) -> TextMasker:
        return TextMasker(self._values.stored, self._values.names)

    @cached_property
    def _stored_and_environment(self) -> TextMasker:
        return TextMasker([*self._values.stored, *self._values.environment], self._values.names)

    def mask_arguments(self, arguments: list[Any]) -> list[str]:
        if arguments[0] in _HEALTH_CHECK_TYPES and arguments[1:]:
            return [arguments[0], *self._mask_command(arguments[1:])]
        return self._mask_command(arguments)

    def mask_command_line(self, line: str) -> str:
        return " ".join(self._mask_command([line]))

    def mask_output(self, output: str) -> str:
        return self._stored_and_environment.mask(output)

    def mask_failure_summary(self, text: str) -> str:
        return mask_container_output(text, lambda output: self._stored.mask(self._mask_cut_word(output)))

    def mask_text(self, text: str) -> str:
        if action := _EXEC_ACTION.fullmatch(text):
            return action[1] + self.mask_command_line(action[2])

        text = _QUOTED_COMMAND.sub(self._mask_quoted_command, text)
        text = mask_container_output(text, lambda output: self.mask_output(self._mask_cut_word(output)))
        return self._stored.mask(text)

    def _mask_cut_word(self, output: str) -> str:
        return _CUT_WORD.sub(MASK, output) if self._values.stored else output

    def _mask_command(self, arguments: list[Any]) -> list[str]:
        key = tuple(map(str, arguments))
        if key not in self._commands:
            masked = mask_arguments([*key], self._values.stored, self._values.environment)
            self._commands[key] = [*map(self.mask_output, masked)]  # a process list can have one line of a value
        return self._commands[key]

    def _mask_quoted_command(self, match: re.Match[str]) -> str:
        prefix, opening, command, closing = match.groups()
        masked = self.mask_command_line(command) if closing else MASK  # a shortened message can end within a value
        return f"{prefix}{opening}{masked}{closing}"


class MaskableText(NamedTuple):
    """Locates a text or a command at `parent[key]`. `owner` is None if the document does not show it."""

    parent: Any
    key: str | int
    owner: str | None
    mask: Callable[[ValueMasker, Any], Any]


def mask_texts(texts: Collection[MaskableText], values: ValuesByOwner) -> None:
    """Replace the texts in their document."""
    distinct = {id(own): own for own in values.values()}  # a stack and its services share one object
    masker_by_id = {key: ValueMasker(own) for key, own in distinct.items()}
    maskers = {owner: masker_by_id[id(own)] for owner, own in values.items()}

    everything = merge_values(distinct.values())
    outside = values.get(OUTSIDE_STACKS, StackValues())
    maskers[OUTSIDE_STACKS] = ValueMasker(msgspec.structs.replace(everything, environment=outside.environment))
    fallback = ValueMasker(everything)

    for text in texts:
        masker = fallback if text.owner is None else maskers.get(text.owner, fallback)
        text.parent[text.key] = text.mask(masker, text.parent[text.key])


def find_failure_summaries(node: Any, owner: str | None = None) -> Iterator[MaskableText]:
    """Yield the errors that quote a container's output or a hook's command."""
    if isinstance(node, dict):
        owner = _find_owner(node, owner)
    for key, value in _list_entries(node):
        if isinstance(value, str):
            if owner != OUTSIDE_STACKS and may_quote_container(value.encode()):
                yield MaskableText(node, key, owner, ValueMasker.mask_failure_summary)
        elif isinstance(value, dict | list) and key not in _EDITABLE_KEYS:
            yield from find_failure_summaries(value, owner)


class _KeyKind(Enum):
    PUBLIC = auto()
    COMMAND = auto()
    USER_MAP = auto()
    OTHER = auto()


@lru_cache(maxsize=4096)
def _classify_key(key: str, user_map: str) -> _KeyKind:
    """`user_map` is the key of the enclosing map of labels or options, or ""."""
    normalized = key.lower().replace("_", "")
    if _COMMAND_KEY.fullmatch(normalized):
        return _KeyKind.COMMAND
    if user_map:
        is_public = _PUBLIC_LABEL.fullmatch(key) or (
            user_map == "Attributes" and _PUBLIC_EVENT_ATTRIBUTE.fullmatch(key)
        )
        return _KeyKind.PUBLIC if is_public else _KeyKind.OTHER
    if _USER_MAP_KEY.fullmatch(normalized):
        return _KeyKind.USER_MAP
    return _KeyKind.PUBLIC if _PUBLIC_KEY.fullmatch(normalized) else _KeyKind.OTHER


def find_private_texts(node: Any, owner: str | None = None, user_map: str = "") -> Iterator[MaskableText]:
    """Yield every text that rule 1 does not exempt."""
    if isinstance(node, list):
        for index, item in enumerate(node):
            if isinstance(item, str) and not _ADDRESS_OR_TIME.fullmatch(item):
                yield MaskableText(node, index, owner, ValueMasker.mask_text)
            elif isinstance(item, dict | list):
                yield from find_private_texts(item, owner)
    elif isinstance(node, dict):
        owner = owner if user_map else _find_owner(node, owner)
        for key, value in node.items():
            if value and isinstance(value, str | list | dict):
                yield from _find_in_field(node, key, owner, user_map)


def _find_in_field(node: dict[str, Any], key: str, owner: str | None, user_map: str) -> Iterator[MaskableText]:
    value = node[key]
    kind = _KeyKind.COMMAND if key == "Path" and "Args" in node else _classify_key(key, user_map)
    match value:
        case dict():
            yield from find_private_texts(value, owner, key if kind is _KeyKind.USER_MAP else user_map)
        case str() if kind is _KeyKind.COMMAND:
            yield MaskableText(node, key, owner, ValueMasker.mask_command_line)
        case str() if key == "Output":  # of a health check
            yield MaskableText(node, key, owner, ValueMasker.mask_output)
        case str() if not user_map and _ADDRESS_OR_TIME.fullmatch(value):
            pass
        case str():
            is_private = kind is not _KeyKind.PUBLIC or _EXEC_ACTION.match(value)
            if is_private and len(value) >= MIN_SECRET_LENGTH:
                yield MaskableText(node, key, owner, ValueMasker.mask_text)
        case [str(), *_] if kind is _KeyKind.COMMAND:
            yield MaskableText(node, key, owner, ValueMasker.mask_arguments)
        case [str(), *_] if kind is _KeyKind.PUBLIC:
            pass
        case list() if key == "Processes":  # the last column has the command
            yield from (MaskableText(row, -1, owner, ValueMasker.mask_command_line) for row in value)
        case list():
            yield from find_private_texts(value, owner)


def _list_entries(node: Any) -> Collection[tuple[Any, Any]]:
    if isinstance(node, dict):
        return node.items()
    return [*enumerate(node)] if isinstance(node, list) else ()


def _find_owner(node: dict[str, Any], enclosing: str | None) -> str | None:
    """Return the owner that an object names, or else that of the object around it."""
    if enclosing:
        return enclosing
    match node:
        case {"Revisions": _, "Name": str(stack)}:
            return stack
        case {"Stack": str(stack)} | {"stack": str(stack)} if stack:
            return stack
        case {"slot": _, "service": str(service_id)} | {"health": _, "id": str(service_id)}:  # summaries in a watch
            return service_id

    label_sets = [labels for path in _LABEL_PATHS if isinstance(labels := _follow(node, path), dict)]
    for labels in label_sets:
        if STACK_LABEL in labels:
            return str(labels[STACK_LABEL])
    is_container = "Command" in node or "HostConfig" in node
    return OUTSIDE_STACKS if is_container and label_sets else enclosing


def _follow(value: Any, path: tuple[str, ...]) -> Any:
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value
