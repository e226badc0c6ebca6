"""What a build tells, as a client of BuildKit is told it: vertices, their parts, output, warnings.

The board keeps the latest state of each until the client has fetched it, so that a slow client costs no memory. Clients hang up
when they are not done with a build's story soon after its end: of output that comes faster than they print, parts are left out.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable
from datetime import UTC, datetime

from msgspec.structs import replace

from common.within import within
from worker.build.base import Cached, Done, Event, Failed, Log, Planned, Started, Step, Transfer, Warned
from worker.buildkit.messages import (
    Position,
    Range,
    SourceInfo,
    StatusResponse,
    Vertex,
    VertexLog,
    VertexStatus,
    VertexWarning,
)

_ENOUGH = 4 << 20  # bytes of output that wait for the client
_PIECE = 1 << 20  # bytes of output in one message
_JOINED = 4096  # bytes up to which pieces of a step's output that wait are put together
_SPEED = 200 << 10  # bytes of a step's output that clients are told in a second, as BuildKit has it
_MOST = 2 << 20  # the same in all
_LAST = 8 << 10  # what is always told of the output's end
_KEPT = 128 << 10  # bytes of output that stay, for who asks for the story of a build that has ended
# Seconds for which news wait for more: clients draw ten times a second, and answer each message with a ping.
_GATHER = 0.05
_CLIPPED = b"\n[output clipped]\n"


class _Output:
    """Of one step: what of it may be told now, and what waits for its time or the step's end."""

    def __init__(self) -> None:
        self._begun = time.monotonic()
        self._told = 0
        self._rest = b""

    def take(self, data: bytes, room: int) -> bytes:
        """`room`: bytes that may be told for other reasons."""
        self._rest += data
        allowed = min(_MOST, _SPEED * (1 + int(time.monotonic() - self._begun)))
        if len(self._rest) <= min(room, allowed - self._told):
            return self.end()
        if len(self._rest) > _LAST:
            self._rest = _CLIPPED + self._rest[-_LAST:]
        return b""

    def end(self) -> bytes:
        data, self._rest = self._rest, b""
        self._told += len(data)
        return data


