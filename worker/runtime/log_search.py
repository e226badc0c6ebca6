"""Searches a CRI-format log for the lines that match a regular expression.

Parsing every record would be fifty times slower than `grep`. The search therefore scans whole blocks of the file, and parses only the
candidates: records in which the scan finds the pattern, and the parts of split lines, since a match may span two parts.
"""

from __future__ import annotations

import ctypes
import re
from collections.abc import Iterator

from common.text.regexes import compile_log_pattern, compile_regex
from worker.runtime.base import LogLine
from worker.runtime.cri import CriLogParser

_PARTIAL_FLAG = b" P "
_TWO_PARTS_PATTERN = re.compile(rb"(?<=^.{35} (stdout|stderr)) P (.*)\n.{35} \1 F (.*\n)", re.MULTILINE)
# Matches the anchors of an RE2 pattern, and as group 1 the constructs in which their characters mean something else.
_ANCHOR_PATTERN = re.compile(
    r"\\[Az]|[$^]|(\\Q.*?(?:\\E|\Z)|\\[pP]\{[^}]*\}|\\.|\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^]\\])*\])", re.DOTALL
)
_strstr = ctypes.PyDLL(None).strstr
_strstr.argtypes, _strstr.restype = (ctypes.c_void_p, ctypes.c_char_p), ctypes.c_void_p


class LogPattern:
    """Holds the two compiled forms of a pattern. Raises InvalidArgument."""

    def __init__(self, expression: str) -> None:
        self._in_line = compile_log_pattern(expression)
        # In a block, a line's text follows its record header, where anchors would not match. An empty group replaces them.
        unanchored = _ANCHOR_PATTERN.sub(lambda match: match[1] or "(?:)", expression)
        self._in_block = compile_regex(unanchored.encode(errors="replace"), never_nl=True, never_capture=True)

    def matches(self, line: LogLine) -> bool:
        return self._in_line.search(line.data.rstrip(b"\r\n")) is not None

    def find_candidates(self, block: bytes, start: int, end: int) -> Iterator[int]:
        """Yield an offset in each record of `block[start:end]` that may match."""
        while start < end and (match := self._in_block.search(block, start, end)) and (offset := match.start()) < end:
            yield offset
            start = block.index(b"\n", offset) + 1


class MatchingLineParser(CriLogParser):
    """Returns only the lines that match the pattern."""

    def __init__(self, pattern: LogPattern) -> None:
        super().__init__()
        self._pattern = pattern

    def feed(self, data: bytes) -> list[LogLine]:
        return [*filter(self._pattern.matches, super().feed(data))]

    def flush(self) -> list[LogLine]:
        return [*filter(self._pattern.matches, super().flush())]

    def _split_records(self, data: bytes) -> Iterator[bytes]:
        """Yield the candidates, and all records that follow one while the parser waits for the rest of a line."""
        position, end = data.find(b"\n") + 1, data.rfind(b"\n") + 1
        if not position:
            self._remainder += data
            return
        yield self._remainder + data[: position - 1]
        self._remainder = data[end:]
        for candidate in (*_find_candidate_records(self._pattern, data, position, end), end):
            while position <= candidate and position < end:
                if not self._partial_lines:
                    position = candidate
                if position < end:
                    stop = data.index(b"\n", position)
                    yield data[position:stop]
                    position = stop + 1


def _find_candidate_records(pattern: LogPattern, block: bytes, start: int, end: int) -> list[int]:
    """Return the sorted offsets of the records in `block[start:end]` that may begin a matching line.

    conmon splits a line at every 8 KiB of a burst of output, which is too often to parse each. The common case, two adjacent parts,
    is joined here and scanned in one call.
    """
    offsets = [*pattern.find_candidates(block, start, end)]
    first_parts: dict[int, int] = {}  # offset of a second part's record → an offset in the first part's
    joined: list[bytes] = []
    for flag in _find_partial_flags(block):
        if not start <= flag < end:
            continue
        if parts := _TWO_PARTS_PATTERN.match(block, flag, end):
            first_parts[parts.end(2) + 1] = flag
            joined += parts.group(2, 3)
            start = parts.end()
        else:
            offsets.append(flag)
    text = b"".join(joined)
    if next(pattern.find_candidates(text, 0, len(text)), None) is not None:
        offsets += first_parts.values()
    records = {block.rfind(b"\n", 0, offset) + 1 for offset in offsets}
    records |= {block.rfind(b"\n", 0, first_parts[record]) + 1 for record in records.intersection(first_parts)}
    return sorted(records)


def _find_partial_flags(block: bytes) -> Iterator[int]:
    """Yield the offset of each occurrence of the flag.

    `bytes.find` would take half of the time of a whole search. The C library's strstr uses vector instructions and is six times faster.
    """
    text = ctypes.c_char_p(block.replace(b"\0", b"\1"))  # strstr stops at the NUL that follows every bytes object
    address = first = ctypes.cast(text, ctypes.c_void_p).value or 0
    while address := _strstr(address, _PARTIAL_FLAG):
        yield address - first
        address += 1
