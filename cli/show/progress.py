"""Shows transfer progress, both for uploads from this process and for the daemon's progress messages."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any

from cli.api.errors import ApiError
from cli.escape import escape_control_chars
from cli.show.status_area import TerminalStatusArea
from common.text.sizes import format_size

_BAR_WIDTH = 30
_REDRAW_INTERVAL = 0.1  # seconds
_TRANSIENT_STATUSES = ("Downloading", "Extracting", "Pushing", "Verifying Checksum")  # shown only on a terminal


def with_progress_bar(chunks: Iterable[bytes], verb: str, total: int) -> Iterator[bytes]:
    """Pass chunks through, showing a progress bar if stderr is a terminal. `total` is 0 if unknown."""
    area, done, drawn_at = TerminalStatusArea(sys.stderr), 0, time.monotonic()
    for chunk in chunks:
        done += len(chunk)
        if area.live and time.monotonic() - drawn_at >= _REDRAW_INTERVAL:
            drawn_at = time.monotonic()
            area.update([f"{verb} {format_progress_bar(done, total)}"])
        yield chunk
    area.update(())


def format_progress_bar(done: int, total: int) -> str:
    """Return a bar such as "[=====>    ]  1.2MB/5MB", or only the size if the total is unknown."""
    if total <= 0:
        return format_size(done)
    filled = min(_BAR_WIDTH, _BAR_WIDTH * done // total)
    arrow = "=" * filled + (">" if filled < _BAR_WIDTH else "")
    return f"[{arrow:<{_BAR_WIDTH}}]  {format_size(done)}/{format_size(total)}"


def print_progress_messages(messages: Iterable[dict[str, Any]], *, quiet: bool = False) -> None:
    """Print the daemon's JSON progress messages, one line per layer. Raises ApiError if a message reports an error."""
    layers: dict[str, str] = {}
    with TerminalStatusArea(sys.stdout) as area:
        for message in messages:
            if message.get("error"):
                raise ApiError(500, str(message["error"]))
            if "warning" in message:
                area.finish()
                print(f"WARNING: {escape_control_chars(str(message['warning']))}", file=sys.stderr)
            if "stream" in message:
                area.finish()
                sys.stdout.write(message["stream"])
                sys.stdout.flush()
            elif "status" in message and not quiet:
                _show_status(area, layers, message)


def _show_status(area: TerminalStatusArea, layers: dict[str, str], message: dict[str, Any]) -> None:
    """Show one status message. A message without progress details ends the current block of layer lines."""
    name, status, detail = str(message.get("id") or ""), str(message["status"]), message.get("progressDetail")
    line = escape_control_chars(f"{name}: {status}" if name else status)
    if detail is None:
        area.finish()
        layers.clear()
        area.print_above(line)
    elif area.live:
        layers[name] = (
            f"{line} {format_progress_bar(detail.get('current') or 0, detail.get('total') or 0)}" if detail else line
        )
        area.update(layers.values())
    elif not detail and status not in _TRANSIENT_STATUSES:
        area.print_above(line)
