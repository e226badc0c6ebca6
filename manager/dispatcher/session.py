"""One worker's session over one WebSocket: a reader that hands on what comes, a writer that sends what is due.

The writer alone waits for the connection: what changes meanwhile is only marked, so a slow worker costs no memory.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog
from aiohttp import WSCloseCode, WSMsgType, web
from msgspec.structs import replace

from common import wire
from common.errors import InvalidArgument, NoSpace, Unavailable
from common.model import Node, NodeDescription
from common.model.beyond import KNOWN
from common.within import within
from manager.dispatcher.bounds import check_description
from manager.dispatcher.certainty import Sign
from manager.dispatcher.debounce import Debounce
from manager.dispatcher.directory import Directory
from manager.dispatcher.draining import Drain, Telling
from manager.dispatcher.liveness import Liveness, Rhythm
from manager.dispatcher.membership import Memberships
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.questions import EXAMINATION, LOAD, Control, LogStreams, Questions
from manager.dispatcher.status import StatusWriter
from manager.dispatcher.volume_states import VolumeStates
from manager.sharing.sharing import Sharing
from manager.store.base import Store
from manager.usage.recorder import Recorder

RETRY = 0.5  # seconds until a node's arrival is written again that no quorum took

QUESTIONS = 100  # of one worker that wait for their answers

BEAT = wire.encode(wire.Beat())

log = structlog.get_logger()


@dataclass(frozen=True)
class Parts:
    """What all sessions of a dispatcher share. `rhythm`: of their workers' signs of life, at present."""

    store: Store
    directory: Directory
    statuses: StatusWriter
    liveness: Liveness
    memberships: Memberships
    sharing: Sharing
    debounce: Debounce
    drain: Drain
    usage: Recorder
    volumes: VolumeStates
    clock: Callable[[], float]
    rhythm: Callable[[], Rhythm]


