"""Converts build events to BuildKit status messages: vertices, transfer statuses, logs and warnings.

Only the latest state of each item is kept until the client fetches it, so a slow client does not increase memory use. Clients
disconnect soon after the build ends, even if they are still reading. Output is therefore clipped if it arrives faster than a client
can print it.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable
from datetime import UTC, datetime

from msgspec.structs import replace

from common.aio.timeouts import wait_event
from worker.builder.base import (
    BuildEvent,
    BuildPlanned,
    BuildStep,
    BuildWarning,
    StepCached,
    StepCompleted,
    StepFailed,
    StepOutput,
    StepStarted,
    TransferProgress,
)
from worker.builder.buildkit.messages import (
    Position,
    Range,
    SourceInfo,
    StatusResponse,
    Vertex,
    VertexLog,
    VertexStatus,
    VertexWarning,
)

_MAX_PENDING_OUTPUT = 4 << 20  # bytes waiting for the client
_CHUNK_SIZE = 1 << 20  # bytes of output per message
_MAX_MERGED_SIZE = 4096  # pending chunks of a step are merged up to this many bytes
_OUTPUT_RATE = 200 << 10  # bytes per second per step, as in BuildKit
_MAX_STEP_OUTPUT = 2 << 20  # total bytes per step
_TAIL_SIZE = 8 << 10  # bytes at the end of a step's output that are always sent
_REPLAY_SIZE = 128 << 10  # bytes kept for replaying a finished build
# Seconds to batch updates. Clients redraw ten times a second and respond to each message with a ping.
_BATCH_DELAY = 0.05
_CLIPPED = b"\n[output clipped]\n"


class _OutputLimiter:
    """Rate-limits one step's output, holding back the excess until the limit allows it or the step ends."""

    def __init__(self) -> None:
        self._started_at = time.monotonic()
        self._sent_bytes = 0
        self._pending = b""

    def feed(self, data: bytes, capacity: int) -> bytes:
        """Add output and return what can be sent now. `capacity` is the free space in the pending buffer, in bytes."""
        self._pending += data
        allowed = min(_MAX_STEP_OUTPUT, _OUTPUT_RATE * (1 + int(time.monotonic() - self._started_at)))
        if len(self._pending) <= min(capacity, allowed - self._sent_bytes):
            return self.flush()
        if len(self._pending) > _TAIL_SIZE:
            self._pending = _CLIPPED + self._pending[-_TAIL_SIZE:]
        return b""

    def flush(self) -> bytes:
        data, self._pending = self._pending, b""
        self._sent_bytes += len(data)
        return data


