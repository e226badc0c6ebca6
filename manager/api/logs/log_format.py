"""Encodes batches of task log lines for a response."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

import msgspec

from common.protocol.log_frames import frame_log_messages
from manager.api.logs.log_reader import Line

_WHOLE_SECOND_SIZE = len("2026-01-02T15:04:05")


@dataclass(frozen=True)
class TaskLogFormat:
    """Encodes each line as its timestamp, the details that identify its task, and its text, separated by spaces."""

    multiplexed: bool = False
    timestamps: bool = False
    details: bool = False

    def encode(self, lines: Sequence[Line], details: bytes | None) -> list[bytes]:
        """`details` is None for archived lines, each of which starts with its own."""
        messages = self._apply_details(lines, details)
        if self.timestamps:
            timestamps = _format_timestamps([time for time, _, _ in lines])
            messages = [timestamp + message for timestamp, message in zip(timestamps, messages, strict=True)]
        if self.multiplexed:
            return frame_log_messages([stream for _, stream, _ in lines], messages)
        return messages

    def _apply_details(self, lines: Sequence[Line], details: bytes | None) -> list[bytes]:
        if details is None and not self.details:
            return [data.partition(b" ")[2] for _, _, data in lines]
        prefix = details + b" " if details and self.details else b""
        return [prefix + data for _, _, data in lines]


def _format_timestamps(times: list[datetime]) -> list[bytes]:
    """Format UTC times as RFC 3339 with nine fractional digits, each followed by a space.

    One call of the JSON encoder is ten times faster than `strftime` for each. It omits a fraction of zero.
    """
    texts = msgspec.json.encode(times).removeprefix(b'["').removesuffix(b'Z"]').split(b'Z","')
    return [text + (b"000Z " if len(text) > _WHOLE_SECOND_SIZE else b".000000000Z ") for text in texts]
