"""Runs an attached session with a container or exec, handling raw mode, window size and detach keys."""

from __future__ import annotations

import sys
from collections.abc import Callable

from cli.api.connection import DaemonConnection
from cli.terminal.pump import AttachStreamPump
from cli.terminal.window import forward_window_size, raw_mode

DEFAULT_DETACH_KEYS = "ctrl-p,ctrl-q"


class AttachOptions:
    """Specifies whether stdin is attached, whether the container has a TTY, and the detach keys."""

    def __init__(self, stdin: bool, tty: bool, keys: str = DEFAULT_DETACH_KEYS) -> None:
        self.stdin, self.tty, self.keys = stdin, tty, keys


def relay_until_exit_or_detach(
    connection: DaemonConnection, streams: AttachOptions, resize: Callable[[int, int], object] | None = None
) -> bool:
    """Relay data until the daemon closes the stream. Return True if the user typed the detach keys.

    With a TTY, `resize(rows, columns)` is called initially and whenever the window size changes.
    """
    detector = DetachKeyDetector(parse_detach_keys(streams.keys or DEFAULT_DETACH_KEYS))
    stdin = sys.stdin.fileno() if streams.stdin and sys.stdin and not sys.stdin.closed else None
    if not streams.tty:
        AttachStreamPump(connection, stdin=stdin, multiplexed=True).run()
        return False
    pump = AttachStreamPump(connection, stdin=stdin, on_input=detector.feed)
    with forward_window_size(resize), raw_mode(stdin):
        pump.run()
    return detector.matched


def parse_detach_keys(text: str) -> bytes:
    """Parse a key sequence such as "ctrl-p,ctrl-q" into bytes. Raises ValueError.

    Each key is an ASCII character, or "ctrl-" followed by a letter, a backslash or one of @ [ ] ^ _.
    """
    return bytes(_parse_key(part, text) for part in text.split(","))


def _parse_key(part: str, text: str) -> int:
    control = part.lower().removeprefix("ctrl-")
    if len(part) == 1 and part.isascii():
        return ord(part)
    if part.lower().startswith("ctrl-") and len(control) == 1 and control in "abcdefghijklmnopqrstuvwxyz@[\\]^_":
        return ord(control.upper()) - 64
    raise ValueError(
        f"invalid detach keys {text!r}: expected comma-separated letters or ctrl-LETTER (e.g. ctrl-p,ctrl-q)"
    )


class DetachKeyDetector:
    """Detects whether the input ended with the detach keys. The daemon detaches; this tells a detach from an exit."""

    def __init__(self, keys: bytes) -> None:
        self._keys = keys
        self._tail = b""

    def feed(self, data: bytes) -> None:
        self._tail = (self._tail + data)[-len(self._keys) :]

    @property
    def matched(self) -> bool:
        return self._tail == self._keys
