"""Masks known values in free text, such as a label or an error, in time that does not depend on the number of values."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from common.masking import MASK
from common.value_masking import MIN_SECRET_LENGTH, select_secrets

Span = tuple[int, int]


class TextMasker:
    """Masks `values`, except inside `names`: the value `postgres` leaves the service `shop_postgres` readable.

    It matches no part of a line of a value. Whoever can choose a text could otherwise guess the value one character at a time.
    """

    def __init__(self, values: Iterable[str], names: Collection[str] = ()) -> None:
        self._names = select_secrets(names)  # a shorter name holds no value, but an empty one would match everywhere
        spellings = select_secrets(spelling for value in values for spelling in _list_spellings(value))
        self._spellings_by_start: defaultdict[str, list[str]] = defaultdict(list)
        for spelling in spellings:
            self._spellings_by_start[spelling[:MIN_SECRET_LENGTH]].append(spelling)
        self._results: dict[str, str] = {}  # the tasks of a service repeat its texts

    def mask(self, text: str) -> str:
        if not self._spellings_by_start:
            return text
        if text not in self._results:
            spans = [span for span in self._find_values(text) if not self._is_inside_name(text, span)]
            self._results[text] = _mask_spans(text, spans)
        return self._results[text]

    def _find_values(self, text: str) -> Iterator[Span]:
        for start in range(len(text) - MIN_SECRET_LENGTH + 1):
            for spelling in self._spellings_by_start.get(text[start : start + MIN_SECRET_LENGTH], ()):
                if text.startswith(spelling, start):
                    yield start, start + len(spelling)

    def _is_inside_name(self, text: str, span: Span) -> bool:
        start, end = span
        return any(name in text[max(end - len(name), 0) : start + len(name)] for name in self._names)


def _list_spellings(value: str) -> Iterator[str]:
    """Yield the value as it appears in plain text, in a summary that joins lines, and in a quoted string."""
    yield value
    yield from (line.strip() for line in value.splitlines())
    yield json.dumps(value)[1:-1]
    yield repr(value)[1:-1]


def _mask_spans(text: str, spans: Iterable[Span]) -> str:
    parts = []
    position = 0
    for start, end in sorted(spans):
        if start >= position:
            parts += [text[position:start], MASK]
        position = max(position, end)
    return "".join(parts) + text[position:]