class WorkerSession:
    """Open from Hello to the end of the connection. `admit` is called once the worker is welcomed: it raises where the
    session may not go on. The parts are the dispatcher's. `locked`: the node is a manager that lacks its keys."""

    def __init__(self, socket: web.WebSocketResponse, hello: wire.Hello, parts: Parts, *, locked: bool = False) -> None:
        self.node_id = hello.node_id
        self.instance = hello.instance
        self.logs = LogStreams(self._control)
        self.doctors = Questions[wire.NetworkRequest, wire.NetworkReport](self._examine, EXAMINATION)
        self.loads = Questions[wire.LoadRequest, wire.LoadReport](self._control, LOAD)
        self.heard = parts.clock()
        self._hello = hello  # with the newest description
        self._introduced = False
        self._locked = locked
        self._socket = socket
        self._parts = parts
        self._set = NodeAssignments(hello.node_id, parts.directory, self._marked, self.close)
        self.telling = Telling(lambda: not self._sequence or self._set.owes_endpoints)
        self._controls: deque[Control | wire.BlobSourceReply | wire.Recount | wire.Drained | wire.LoadRequest] = deque()
        self._examinations: deque[wire.NetworkRequest] = deque()
        self._questions: set[asyncio.Task[None]] = set()
        self._knows_volumes = False
        self._wake = asyncio.Event()
        self._spoken = asyncio.Event()  # since somebody asked whether the worker lives
        self._begun = False
        self._closed = ""
        self._sequence = 0
        self._rhythm = parts.rhythm()  # as the worker was told
        self._sign = Sign()
        self._beat_due = False
        self._sending = self._changes_due = False
        self._membership: wire.MembershipUpdate | None = None  # as it was told
        self._membership_due = True

    def look_at_membership(self) -> None:
        """It may be another one now."""
        self._membership_due = True
        self._wake_up()

    def recount(self) -> None:
        """The worker is to tell again which blobs it holds."""
        self._control(wire.Recount())

    def close(self, reason: str) -> None:
        """End the session; the worker hears why."""
        self._closed = reason
        self._wake_up()

    def hurry(self) -> None:
        """The worker must send signs of life more often, at once."""
        self._beat_due = True
        self._wake_up()

    async def speaks(self, beats: float) -> bool:
        """Whether the worker says something within the time of so many signs of life."""
        self._spoken.clear()
        return await within(beats * self._rhythm.heartbeat, self._spoken)

    async def run(self, address: str, admit: Callable[[WorkerSession], Awaitable[None]]) -> None:
        """Serve until either side ends it."""
        try:
            async with asyncio.TaskGroup() as self._group:
                group = self._group
                writer = group.create_task(self._write(), name=f"session of {self.node_id}")
                begin = group.create_task(self._begin(address, admit), name=f"beginning of {self.node_id}'s session")
                await self._read()
                for task in (writer, begin, *self._questions):
                    task.cancel()
        finally:
            self._parts.directory.leave(self._set)
            self._set.leave()
            self.logs.close()
            self.doctors.close()
            self.loads.close()
            self.telling.end()

    async def _begin(self, address: str, admit: Callable[[WorkerSession], Awaitable[None]]) -> None:
        """Bring the view up to date: a manager that is behind would take tasks from the worker that another gave it."""
        await admit(self)
        self._parts.directory.enter(self._set)
        await self._parts.store.barrier()
        self._begun = True
        self._wake_up()
        await self._introduce(address)

    async def _introduce(self, address: str) -> None:
        while not self._introduced:
            told = self._hello
            try:
                await self._parts.liveness.arrived(self.node_id, told, address)
                self._introduced = True
            except (Unavailable, NoSpace) as error:
                log.warning("a node's session could not be recorded yet", node=self.node_id, reason=error.message)
                await asyncio.sleep(RETRY)
        if self._hello is not told:
            await self._parts.liveness.describe(self.node_id, self._hello.description)

    async def _describe(self, description: NodeDescription) -> None:
        """Before the arrival is recorded it waits for that, which would put the older description in its place."""
        self._hello = replace(self._hello, description=description)
        if self._introduced:
            await self._parts.liveness.describe(self.node_id, description)

    # -- from the worker

    async def _read(self) -> None:
        async for frame in self._socket:
            if frame.type is WSMsgType.BINARY:
                self.heard = self._parts.clock()
                self._spoken.set()
                await self._receive(wire.decode_from_worker(frame.data))

    async def _receive(self, message: wire.FromWorker) -> None:
        if self._begun:
            self._parts.liveness.beat(self.node_id)
        match message:
            case wire.Beat():
                if self._begun and message.at:
                    self._parts.liveness.certainty.note(self._sign, message.at)
                await self._answer()
            case wire.StatusBatch():
                self._parts.statuses.put(self.node_id, message.updates)
            case wire.Report():
                check_description(message.description)
                await self._describe(message.description)
            case wire.LogChunk():
                self.logs.receive(message)
            case wire.NetworkReport():
                self.doctors.receive(message)
            case wire.LoadReport():
                self.loads.receive(message)
            case wire.Holds():
                self._parts.sharing.tell(self.node_id, message)
            case wire.EndpointsApplied():
                self.telling.done(message.sequence)
            case wire.Usage():
                self._parts.usage.put(self.node_id, message)
            case wire.VolumeStates():
                self._parts.volumes.put(self.node_id, message.states, whole=not self._knows_volumes)
                self._knows_volumes = True
            case wire.BlobSourceRequest() | wire.Drain():
                self._take_question(message)

    def _take_question(self, question: wire.BlobSourceRequest | wire.Drain) -> None:
        """Its answer may have to come from another manager, for which nothing else waits."""
        if len(self._questions) >= QUESTIONS:
            raise InvalidArgument(f"more than {QUESTIONS} questions at once")

        async def answer() -> None:
            if isinstance(question, wire.BlobSourceRequest):
                self._control(await self._parts.sharing.ask(self.node_id, question))
            else:
                await self._parts.drain.everywhere()
                self._control(wire.Drained(id=question.id))

        task = self._group.create_task(answer(), name=f"question of {self.node_id}")
        self._questions.add(task)
        task.add_done_callback(self._questions.discard)

    # -- to the worker

    def _wake_up(self) -> None:
        self._wake.set()

    def _marked(self) -> None:
        self._parts.debounce.ask(self._turn)

    def _turn(self) -> None:
        self._changes_due = True
        self._wake_up()

    def _control(
        self, message: Control | wire.BlobSourceReply | wire.Recount | wire.Drained | wire.LoadRequest
    ) -> None:
        self._controls.append(message)
        self._wake_up()

    def _examine(self, request: wire.NetworkRequest) -> None:
        """It goes out after what the worker has to know first."""
        self._examinations.append(request)
        self._wake_up()

    async def _write(self) -> None:
        heartbeat, silence = self._rhythm
        await self._send(wire.Welcome(node_id=self.node_id, heartbeat=heartbeat, silence=silence))
        while not self._closed:
            await self._wake.wait()
            self._wake.clear()
            if self._beat_due:
                await self._answer_beat()
            if not self._begun:
                continue
            if self._membership_due:
                await self._tell_membership()
            while self._controls:
                await self._send(self._controls.popleft())
            if not self._sequence:
                await self._send(self._first(self._hello.digest))
            if self._changes_due:
                await self._send_changes()
            while self._examinations:
                await self._send(replace(self._examinations.popleft(), digest=self._comparable()))
        self._sending = True
        await self._socket.close(code=WSCloseCode.GOING_AWAY, message=self._closed.encode()[:120])

    def _comparable(self) -> str:
        """The digest of what the node was told; none for one of an earlier release, which drops the fields that it does not know."""
        return self._set.digest() if {*KNOWN} <= {*self._hello.description.task_fields} else ""

    async def _answer(self) -> None:
        """The worker sent a beat: answer at once where the connection is free, as it nearly always is."""
        if self._sending or self._rhythm != self._parts.rhythm():
            self._beat_due = True
            self._wake_up()
        else:
            at = self._known()
            await self._socket.send_bytes(wire.encode(wire.Beat(at=at)) if at else BEAT)

    async def _answer_beat(self) -> None:
        """One answer is enough for all that came: it says that this manager lives, and in which rhythm the worker should."""
        self._beat_due = False
        before, self._rhythm = self._rhythm, self._parts.rhythm()
        heartbeat, silence = self._rhythm if self._rhythm != before else (0.0, 0.0)
        await self._send(wire.Beat(heartbeat=heartbeat, silence=silence, at=self._known()))

    def _known(self) -> float:
        """The newest time of the worker that the leader surely knows of. It counts for a worker that is ready, and has heard of all
        volumes' homes that may have gone elsewhere before."""
        view, sign = self._parts.store.view(), self._sign
        if not self._sequence or not sign.known or view.revision < sign.revision:
            return 0.0
        node = view.get(Node, self.node_id)
        ready = node is not None and node.status.state == "ready"
        return sign.known if ready and self._set.knows_homes(view) else 0.0

    async def _tell_membership(self) -> None:
        self._membership_due = False
        told = self._parts.memberships.of(self.node_id, locked=self._locked)
        if told is not None and told != self._membership:
            self._membership = told
            await self._send(told)

    def _first(self, digest: str) -> wire.Message:
        """Everything, or nothing new where the worker has everything already."""
        assignments = self._set.complete(self._parts.store.view())
        self._sequence = 1
        self.telling.told(self._sequence)
        if digest and digest == wire.digest(assignments):
            return wire.Incremental(sequence=1)
        return wire.Complete(sequence=1, assignments=assignments)

    async def _send_changes(self) -> None:
        self._changes_due = False
        changed, removed = self._set.take(self._parts.store.view())
        if changed == wire.Assignments() and not removed:
            self.telling.told()
            return
        self._sequence += 1
        self.telling.told(self._sequence if changed.endpoints or "endpoints" in removed else 0)
        await self._send(wire.Incremental(sequence=self._sequence, changed=changed, removed=removed))

    async def _send(self, message: wire.Message) -> None:
        self._sending = True
        await self._socket.send_bytes(wire.encode(message))
        self._sending = False