class BuildStatusBuffer:
    """A BuildProgressCallback that collects a build's events. `follow` streams them to one client."""

    def __init__(self) -> None:
        self._vertices: dict[str, Vertex] = {}
        self._dirty_vertices: set[str] = set()
        self._transfers: dict[str, dict[str, VertexStatus]] = {}  # by vertex, then by label
        self._dirty_transfers: dict[tuple[str, str], VertexStatus] = {}
        self._logs: deque[VertexLog] = deque()
        self._limiters: dict[str, _OutputLimiter] = {}  # by vertex
        self._pending_bytes = 0  # bytes of output
        self._warnings: list[VertexWarning] = []
        self._sent_logs: deque[VertexLog] = deque()  # the tail of the output already sent
        self._sent_logs_size = 0
        self._sent_warnings: list[VertexWarning] = []
        self.source: SourceInfo | None = None
        self.failed_step: BuildStep | None = None
        self._changed = asyncio.Event()
        self._closed = asyncio.Event()

    def __call__(self, event: BuildEvent) -> None:
        match event:
            case BuildPlanned(steps=steps):
                for step in steps:
                    self._update_vertex(Vertex(digest=step.id, inputs=step.inputs, name=vertex_name(step)))
            case StepStarted(step=step, at=at):
                self._update_vertex(replace(self._vertex(step), started=at))
            case StepCached(step=step):
                self._update_vertex(replace(self._vertex(step), cached=True))
            case StepCompleted(step=step, at=at):
                self._finish_step(step, at, "")
            case StepFailed(step=step, at=at, message=message):
                self.failed_step = step
                self._finish_step(step, at, message)
            case StepOutput(step=step, stream=stream, data=data):
                limiter = self._limiters.setdefault(step.id, _OutputLimiter())
                self._append_log(step.id, stream, limiter.feed(data, _MAX_PENDING_OUTPUT - self._pending_bytes))
            case TransferProgress():
                self._update_transfer(event)
            case BuildWarning(message=message, line=line):
                self._warn(message, line)
        self._changed.set()

    def set_dockerfile(self, name: str, text: str) -> None:
        """Set the Dockerfile that warnings refer to."""
        self.source = SourceInfo(filename=name, data=text.encode())

    def close(self) -> None:
        self._closed.set()
        self._changed.set()

    async def follow(self) -> AsyncIterator[StatusResponse]:
        """Yield updates until the buffer is closed and drained."""
        while True:
            while (response := self.pop_updates()) is not None:
                yield response
            if self._closed.is_set():
                return
            self._changed.clear()
            await self._changed.wait()
            if not self._closed.is_set():
                await wait_event(_BATCH_DELAY, self._closed)

    def pop_updates(self) -> StatusResponse | None:
        """Return the changes since the last call, or None if there are none."""
        if not (self._dirty_vertices or self._dirty_transfers or self._logs or self._warnings):
            return None
        logs, size = [], 0
        while self._logs and size < _CHUNK_SIZE:
            logs.append(self._logs.popleft())
            size += len(logs[-1].msg)
        self._pending_bytes -= size
        self._keep_for_replay(logs, size)
        response = StatusResponse(
            vertexes=tuple(self._vertices[digest] for digest in self._vertices if digest in self._dirty_vertices),
            statuses=tuple(self._dirty_transfers.values()),
            logs=tuple(logs),
            warnings=tuple(self._warnings),
        )
        self._dirty_vertices.clear()
        self._dirty_transfers.clear()
        self._warnings.clear()
        return response

    def _keep_for_replay(self, logs: Iterable[VertexLog], size: int) -> None:
        self._sent_logs.extend(logs)
        self._sent_logs_size += size
        while self._sent_logs_size > _REPLAY_SIZE:
            self._sent_logs_size -= len(self._sent_logs.popleft().msg)
        self._sent_warnings += self._warnings

    @property
    def is_drained(self) -> bool:
        """Whether a client has received all steps and output."""
        return bool(self._vertices) and not (self._dirty_vertices or self._logs)

    def steps(self) -> list[Vertex]:
        return list(self._vertices.values())

    def replay(self) -> StatusResponse:
        """Return all steps and warnings, and the tail of the output already sent."""
        return StatusResponse(
            vertexes=tuple(self.steps()), logs=tuple(self._sent_logs), warnings=tuple(self._sent_warnings)
        )

    def _vertex(self, step: BuildStep) -> Vertex:
        return self._vertices.get(step.id) or Vertex(digest=step.id, inputs=step.inputs, name=vertex_name(step))

    def _update_vertex(self, vertex: Vertex) -> None:
        self._vertices[vertex.digest] = vertex
        self._dirty_vertices.add(vertex.digest)

    def _finish_step(self, step: BuildStep, at: datetime, error: str) -> None:
        if limiter := self._limiters.pop(step.id, None):
            self._append_log(step.id, 1, limiter.flush())
        vertex = self._vertex(step)
        for transfer in self._transfers.pop(step.id, {}).values():
            if not (transfer.completed or error):
                self._dirty_transfers[step.id, transfer.id] = replace(transfer, timestamp=at, completed=at)
        self._update_vertex(replace(vertex, started=vertex.started or at, completed=at, error=error))

    def _append_log(self, digest: str, stream: int, data: bytes) -> None:
        if not data:
            return
        self._pending_bytes += len(data)
        last = self._logs[-1] if self._logs else None
        if last and (last.vertex, last.stream) == (digest, stream) and len(last.msg) + len(data) <= _MAX_MERGED_SIZE:
            self._logs[-1] = replace(last, msg=last.msg + data)
            return
        for start in range(0, len(data), _CHUNK_SIZE):
            chunk = data[start : start + _CHUNK_SIZE]
            self._logs.append(VertexLog(vertex=digest, timestamp=datetime.now(UTC), stream=stream, msg=chunk))

    def _update_transfer(self, event: TransferProgress) -> None:
        label = f"{event.status.lower()} {event.name}".strip()
        now = datetime.now(UTC)
        done = bool(event.total) and event.current >= event.total
        transfers = self._transfers.setdefault(event.step.id, {})
        previous = transfers.get(label)
        transfers[label] = self._dirty_transfers[event.step.id, label] = VertexStatus(
            id=label,
            vertex=event.step.id,
            current=event.current,
            total=event.total,
            timestamp=now,
            started=previous.started if previous else now,
            completed=now if done else None,
        )

    def _warn(self, message: str, line: int) -> None:
        position = Position(line=line)
        ranges = (Range(start=position, end=position),) if line else ()
        vertex = next(iter(self._vertices), "")
        self._warnings.append(
            VertexWarning(
                vertex=vertex, level=1, short=message.encode(), info=self.source if line else None, ranges=ranges
            )
        )


def vertex_name(step: BuildStep) -> str:
    """Format a step's name as BuildKit does: "[build 2/5] RUN make"."""
    if not step.stage_total:
        return step.text
    stage = f"{step.stage} " if step.stage else ""
    return f"[{stage}{step.stage_number}/{step.stage_total}] {step.text}"
