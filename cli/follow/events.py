"""Reports the output of a deploy as `BuildEvent` lines (common/protocol/gitops_api.py)."""

from __future__ import annotations

import io
import json
from collections.abc import Iterable
from typing import Any, TextIO

from cli.show.build import PlainBuildDisplay
from cli.show.status_area import StatusLines
from common.masking import MASK, mask_credentials
from common.value_masking import MIN_SECRET_LENGTH

_MAX_TEXT_LENGTH = 4096  # characters per event; the readers limit the length of a line


class EventWriter(io.StringIO):
    """Replaces stdout and stderr. It masks secret values, because logs are kept and errors appear in notifications."""

    def __init__(self, out: TextIO) -> None:
        super().__init__()
        self._out = out
        self._secrets: list[str] = []

    def hide(self, values: Iterable[str]) -> None:
        lines = {line for value in values for line in value.splitlines() if len(line) >= MIN_SECRET_LENGTH}
        self._secrets = sorted(lines, key=len, reverse=True)

    def write(self, text: str) -> int:
        masked = self._mask(text)
        for start in range(0, len(masked), _MAX_TEXT_LENGTH):
            self.send({"Log": masked[start : start + _MAX_TEXT_LENGTH]})
        return len(text)

    def send_error(
        self,
        message: str,
        *,
        is_blocked: bool = False,
        warnings: str = "",
        needed_platform: str = "",
        field: str = "",
        code: str = "",
    ) -> None:
        event: dict[str, Any] = {"Error": mask_credentials(self._mask(message))[:_MAX_TEXT_LENGTH]}
        if field:
            event["ErrorField"] = field
        if is_blocked:
            event["IsBlocked"] = True
        if warnings:
            event["BlockingWarnings"] = mask_credentials(self._mask(warnings))[:_MAX_TEXT_LENGTH]
        if code:
            event["ErrorCode"] = code
        if needed_platform:
            event["NeededPlatform"] = needed_platform
        self.send(event)

    def send(self, event: dict[str, Any]) -> None:
        self._out.write(json.dumps(event) + "\n")
        self._out.flush()

    def _mask(self, text: str) -> str:
        for secret in self._secrets:
            text = text.replace(secret, MASK)
        return text.encode(errors="replace").decode()  # file names need not be valid Unicode


class LoggedStatusLines(StatusLines):
    """Adds the full output of image builds to the status lines, and reports when the first one starts."""

    def __init__(self, names: Iterable[str], events: EventWriter) -> None:
        super().__init__(names, live=False)
        self._events = events
        self._display = PlainBuildDisplay(events)

    def record_build_event(self, event: dict[str, Any]) -> None:
        if not event.get("step"):
            return
        if not self._display.step_count:
            self._events.send({"BuildsImages": True})
        self._display.handle_event(event)
