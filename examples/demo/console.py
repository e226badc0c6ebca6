"""Prints the demo's headings, explanations, commands and progress."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from examples.lab.layout import LabError

_IS_TERMINAL = sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
_STYLES = ("\x1b[1m", "\x1b[36m", "\x1b[32m", "\x1b[0m")
_BOLD, _CYAN, _GREEN, _RESET = _STYLES if _IS_TERMINAL and not os.environ.get("NO_COLOR") else ("",) * len(_STYLES)
_CLEAR_LINE = "\r\x1b[K"
_SPINNER_INTERVAL = 0.1  # seconds
_TEXT_WIDTH = 80


def print_heading(text: str) -> None:
    print(f"\n{_BOLD}» {text}{_RESET}", flush=True)


def explain(text: str) -> None:
    print(textwrap.fill(text, _TEXT_WIDTH, initial_indent="  ", subsequent_indent="  "), flush=True)


def print_success(text: str) -> None:
    print(f"  {_GREEN}✓{_RESET} {text}", flush=True)


def print_command(machine: str, command: str) -> None:
    print(f"  {_CYAN}{machine}${_RESET} {_BOLD}{command}{_RESET}", flush=True)


def stream_output(command: list[str]) -> str:
    """Run a command, print its output as it arrives, and return the output. Raises LabError on failure."""
    output = ""
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        assert process.stdout is not None
        try:
            for line in process.stdout:
                print(f"    {line.rstrip()}", flush=True)
                output += line
        except BaseException:
            process.kill()
            raise
    if process.returncode:
        raise LabError(f"the command above exited with code {process.returncode}")
    return output


@contextmanager
def waiting_for(event: str) -> Iterator[None]:
    """Show what the block is waiting for and, if it succeeds, how long it took."""
    label, started = f"Waiting for {event}", time.monotonic()
    if _IS_TERMINAL:
        with _spinner(label, started):
            yield
        print_success(f"Waited {time.monotonic() - started:.1f} s for {event}")
    else:
        print(f"  {label} ... ", end="", flush=True)
        try:
            yield
        finally:
            print(f"{time.monotonic() - started:.1f} s", flush=True)


@contextmanager
def _spinner(label: str, started: float) -> Iterator[None]:
    finished = threading.Event()

    def animate() -> None:
        for frame in itertools.cycle("⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"):
            line = f"  {frame} {label} ({time.monotonic() - started:.0f} s)"
            columns = os.get_terminal_size().columns or _TEXT_WIDTH
            print(_CLEAR_LINE + line[: columns - 1], end="", flush=True)  # a wrapped line could not be overwritten
            if finished.wait(_SPINNER_INTERVAL):
                return

    thread = threading.Thread(target=animate, daemon=True)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()
        print(_CLEAR_LINE, end="", flush=True)