class Board:
    """Called with a build's events (worker.build.base.Progress); `follow` gives them to one client."""

    def __init__(self) -> None:
        self._vertices: dict[str, Vertex] = {}
        self._fresh: set[str] = set()
        self._parts: dict[str, dict[str, VertexStatus]] = {}  # of a vertex, by label
        self._fresh_parts: dict[tuple[str, str], VertexStatus] = {}
        self._logs: deque[VertexLog] = deque()
        self._outputs: dict[str, _Output] = {}  # of vertices
        self._waiting = 0  # bytes of output
        self._warnings: list[VertexWarning] = []
        self._past: deque[VertexLog] = deque()  # output that was told, its end
        self._past_size = 0
        self._past_warnings: list[VertexWarning] = []
        self.source: SourceInfo | None = None
        self.failed: Step | None = None  # the one that failed the build
        self._news = asyncio.Event()
        self._closed = asyncio.Event()

    def __call__(self, event: Event) -> None:
        match event:
            case Planned(steps=steps):
                for step in steps:
                    self._put(Vertex(digest=step.id, inputs=step.inputs, name=name_of(step)))
            case Started(step=step, at=at):
                self._put(replace(self._vertex(step), started=at))
            case Cached(step=step):
                self._put(replace(self._vertex(step), cached=True))
            case Done(step=step, at=at):
                self._end(step, at, "")
            case Failed(step=step, at=at, message=message):
                self.failed = step
                self._end(step, at, message)
            case Log(step=step, stream=stream, data=data):
                output = self._outputs.setdefault(step.id, _Output())
                self._log(step.id, stream, output.take(data, _ENOUGH - self._waiting))
            case Transfer():
                self._transfer(event)
            case Warned(message=message, line=line):
                self._warn(message, line)
        self._news.set()

    def read(self, name: str, text: str) -> None:
        """The Dockerfile, to which warnings point."""
        self.source = SourceInfo(filename=name, data=text.encode())

    def close(self) -> None:
        """There will be no more."""
        self._closed.set()
        self._news.set()

    async def follow(self) -> AsyncIterator[StatusResponse]:
        """Until the board is closed and all was told."""
        while True:
            while (response := self.take()) is not None:
                yield response
            if self._closed.is_set():
                return
            self._news.clear()
            await self._news.wait()
            if not self._closed.is_set():
                await within(_GATHER, self._closed)

    def take(self) -> StatusResponse | None:
        """What is new since the last time; None where nothing is."""
        if not (self._fresh or self._fresh_parts or self._logs or self._warnings):
            return None
        logs, size = [], 0
        while self._logs and size < _PIECE:
            logs.append(self._logs.popleft())
            size += len(logs[-1].msg)
        self._waiting -= size
        self._remember(logs, size)
        response = StatusResponse(
            vertexes=tuple(self._vertices[digest] for digest in self._vertices if digest in self._fresh),
            statuses=tuple(self._fresh_parts.values()),
            logs=tuple(logs),
            warnings=tuple(self._warnings),
        )
        self._fresh.clear()
        self._fresh_parts.clear()
        self._warnings.clear()
        return response

    def _remember(self, logs: Iterable[VertexLog], size: int) -> None:
        self._past.extend(logs)
        self._past_size += size
        while self._past_size > _KEPT:
            self._past_size -= len(self._past.popleft().msg)
        self._past_warnings += self._warnings

    @property
    def told(self) -> bool:
        """Whether a client has heard it to its end."""
        return bool(self._vertices) and not (self._fresh or self._logs)

    def steps(self) -> list[Vertex]:
        return list(self._vertices.values())

    def story(self) -> StatusResponse:
        """All that was told, of the output the end."""
        return StatusResponse(vertexes=tuple(self.steps()), logs=tuple(self._past), warnings=tuple(self._past_warnings))

    def _vertex(self, step: Step) -> Vertex:
        return self._vertices.get(step.id) or Vertex(digest=step.id, inputs=step.inputs, name=name_of(step))

    def _put(self, vertex: Vertex) -> None:
        self._vertices[vertex.digest] = vertex
        self._fresh.add(vertex.digest)

    def _end(self, step: Step, at: datetime, error: str) -> None:
        if output := self._outputs.pop(step.id, None):
            self._log(step.id, 1, output.end())
        vertex = self._vertex(step)
        for part in self._parts.pop(step.id, {}).values():
            if not (part.completed or error):
                self._fresh_parts[step.id, part.id] = replace(part, timestamp=at, completed=at)
        self._put(replace(vertex, started=vertex.started or at, completed=at, error=error))

    def _log(self, digest: str, stream: int, data: bytes) -> None:
        if not data:
            return
        self._waiting += len(data)
        last = self._logs[-1] if self._logs else None
        if last and (last.vertex, last.stream) == (digest, stream) and len(last.msg) + len(data) <= _JOINED:
            self._logs[-1] = replace(last, msg=last.msg + data)
            return
        for start in range(0, len(data), _PIECE):
            piece = data[start : start + _PIECE]
            self._logs.append(VertexLog(vertex=digest, timestamp=datetime.now(UTC), stream=stream, msg=piece))

    def _transfer(self, event: Transfer) -> None:
        label = f"{event.status.lower()} {event.name}".strip()
        now = datetime.now(UTC)
        done = bool(event.total) and event.current >= event.total
        parts = self._parts.setdefault(event.step.id, {})
        before = parts.get(label)
        parts[label] = self._fresh_parts[event.step.id, label] = VertexStatus(
            id=label,
            vertex=event.step.id,
            current=event.current,
            total=event.total,
            timestamp=now,
            started=before.started if before else now,
            completed=now if done else None,
        )

    def _warn(self, message: str, line: int) -> None:
        place = Position(line=line)
        ranges = (Range(start=place, end=place),) if line else ()
        vertex = next(iter(self._vertices), "")
        self._warnings.append(
            VertexWarning(
                vertex=vertex, level=1, short=message.encode(), info=self.source if line else None, ranges=ranges
            )
        )


def name_of(step: Step) -> str:
    """A step as BuildKit writes it: "[build 2/5] RUN make"."""
    if not step.stage_total:
        return step.text
    stage = f"{step.stage} " if step.stage else ""
    return f"[{stage}{step.stage_number}/{step.stage_total}] {step.text}"
