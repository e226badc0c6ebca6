"""Parses YAML with compose's rules: keys are always strings, duplicate keys are errors, and tags control merging.

The tree is built from parser events without recursion and within limits, because a small file can describe a tree that exhausts
memory.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from common.compose.errors import first_path_segment
from common.compose.override import YamlOverrideTag
from common.compose.scalars import resolve_yaml_scalar
from common.composefile.yaml_hints import explain_yaml_error, format_source_excerpt
from common.errors import InvalidArgument
from common.limits import MAX_COMPOSE_DEPTH, MAX_COMPOSE_VALUES, MAX_TOTAL_EXPANSION
from common.masking import mask_credentials
from common.text.suggest import closest_match

_STR_TAG, _STANDARD_TAG_PREFIX = "tag:yaml.org,2002:str", "tag:yaml.org,2002:"


class FileProblem(NamedTuple):
    """Describes an error in a file. `file` is empty and `line` is 0 if they are unknown."""

    file: str
    line: int
    text: str

    def format(self) -> str:
        location = format_location(self.file, self.line)
        return f"{location}: {self.text}" if location else self.text


class InvalidFile(InvalidArgument):
    """Reports errors together with their locations, so that an editor can mark the lines."""

    def __init__(self, *problems: FileProblem) -> None:
        super().__init__("\n".join(problem.format() for problem in problems))
        self.problems = [problem._replace(text=mask_credentials(problem.text)) for problem in problems]


def format_location(file: str, line: int) -> str:
    return f"{file}, line {line}" if line else file


class YamlSyntaxError(InvalidFile):
    """Reports invalid YAML. `excerpt` holds the offending lines for display in a terminal."""

    def __init__(self, problem: FileProblem, excerpt: str) -> None:
        super().__init__(problem)
        self.excerpt = excerpt


class YamlDocument(NamedTuple):
    """Holds a parsed YAML document.

    `lines[id(collection)][key or index]` is the line number of an entry in a map or list. The IDs are valid as long as `content` is
    alive.
    """

    name: str
    content: dict[str, Any]
    lines: dict[int, dict[str | int, int]]

    def find(self, path: str) -> tuple[int, int]:
        """Resolve as much as possible of a path such as `services.web.ports[0]`. Return the resolved length and the line number."""
        value: Any = self.content
        offset = line = 0
        while segment := first_path_segment(value, path[offset:]):
            key, length = segment
            line = self.lines.get(id(value), {}).get(key, line)
            offset += length
            value = value[key]
            value = value.value if isinstance(value, YamlOverrideTag) else value
        return offset, line

    def location(self, path: str) -> str:
        """Return the location of `path` as a message prefix, such as `compose.yaml, line 3`."""
        _, line = self.find(path)
        return format_location(self.name, line)


def parse_yaml_documents(text: str, name: str) -> list[YamlDocument]:
    """Parse all documents in a file. Raises InvalidArgument with the line number."""
    loader = getattr(yaml, "CLoader", yaml.Loader)
    try:
        builder = _Builder(name)
        roots = list(builder.build(yaml.parse(text, Loader=loader)))
    except yaml.MarkedYAMLError as error:
        raise _syntax_error(error, text, name) from None
    except yaml.YAMLError as error:
        raise InvalidFile(FileProblem(name, 0, f"invalid YAML: {error}")) from None
    for content in roots:
        if not isinstance(content, dict):
            raise InvalidFile(FileProblem(name, 0, "the top level must be a mapping with a `services` key"))
    return [YamlDocument(name, content, builder.lines) for content in roots]


def _syntax_error(error: yaml.MarkedYAMLError, text: str, name: str) -> InvalidArgument:
    hint = explain_yaml_error(text, error)
    if hint is None:
        return InvalidFile(FileProblem(name, 0, f"invalid YAML: {error}"))
    return YamlSyntaxError(FileProblem(name, hint.line, hint.message), format_source_excerpt(text, hint.line))


class _OpenCollection:
    """Holds a map or list that is still being parsed. `key` is the key that awaits its value."""

    def __init__(self, value: dict[str, Any] | list[Any], event: Any, count_at_start: int) -> None:
        self.value = value
        self.anchor, self.tag, self.line = event.anchor, event.tag, event.start_mark.line + 1
        self.count_at_start = count_at_start  # values counted before this one
        self.depth = 1
        self.key: str | None = None
        self.lines: dict[str | int, int] = {}  # by key or list index
        self.merged: list[dict[str, Any]] = []  # maps merged in by `<<`


class _Builder:
    def __init__(self, name: str) -> None:
        self._name = name
        self.lines: dict[int, dict[str | int, int]] = {}  # see YamlDocument
        self._stack: list[_OpenCollection] = []
        self._anchors: dict[str, tuple[Any, int, int]] = {}  # value, number of values in it, depth
        self._count = 0
        self._aliased_characters = 0
        self._root: Any = None

    def build(self, events: Iterator[Any]) -> Iterator[Any]:
        for event in events:
            if isinstance(event, yaml.ScalarEvent):
                self._add_scalar(event)
            elif isinstance(event, yaml.AliasEvent):
                self._add_alias(event)
            elif isinstance(event, yaml.CollectionStartEvent):
                value: Any = {} if isinstance(event, yaml.MappingStartEvent) else []
                self._stack.append(_OpenCollection(value, event, self._count))
                self._check_limits(event, len(self._stack))
            elif isinstance(event, yaml.CollectionEndEvent):
                self._close(event)
            elif isinstance(event, yaml.DocumentEndEvent) and self._root is not None:
                yield self._root
                self._root, self._anchors = None, {}

    def _add_scalar(self, event: Any) -> None:
        """Add a scalar. Keys stay strings, and unquoted values are resolved to their type."""
        container = self._stack[-1] if self._stack else None
        if container is not None and isinstance(container.value, dict) and container.key is None:
            self._add_key(container, event)
            return
        tagged = event.tag is not None and event.tag != "!"
        plain = event.implicit[0] or (tagged and event.tag.startswith(_STANDARD_TAG_PREFIX) and event.tag != _STR_TAG)
        value = resolve_yaml_scalar(event.value) if plain else event.value
        self._record_anchor(event, value, 1, 0)
        self._add_value(event, _apply_tag(event.tag, value), 0)

    def _add_key(self, container: _OpenCollection, event: Any) -> None:
        key, line = event.value, event.start_mark.line + 1
        if key in container.lines:
            raise self._error(event, f"key {key!r} is already defined on line {container.lines[key]}")
        self._record_anchor(event, key, 1, 0)
        container.key, container.lines[key] = key, line

    def _add_alias(self, event: Any) -> None:
        if event.anchor not in self._anchors:
            inside = any(container.anchor == event.anchor for container in self._stack)
            raise self._error(
                event,
                f"alias *{event.anchor} "
                + ("refers to itself" if inside else self._missing_anchor_message(event.anchor)),
            )
        value, count, depth = self._anchors[event.anchor]
        self._count += count
        self._aliased_characters += _count_characters(value)
        if self._aliased_characters > MAX_TOTAL_EXPANSION:
            raise self._error(event, f"the file's aliases expand to more than {MAX_TOTAL_EXPANSION >> 20} MiB")
        container = self._stack[-1] if self._stack else None
        if container is not None and isinstance(container.value, dict) and container.key is None:
            raise self._error(event, f"alias *{event.anchor} cannot be used as a key")
        self._add_value(event, value, depth)

    def _missing_anchor_message(self, name: str) -> str:
        closest = closest_match(name, self._anchors)
        return f"has no preceding anchor &{name}" + (f": did you mean *{closest}?" if closest else "")

    def _close(self, event: Any) -> None:
        closed = self._stack.pop()
        if isinstance(closed.value, dict):
            for source in closed.merged:
                for key, value in source.items():
                    if key not in closed.value:
                        closed.value[key] = value
                        closed.lines[key] = self.lines[id(source)][key]
        self.lines[id(closed.value)] = closed.lines
        self._record_anchor(closed, closed.value, self._count - closed.count_at_start, closed.depth)
        self._add_value(event, _apply_tag(closed.tag, closed.value), closed.depth, closed.line)

    def _record_anchor(self, anchored: Any, value: Any, count: int, depth: int) -> None:
        if anchored.anchor:
            self._anchors[anchored.anchor] = (value, count, depth)

    def _add_value(self, event: Any, value: Any, depth: int, line: int = 0) -> None:
        self._count += 1
        if not self._stack:
            self._root = value
            return
        container = self._stack[-1]
        container.depth = max(container.depth, depth + 1)
        self._check_limits(event, len(self._stack) + depth)
        if isinstance(container.value, list):
            container.lines[len(container.value)] = line or event.start_mark.line + 1
            container.value.append(value)
        elif container.key is None:
            raise self._error(event, "a mapping or list cannot be used as a key: quote strings that start with { or [")
        elif container.key == "<<":
            container.merged += self._merge_sources(event, value)
            container.key = None
        else:
            container.value[container.key] = value
            container.key = None

    def _merge_sources(self, event: Any, value: Any) -> list[dict[str, Any]]:
        sources = value if isinstance(value, list) else [value]
        if not all(isinstance(source, dict) for source in sources):
            raise self._error(event, "<< requires a mapping or a list of mappings")
        return sources

    def _check_limits(self, event: Any, depth: int) -> None:
        if depth > MAX_COMPOSE_DEPTH:
            raise self._error(event, f"nesting exceeds {MAX_COMPOSE_DEPTH} levels")
        if self._count > MAX_COMPOSE_VALUES:
            raise self._error(event, f"the file has more than {MAX_COMPOSE_VALUES} values after expanding aliases")

    def _error(self, event: Any, message: str) -> InvalidArgument:
        return InvalidFile(FileProblem(self._name, event.start_mark.line + 1, message))


def _count_characters(value: Any) -> int:
    if isinstance(value, YamlOverrideTag):
        return _count_characters(value.value)
    if isinstance(value, dict):
        return sum(len(key) + _count_characters(item) for key, item in value.items())
    if isinstance(value, list):
        return sum(map(_count_characters, value))
    return len(value) if isinstance(value, str) else 0


def _apply_tag(tag: str | None, value: Any) -> Any:
    if tag == "!reset":
        return YamlOverrideTag(None)
    return YamlOverrideTag(value) if tag == "!override" else value
