"""Limits the size of what a worker can write to the store, which every manager keeps in memory."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from common.errors import TooLarge
from common.model import NodeDescription, TaskStatus

MAX_DESCRIPTION_SIZE = 256 << 10  # bytes; enough for a few thousand labels
MAX_STATUS_SIZE = 64 << 10  # bytes
MAX_TEXT_LENGTH = 8 << 10  # characters in a task's error or message
TRUNCATION_SUFFIX = "… (cut)"


def check_description_size(description: NodeDescription) -> None:
    """Raise TooLarge if the encoded description exceeds MAX_DESCRIPTION_SIZE."""
    if (size := len(msgspec.msgpack.encode(description))) > MAX_DESCRIPTION_SIZE:
        raise TooLarge(
            f"the node's description takes {size} bytes, more than {MAX_DESCRIPTION_SIZE}: use fewer or shorter --labels for its daemon"
        )


def truncate_status(status: TaskStatus) -> TaskStatus:
    """Return the status with its error and message truncated. Raises TooLarge if it is still too large."""
    if len(status.err) > MAX_TEXT_LENGTH or len(status.message) > MAX_TEXT_LENGTH:
        status = replace(status, err=_truncate(status.err), message=_truncate(status.message))
    if len(msgspec.msgpack.encode(status)) > MAX_STATUS_SIZE:
        raise TooLarge(f"a task's status takes more than {MAX_STATUS_SIZE} bytes")
    return status


def _truncate(text: str) -> str:
    return text if len(text) <= MAX_TEXT_LENGTH else text[:MAX_TEXT_LENGTH] + TRUNCATION_SUFFIX
