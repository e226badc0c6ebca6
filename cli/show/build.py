"""Displays build progress as plain lines or, on a terminal, as a live view of the running steps below the finished ones."""

from __future__ import annotations

import base64
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from cli.show.progress import format_progress_bar
from cli.show.status_area import TerminalStatusArea, display_width, strip_colors, truncate_to_width
from cli.show.style import colorize, is_ansi_terminal, should_use_color

_LIVE_TAIL_LINES = 6  # output lines shown under a running step
_FAILURE_TAIL_LINES = 40  # output lines shown for a failed step
_REDRAW_INTERVAL = 0.1  # seconds
Event = dict[str, Any]


class BuildStepProgress:
    """Holds the progress and recent output of one build step."""

    def __init__(self, step: dict[str, Any], number: int) -> None:
        self.name = build_step_title(step)
        self.number = number
        self.started_at = time.monotonic()
        self.cached = False
        self.lines: list[str] = []
        self.transfers: dict[str, str] = {}
        self._partial_line = b""

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self.started_at

    def append_output(self, data: bytes) -> list[str]:
        """Append output and return the lines that it completes. A carriage return overwrites the line."""
        *complete, self._partial_line = (self._partial_line + data).split(b"\n")
        decoded = [line.decode(errors="replace").rstrip("\r").rpartition("\r")[2] for line in complete]
        self.lines = (self.lines + decoded)[-_FAILURE_TAIL_LINES:]
        return decoded

    def flush_output(self) -> list[str]:
        return self.append_output(b"\n") if self._partial_line else []


def build_step_title(step: dict[str, Any]) -> str:
    """Return a title such as "[build 2/5] RUN make", or just the text for a step outside a stage."""
    if not step.get("stage_total"):
        return str(step["text"])
    stage = f"{step['stage']} " if step.get("stage") else ""
    return f"[{stage}{step['stage_number']}/{step['stage_total']}] {step['text']}"


class BuildDisplay:
    """Tracks build events. Subclasses override the `on_*` hooks to display them."""

    def __init__(self, out: TextIO) -> None:
        self.out = out
        self.running_steps: dict[str, BuildStepProgress] = {}  # by step ID
        self.step_count = 0
        self.failed_step: BuildStepProgress | None = None

    def handle_event(self, event: Event) -> None:
        step = event.get("step")
        if step is None:
            self._handle_global_event(event)
            return
        progress = self.running_steps.get(step["id"]) or self._start_step(step)
        match event["type"]:
            case "Cached":
                progress.cached = True
            case "Log":
                self.on_step_output(progress, progress.append_output(_decode_base64(event["data"])))
            case "Transfer":
                progress.transfers[event["name"]] = _format_transfer(event)
            case "Done" | "Failed":
                self.on_step_output(progress, progress.flush_output())
                del self.running_steps[step["id"]]
                self.failed_step = progress if event["type"] == "Failed" else self.failed_step
                self.on_step_end(progress, event.get("message") or "")

    def _handle_global_event(self, event: Event) -> None:
        """Handle an event that belongs to no step. If the daemon sends no step events, all its output arrives here."""
        if event.get("type") == "Warned":
            self.on_warning(event["message"], event.get("line") or 0)
        elif event.get("stream"):
            self.on_message(event["stream"])

    def _start_step(self, step: dict[str, Any]) -> BuildStepProgress:
        self.step_count += 1
        progress = self.running_steps[step["id"]] = BuildStepProgress(step, self.step_count)
        self.on_step_start(progress)
        return progress

    def on_step_start(self, step: BuildStepProgress) -> None: ...

    def on_step_output(self, step: BuildStepProgress, lines: list[str]) -> None: ...

    def on_step_end(self, step: BuildStepProgress, failure: str) -> None: ...

    def on_message(self, text: str) -> None:
        self.print_line(text.rstrip("\n"))

    def on_warning(self, message: str, line: int) -> None:
        where = f" (line {line})" if line else ""
        self.print_line(f"WARNING: {message}{where}")

    def print_line(self, line: str) -> None:
        self.out.write(f"{line}\n")
        self.out.flush()

    @contextmanager
    def activate(self) -> Iterator[None]:
        yield


