"""Encodes log messages in Docker's multiplexed stream format."""

from __future__ import annotations

import struct
from collections.abc import Iterable

_pack_header = struct.Struct(">BxxxI").pack


def frame_log_messages(streams: Iterable[int], messages: Iterable[bytes]) -> list[bytes]:
    """Return one frame for each message, because clients treat a frame as a line."""
    return [_pack_header(stream, len(message)) + message for stream, message in zip(streams, messages, strict=True)]
