"""Parses the `filters` query parameter of list endpoints, a JSON map from name to values.

Docker sends both {"label": ["a", "b"]} and the legacy {"label": {"a": true}}. Null means no filter. Unknown filters are rejected.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec

from common.errors import InvalidArgument
from common.text.booleans import parse_bool
from common.text.regexes import RegexSet


class QueryFilters:
    """Holds parsed filters. `values(name)` is empty for a filter that was not given."""

    def __init__(self, values: Mapping[str, Collection[str]] | None = None) -> None:
        self._values = {name: tuple(items) for name, items in (values or {}).items()}
        self._expressions: dict[str, RegexSet] = {}

    @classmethod
    def parse(cls, text: str | None, supported: Collection[str]) -> QueryFilters:
        """Parse the query parameter. Raises InvalidArgument for invalid JSON or a filter that is not in `supported`."""
        if not text:
            return cls()
        try:
            raw = msgspec.json.decode(text, type=dict[str, list[str] | dict[str, bool] | None] | None) or {}
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid filters {text!r}: {error}") from None
        for name in raw:
            if name not in supported:
                raise InvalidArgument(f"invalid filter {name!r}: supported filters are {', '.join(sorted(supported))}")
        return cls(
            {n: [key for key, on in v.items() if on] if isinstance(v, dict) else v or () for n, v in raw.items()}
        )

    def __bool__(self) -> bool:
        return any(self._values.values())

    def __contains__(self, name: str) -> bool:
        return bool(self._values.get(name))

    def values(self, name: str) -> tuple[str, ...]:
        return self._values.get(name, ())

    def bool_value(self, name: str, default: bool | None = None) -> bool | None:
        """Return the value of a boolean filter such as `dangling`, or `default` if it is absent."""
        values = self.values(name)
        if not values:
            return default
        flags = {parse_bool(text) for text in values}
        if len(flags) != 1 or None in flags:
            raise InvalidArgument(f"invalid filter '{name}={','.join(values)}': use true or false")
        return flags.pop()

    def matches_exact(self, name: str, value: str) -> bool:
        """Return whether the filter is absent or one of its values equals `value`."""
        values = self.values(name)
        return not values or value in values

    def matches_prefix(self, name: str, value: str) -> bool:
        """Return whether the filter is absent or one of its values is a prefix of `value`."""
        prefixes = self.values(name)
        return not prefixes or any(value.startswith(text) for text in prefixes)

    def matches_regex(self, name: str, *candidates: str) -> bool:
        """Return whether the filter is absent or any candidate matches one of its values, which are regular expressions."""
        patterns = self.values(name)
        if not patterns or any(text in patterns for text in candidates):
            return True
        if name not in self._expressions:
            self._expressions[name] = RegexSet(patterns)
        return any(map(self._expressions[name].matches, candidates))

    def matches_labels(self, labels: Mapping[str, str], name: str = "label") -> bool:
        """Return whether `labels` matches every `key` or `key=value` in the filter, and no value in the negated filter `label!`."""
        return all(has_label(labels, text) for text in self.values(name)) and not any(
            has_label(labels, text) for text in self.values(name + "!")
        )


def has_label(labels: Mapping[str, str], selector: str) -> bool:
    key, equals, value = selector.partition("=")
    return key in labels and (not equals or labels[key] == value)
