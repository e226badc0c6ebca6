"""Keeps a proxy setting on disk, because a node that boots while no manager is up still serves its routes."""

from __future__ import annotations

import asyncio
from pathlib import Path

import structlog

from common.fs.durable import ensure_private_dir, write_file_atomically

log = structlog.get_logger()


class SavedSetting:
    """Stores one text in the file at `path`. No file is created for `default`."""

    def __init__(self, path: Path, default: str = "") -> None:
        self._path = path
        self._saved = default

    def load(self) -> str:
        """Return the saved text, or "" if there is none."""
        try:
            self._saved = self._path.read_text()
        except (OSError, ValueError):
            return ""
        return self._saved

    async def save(self, text: str) -> None:
        """Write the text if it has changed. A failure is logged, and the next call tries again."""
        if text == self._saved:
            return
        try:
            await asyncio.to_thread(self._write, text)
        except OSError as error:
            log.error("failed to save a setting of the proxy", file=str(self._path), error=str(error))
        else:
            self._saved = text

    def _write(self, text: str) -> None:
        ensure_private_dir(self._path.parent)
        write_file_atomically(self._path, text.encode())
