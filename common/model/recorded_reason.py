"""Stores a reason (common/reasons.py) next to the text of a status."""

from __future__ import annotations

import zlib

from common.model.base import Spec

_CHECKED_LENGTH = 1000  # characters; managers truncate longer texts


class RecordedReason(Spec, frozen=True, kw_only=True):
    """Holds a reason, and for an update the task that it blames.

    A manager of 0.3.0 that replaced a status carried this unknown field over to the new one. The text's `checksum` reveals that.
    """

    code: str = ""
    task_id: str = ""
    checksum: int = 0

    def belongs_to(self, text: str) -> bool:
        return self.checksum == _checksum(text)


def record_reason(code: str, text: str, task_id: str = "") -> RecordedReason:
    return RecordedReason(code=str(code), task_id=task_id, checksum=_checksum(text))


def _checksum(text: str) -> int:
    return zlib.crc32(text[:_CHECKED_LENGTH].encode(errors="replace"))
