"""A container or an exec attached to this process: streams, raw mode, window size, the keys that detach, and why it ended."""

from __future__ import annotations

import sys

from cli.api.connection import Connection
from cli.terminal.pump import StreamPump

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

DEFAULT_DETACH_KEYS = "ctrl-p,ctrl-q"


class AttachOptions:
    """What is attached: whether input is fed, whether the other side has a terminal, and the keys that detach."""

    def __init__(self, stdin: bool, tty: bool, keys: str = DEFAULT_DETACH_KEYS) -> None:
        self.stdin, self.tty, self.keys = stdin, tty, keys


def run_attached(
    connection: Connection, streams: AttachOptions, resize: Callable[[int, int], object] | None = None
) -> bool:
    """Move bytes until the daemon ends the stream. True where the user typed the keys that detach.

    `resize(rows, columns)` is called for a terminal, now and when the window changes.
    """
    watch = DetachKeyDetector(parse_detach_keys(streams.keys or DEFAULT_DETACH_KEYS))
    stdin = sys.stdin.fileno() if streams.stdin and not sys.stdin.closed else None
    pump = StreamPump(connection, stdin=stdin, multiplexed=not streams.tty, typed=watch.feed)
    if not streams.tty:
        pump.run()
        return False
    from cli.terminal.window import forward_window_size, raw_mode

    with forward_window_size(resize), raw_mode(stdin):
        pump.run()
    return watch.matched


def parse_detach_keys(text: str) -> bytes:
    """ "ctrl-p,ctrl-q" → b"\\x10\\x11": letters, or ctrl- and one of a-z @ [ \\ ] ^ _. Raises ValueError."""
    return bytes(_parse_key(part, text) for part in text.split(","))


def _parse_key(part: str, text: str) -> int:
    control = part.lower().removeprefix("ctrl-")
    if len(part) == 1 and part.isascii():
        return ord(part)
    if part.lower().startswith("ctrl-") and len(control) == 1 and control in "abcdefghijklmnopqrstuvwxyz@[\\]^_":
        return ord(control.upper()) - 64
    raise ValueError(
        f"invalid detach keys {text!r}: write letters or ctrl-LETTER with commas between, as ctrl-p,ctrl-q"
    )


class DetachKeyDetector:
    """Remembers the end of what was typed. The daemon acts on the keys; this only tells why the stream ended."""

    def __init__(self, keys: bytes) -> None:
        self._keys = keys
        self._tail = b""

    def feed(self, data: bytes) -> None:
        self._tail = (self._tail + data)[-len(self._keys) :]

    @property
    def matched(self) -> bool:
        return self._tail == self._keys