class PlainBuildDisplay(BuildDisplay):
    """Prints one line per event, prefixed with the step number."""

    def on_step_start(self, step: BuildStepProgress) -> None:
        self.print_line(f"#{step.number} {step.name}")

    def on_step_output(self, step: BuildStepProgress, lines: list[str]) -> None:
        if lines:
            prefix = f"#{step.number} {step.elapsed:.3f}"
            self.print_line("\n".join(f"{prefix} {line}" for line in lines))

    def on_step_end(self, step: BuildStepProgress, failure: str) -> None:
        outcome = f"ERROR: {failure}" if failure else "CACHED" if step.cached else f"DONE {step.elapsed:.1f}s"
        self.print_line(f"#{step.number} {outcome}")


class QuietBuildDisplay(BuildDisplay):
    """Prints only warnings and the output of a failed step."""

    def on_message(self, text: str) -> None: ...

    def on_step_end(self, step: BuildStepProgress, failure: str) -> None:
        if failure:
            _print_step_failure(self, step)


class LiveBuildDisplay(BuildDisplay):
    """Shows the running steps and their latest output on a terminal. Finished steps scroll away above them."""

    def __init__(self, out: TextIO) -> None:
        super().__init__(out)
        self._area = TerminalStatusArea(out, live=True)
        self._use_color = should_use_color(out)
        self._lock = threading.RLock()
        self._stopped = threading.Event()

    def handle_event(self, event: Event) -> None:
        with self._lock:
            super().handle_event(event)

    def on_step_end(self, step: BuildStepProgress, failure: str) -> None:
        mark, color = ("✘", "red") if failure else ("✔", "green")
        time_text = "CACHED" if step.cached and not failure else f"{step.elapsed:.1f}s"
        self.print_line(self._format_row(self._colorize(mark, color), step.name, time_text))
        if failure:
            _print_step_failure(self, step)

    def print_line(self, line: str) -> None:
        with self._lock:
            self._draw()
            self._area.print_above(line)

    @contextmanager
    def activate(self) -> Iterator[None]:
        """Redraw periodically for the duration of the block, so that the timers advance even without events."""
        thread = threading.Thread(target=self._redraw_loop, daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stopped.set()
            thread.join()
            self._area.update(())

    def _redraw_loop(self) -> None:
        while not self._stopped.wait(_REDRAW_INTERVAL):
            with self._lock:
                self._draw()

    def _draw(self) -> None:
        lines: list[str] = []
        for step in self.running_steps.values():
            lines.append(self._format_row("⋯", step.name, f"{step.elapsed:.1f}s"))
            tail = [*step.transfers.values(), *step.lines][-_LIVE_TAIL_LINES:]
            lines += [self._colorize(f"  │ {strip_colors(line)}", "dim") for line in tail]
        self._area.update(lines)

    def _format_row(self, mark: str, name: str, suffix: str) -> str:
        width = max(self._area.size[0] - len(suffix) - 4, 8)
        title = truncate_to_width(name, width)
        return f"{mark} {title}{' ' * (width - display_width(title))} {suffix}"

    def _colorize(self, text: str, color: str) -> str:
        return colorize(text, color) if self._use_color else text


def _print_step_failure(display: BuildDisplay, step: BuildStepProgress) -> None:
    display.print_line("------")
    display.print_line(f" > {step.name}:")
    for line in step.lines:
        display.print_line(line)
    display.print_line("------")


def create_build_display(progress: str, *, quiet: bool = False) -> BuildDisplay:
    """Create the display for --progress: auto, plain, tty or quiet. All of them write to stderr."""
    if quiet or progress == "quiet":
        return QuietBuildDisplay(sys.stderr)
    if progress == "tty" or (progress == "auto" and is_ansi_terminal(sys.stderr)):
        return LiveBuildDisplay(sys.stderr)
    return PlainBuildDisplay(sys.stderr)


def _decode_base64(text: str) -> bytes:
    return base64.b64decode(text)


def _format_transfer(event: Event) -> str:
    done, total = event.get("current") or 0, event.get("total") or 0
    bar = f" {format_progress_bar(done, total)}" if done or total else ""
    return f"{event['status']} {event['name']}{bar}"
