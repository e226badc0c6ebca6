"""Commands that Shoal itself runs in a container for its users, and what became of them in a few words."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import ShoalError
from worker.engine.bundle.execspec import ExecRequest
from worker.engine.container.container import Container
from worker.engine.lifecycle.execs import ExecManager
from worker.runtime.base import StdioStreams

MAX_SUMMARY_LINES = 3
MAX_SUMMARY_LENGTH = 300  # characters
_MAX_OUTPUT_BYTES = 4096  # bytes of a command's output that are kept


async def run_container_command(execs: ExecManager, container: Container, wish: ExecRequest) -> str:
    """Run it to its end. What went wrong, to be read behind the command; "" where nothing did."""
    try:
        made = execs.create(container, replace(wish, attach_stdout=True, attach_stderr=True))
        execs.claim(made)
        output = await _read_output_tail(await execs.start(made))
    except ShoalError as error:
        return f"cannot run: {error.message}"
    await made.over.wait()
    words = summarize_output([output.decode(errors="replace")])
    return f"exited with status {made.exit_code}{': ' if words else ''}{words}" if made.exit_code else ""


def summarize_output(texts: Iterable[str]) -> str:
    """The texts' lines as one; the end is what tells most."""
    lines = [line.strip() for text in texts for line in text.splitlines()]
    joined = " | ".join(filter(None, lines[-MAX_SUMMARY_LINES:]))
    return joined if len(joined) <= MAX_SUMMARY_LENGTH else "…" + joined[1 - MAX_SUMMARY_LENGTH :]


async def _read_output_tail(streams: StdioStreams) -> bytes:
    """All output, of which the end is kept."""
    output = b""
    try:
        while (chunk := await streams.read()) is not None:
            output = (output + chunk[1])[-_MAX_OUTPUT_BYTES:]
    finally:
        streams.close()
    return output
