"""Opens URLs in the user's browser."""

from __future__ import annotations

import os
import sys
import webbrowser
from threading import Thread


def open_browser(url: str) -> None:
    """Open a URL, unless there is no graphical display: a text-mode browser would take over the terminal."""
    if sys.platform in ("darwin", "win32") or os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"):
        # Some launchers block until the browser is closed.
        Thread(target=webbrowser.open, args=(url,), daemon=True).start()
