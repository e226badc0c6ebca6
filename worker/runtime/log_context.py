"""Searches a log for matching lines and the lines around them, as `grep -C` does.

Only the blocks that contain a match or its context are parsed completely, so a search for a rare word stays fast.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator

from common.protocol.log_context import GROUP_SEPARATOR, LogContext
from worker.runtime.base import LogLine
from worker.runtime.cri import CriLogParser, is_final_record
from worker.runtime.log_search import LogPattern, MatchingLineParser

MAX_PRECEDING_SIZE = 4 << 20  # bytes of context that a search holds for its next match


class ContextWindow:
    """Selects the matches and their context from consecutive lines. `since` and `until` are inclusive, in nanoseconds."""

    def __init__(self, context: LogContext, since: int | None = None, until: int | None = None) -> None:
        self.context = context
        self._since = since
        self._until = until
        self._preceding: deque[LogLine] = deque()
        self._preceding_size = 0
        self._owed_lines = 0  # of the context after the last match
        self._unselected_lines = 0  # since the last selected line
        self._has_selected = False

    @property
    def owes_lines(self) -> bool:
        return self._owed_lines > 0

    def select(self, lines: Iterable[LogLine], matches: Iterable[LogLine]) -> list[LogLine]:
        """Return the lines to show. Matches after `until` are included without context, so that the reader stops."""
        matching = set(matches)
        selected: list[LogLine] = []
        for line in lines:
            if self._since is not None and line.nanos < self._since:
                continue
            if self._until is not None and line.nanos > self._until:
                if line in matching:
                    selected.append(line)
            elif line in matching:
                selected += self._open_group(line)
            elif self._owed_lines:
                self._owed_lines -= 1
                selected.append(line)
            else:
                self._unselected_lines += 1
                self._keep_preceding(line)
        return selected

    def _keep_preceding(self, line: LogLine) -> None:
        self._preceding.append(line)
        self._preceding_size += len(line.data)
        while len(self._preceding) > self.context.before or self._preceding_size > MAX_PRECEDING_SIZE:
            self._preceding_size -= len(self._preceding.popleft().data)

    def _open_group(self, match: LogLine) -> Iterator[LogLine]:
        group = [*self._preceding, match]
        if self._has_selected and self._unselected_lines > len(self._preceding):
            yield LogLine(group[0].nanos, group[0].stream, GROUP_SEPARATOR)
        yield from group

        self._preceding.clear()
        self._preceding_size = 0
        self._owed_lines = self.context.after
        self._unselected_lines = 0
        self._has_selected = True


class ContextLineParser(MatchingLineParser):
    """Returns the lines that `window` selects. A block without a match stays unparsed until the next block needs it."""

    def __init__(self, pattern: LogPattern, window: ContextWindow) -> None:
        super().__init__(pattern)
        self._window = window
        self._deferred: tuple[CriLogParser, bytes] | None = None  # a block, and a parser positioned at its start

    def flush(self) -> list[LogLine]:
        self._parse_deferred()
        lines = self.fork().flush()
        return self._window.select(lines, super().flush())

    def _parse_candidates(self, data: bytes, candidates: list[int]) -> list[LogLine]:
        parser = self.fork()
        matches = super()._parse_candidates(data, candidates)
        if matches or self._window.owes_lines:
            self._parse_deferred()
            return self._window.select(parser.feed(data), matches)

        if not _has_more_lines_than(data, self._window.context.before):
            self._parse_deferred()
        self._deferred = parser, data
        return []

    def _parse_deferred(self) -> None:
        if self._deferred is not None:
            parser, data = self._deferred
            self._window.select(parser.feed(data), ())
            self._deferred = None


def _has_more_lines_than(block: bytes, count: int) -> bool:
    """Return True only if more than `count` lines certainly end in the block."""
    lines = 0
    end = block.rfind(b"\n")
    while lines <= count and end > 0:
        previous_end = block.rfind(b"\n", 0, end)
        if previous_end >= 0 and is_final_record(block[previous_end + 1 : end]):
            lines += 1
        end = previous_end
    return lines > count
