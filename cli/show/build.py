"""A build's progress: lines of text, or on a terminal the steps at work, drawn anew in place below those that are done."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from cli.show.lines import StatusArea, display_width, strip_colors, truncate_to_width
from cli.show.progress import format_progress_bar
from cli.show.style import colorize, is_ansi_terminal, should_use_color

_LIVE_TAIL_LINES = 6  # lines of output below a step at work
_FAILURE_TAIL_LINES = 40  # lines of output shown of a step that failed
_REDRAW_INTERVAL = 0.1  # seconds between two drawings
Event = dict[str, Any]


class StepProgress:
    """One step as far as it is known."""

    def __init__(self, step: dict[str, Any], number: int) -> None:
        self.name = step_title(step)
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
        """The lines that this piece completes; a carriage return begins a line anew."""
        *whole, self._partial_line = (self._partial_line + data).split(b"\n")
        fresh = [line.decode(errors="replace").rstrip("\r").rpartition("\r")[2] for line in whole]
        self.lines = (self.lines + fresh)[-_FAILURE_TAIL_LINES:]
        return fresh

    def flush_output(self) -> list[str]:
        """What came behind the last end of a line."""
        return self.append_output(b"\n") if self._partial_line else []


def step_title(step: dict[str, Any]) -> str:
    """ "[build 2/5] RUN make", or the work's own name."""
    if not step.get("stage_total"):
        return str(step["text"])
    stage = f"{step['stage']} " if step.get("stage") else ""
    return f"[{stage}{step['stage_number']}/{step['stage_total']}] {step['text']}"


class BuildDisplay:
    """Follows a build's events; what is to be seen of each is a subclass's."""

    def __init__(self, out: TextIO) -> None:
        self.out = out
        self.running_steps: dict[str, StepProgress] = {}  # those begun and not yet ended
        self.step_count = 0
        self.failed_step: StepProgress | None = None

    def handle_event(self, event: Event) -> None:
        step = event.get("step")
        if step is None:
            self._handle_global_event(event)
            return
        work = self.running_steps.get(step["id"]) or self._start_step(step)
        match event["type"]:
            case "Cached":
                work.cached = True
            case "Log":
                self.on_step_output(work, work.append_output(_decode_base64(event["data"])))
            case "Transfer":
                work.transfers[event["name"]] = _format_transfer(event)
            case "Done" | "Failed":
                self.on_step_output(work, work.flush_output())
                del self.running_steps[step["id"]]
                self.failed_step = work if event["type"] == "Failed" else self.failed_step
                self.on_step_end(work, event.get("message") or "")

    def _handle_global_event(self, event: Event) -> None:
        """What is of no step; also all that an engine says which knows no events."""
        if event.get("type") == "Warned":
            self.on_warning(event["message"], event.get("line") or 0)
        elif event.get("stream"):
            self.on_message(event["stream"])

    def _start_step(self, step: dict[str, Any]) -> StepProgress:
        self.step_count += 1
        work = self.running_steps[step["id"]] = StepProgress(step, self.step_count)
        self.on_step_start(work)
        return work

    def on_step_start(self, work: StepProgress) -> None: ...

    def on_step_output(self, work: StepProgress, lines: list[str]) -> None: ...

    def on_step_end(self, work: StepProgress, failure: str) -> None: ...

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
    """Each change is one line, with the step's number before it."""

    def on_step_start(self, work: StepProgress) -> None:
        self.print_line(f"#{work.number} {work.name}")

    def on_step_output(self, work: StepProgress, lines: list[str]) -> None:
        if lines:
            head = f"#{work.number} {work.elapsed:.3f}"
            self.print_line("\n".join(f"{head} {line}" for line in lines))

    def on_step_end(self, work: StepProgress, failure: str) -> None:
        end = f"ERROR: {failure}" if failure else "CACHED" if work.cached else f"DONE {work.elapsed:.1f}s"
        self.print_line(f"#{work.number} {end}")


class QuietBuildDisplay(BuildDisplay):
    """Nothing, but warnings and what a step that failed had said."""

    def on_message(self, text: str) -> None: ...

    def on_step_end(self, work: StepProgress, failure: str) -> None:
        if failure:
            _print_step_failure(self, work)


class LiveBuildDisplay(BuildDisplay):
    """For a terminal: steps that have ended scroll away above those at work, which show their last lines."""

    def __init__(self, out: TextIO) -> None:
        super().__init__(out)
        self._area = StatusArea(out, live=True)
        self._use_color = should_use_color(out)
        self._lock = threading.RLock()
        self._stopped = threading.Event()

    def handle_event(self, event: Event) -> None:
        with self._lock:
            super().handle_event(event)

    def on_step_end(self, work: StepProgress, failure: str) -> None:
        mark, colour = ("✘", "red") if failure else ("✔", "green")
        time_text = "CACHED" if work.cached and not failure else f"{work.elapsed:.1f}s"
        self.print_line(self._format_row(self._colorize(mark, colour), work.name, time_text))
        if failure:
            _print_step_failure(self, work)

    def print_line(self, line: str) -> None:
        with self._lock:
            self._draw()
            self._area.print_above(line)

    @contextmanager
    def activate(self) -> Iterator[None]:
        """Draw while the block lasts, also when nothing comes: the clock goes on."""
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
        for work in self.running_steps.values():
            lines.append(self._format_row("⋯", work.name, f"{work.elapsed:.1f}s"))
            tail = [*work.transfers.values(), *work.lines][-_LIVE_TAIL_LINES:]
            lines += [self._colorize(f"  │ {strip_colors(line)}", "dim") for line in tail]
        self._area.update(lines)

    def _format_row(self, mark: str, name: str, end: str) -> str:
        room = max(self._area.size[0] - len(end) - 4, 8)
        shown = truncate_to_width(name, room)
        return f"{mark} {shown}{' ' * (room - display_width(shown))} {end}"

    def _colorize(self, text: str, colour: str) -> str:
        return colorize(text, colour) if self._use_color else text


def _print_step_failure(board: BuildDisplay, work: StepProgress) -> None:
    board.print_line("------")
    board.print_line(f" > {work.name}:")
    for line in work.lines:
        board.print_line(line)
    board.print_line("------")


def create_build_display(progress: str, *, quiet: bool = False) -> BuildDisplay:
    """By --progress: auto, plain, tty or quiet. All of them write to standard error."""
    if quiet or progress == "quiet":
        return QuietBuildDisplay(sys.stderr)
    if progress == "tty" or (progress == "auto" and is_ansi_terminal(sys.stderr)):
        return LiveBuildDisplay(sys.stderr)
    return PlainBuildDisplay(sys.stderr)


def _decode_base64(text: str) -> bytes:
    import base64

    return base64.b64decode(text)


def _format_transfer(event: Event) -> str:
    done, total = event.get("current") or 0, event.get("total") or 0
    figure = f" {format_progress_bar(done, total)}" if done or total else ""
    return f"{event['status']} {event['name']}{figure}"
