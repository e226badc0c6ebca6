"""Limits the size of what a worker can write to the store, which every manager keeps in memory."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from common.errors import TooLarge
from common.model import NodeDescription, TaskStatus

MAX_DESCRIPTION_SIZE = 256 << 10  # bytes; enough for a few thousand labels
MAX_STATUS_SIZE = 64 << 10  # bytes
MAX_TEXT_LENGTH = 8 << 10  # characters in a task's error or message
TRUNCATION_SUFFIX = "… (truncated)"


def check_node_description_size(description: NodeDescription) -> None:
    if (size := len(msgspec.msgpack.encode(description))) > MAX_DESCRIPTION_SIZE:
        raise TooLarge(
            f"node description is {size} bytes, limit is {MAX_DESCRIPTION_SIZE}: start the daemon with fewer or shorter --labels"
        )


def truncate_status(status: TaskStatus) -> TaskStatus:
    """Return the status with its error and message truncated. Raises TooLarge if it is still too large."""
    if len(status.err) > MAX_TEXT_LENGTH or len(status.message) > MAX_TEXT_LENGTH:
        status = replace(status, err=_truncate(status.err), message=_truncate(status.message))
    if len(msgspec.msgpack.encode(status)) > MAX_STATUS_SIZE:
        raise TooLarge(f"task status exceeds the limit of {MAX_STATUS_SIZE} bytes")
    return status


def _truncate(text: str) -> str:
    return text if len(text) <= MAX_TEXT_LENGTH else text[:MAX_TEXT_LENGTH] + TRUNCATION_SUFFIX
