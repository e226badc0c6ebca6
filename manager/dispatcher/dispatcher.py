"""The dispatcher: takes sessions in, follows the store for them, and answers for the parts they share."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing, suppress

import aiohttp
import msgspec
import structlog
from aiohttp import WSCloseCode, WSMsgType, web

from common import wire
from common.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable, leaves
from common.identity.tls import LOCKED, Peer
from common.model import Node, Secret, Service, Task
from manager.ca.guard import PEER
from manager.dispatcher import peer_endpoints
from manager.dispatcher.bounds import check_description
from manager.dispatcher.debounce import Debounce
from manager.dispatcher.directory import Directory
from manager.dispatcher.draining import Drain, Telling
from manager.dispatcher.liveness import LOOKS, Liveness, grace, rhythm
from manager.dispatcher.membership import Memberships, UnlockKey, concerns_all, concerns_itself
from manager.dispatcher.questions import unreachable
from manager.dispatcher.readiness import Readiness
from manager.dispatcher.session import Parts, WorkerSession
from manager.dispatcher.status import StatusWriter
from manager.dispatcher.volume_states import VolumeStates
from manager.remote.managers import Hearing, Loads, NoManagers, RemoteManagers
from manager.sharing.sharing import Sharing
from manager.store.base import Changed, Store
from manager.usage.points import Point, added
from manager.usage.recorder import Recorder

PATH = "/shoal/v1/session"
HELLO = 10.0  # seconds in which a worker must have said who it is
FAREWELL = 1.0  # seconds that a worker may take to answer the end of its session
LARGEST = 64 << 20  # bytes in one message of a worker
CARE = 0.25  # seconds between two looks at this manager itself
STOPS = "this manager stops"

log = structlog.get_logger()


class Dispatcher:
    """`routes()` go to the manager's servers, `run()` to its TaskGroup. `reveal` opens a secret on its way to a worker,
    `unlock_key` says by which key managers seal theirs, `others` are the cluster's other managers; from `cluster_key` come the
    keys by which nodes know grants. `usage` keeps what nodes say of their use, `unseal` opens what is kept with any other object, by
    its id."""

    def __init__(
        self,
        store: Store,
        reveal: Callable[[Secret], Secret] = lambda secret: secret,
        unlock_key: UnlockKey = lambda cluster: None,
        others: RemoteManagers | None = None,
        cluster_key: Callable[[], bytes] = bytes,
        clock: Callable[[], float] = time.monotonic,
        usage: Recorder | None = None,
        unseal: Callable[[str, bytes], bytes] = lambda id, sealed: sealed,
    ) -> None:
        self._store = store
        self._clock = clock
        self._events = store.watch()
        self._others = others or NoManagers(store)
        self.readiness = Readiness(store, clock)
        self._sessions: dict[str, WorkerSession] = {}
        self._rhythm = rhythm(store.view(), 0)
        self._usage = usage or Recorder()
        self._stopping = ""
        self.sharing = Sharing(store, self._others, cluster_key, self._recount, clock)
        statuses = StatusWriter(store, self.readiness)
        self._parts = Parts(
            store=store,
            directory=Directory(reveal, unseal),
            statuses=statuses,
            liveness=Liveness(store, clock, self._others, self.readiness),
            memberships=Memberships(store, unlock_key, self.sharing.grant_key),
            sharing=self.sharing,
            debounce=Debounce(),
            drain=Drain(store, self._tellings, self._others.told, statuses.written),
            usage=self._usage,
            volumes=VolumeStates(store),
            clock=clock,
            rhythm=lambda: self._rhythm,
        )

    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self._serve), *peer_endpoints.routes(self), *self.sharing.routes()]

    @property
    def sessions(self) -> frozenset[str]:
        """Ids of the nodes that have a session with this manager."""
        return frozenset(self._sessions)

    @property
    def failed(self) -> Mapping[str, int]:
        """Failed tasks by service id, as far as nodes told this manager."""
        return self._parts.statuses.failed

    def silence(self, node_id: str) -> float:
        """See Liveness.silence."""
        return self._parts.liveness.silence(node_id)

    async def caught_up(self) -> None:
        """See Drain.everywhere."""
        await self._parts.drain.everywhere()

    async def run(self) -> None:
        """Follow the store, write statuses, watch over the nodes. Ends all sessions when cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow(), name="dispatcher")
                group.create_task(self._parts.statuses.run(), name="task statuses")
                group.create_task(self._parts.volumes.run(), name="volume states")
                group.create_task(self._parts.liveness.run(), name="liveness")
                group.create_task(self.readiness.run(), name="standing")
                group.create_task(self._care(), name="sessions")
                group.create_task(self.sharing.run(), name="shared cache")
                group.create_task(self._parts.debounce.run(), name="debounce")
                group.create_task(self._usage.run(), name="usage")
        finally:
            await self.stop()

    async def stop(self, _: web.Application | None = None) -> None:
        """Tell all workers that this manager stops, and take no more in; fit for an application's `on_shutdown`."""
        self._stopping = STOPS
        self._close_all(STOPS)

    async def logs(self, task: Task, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None]:
        """The task's log, the last chunk with `end`; the request's id is made here. Raises Unavailable where the task's
        node has no session with any manager."""
        wanted = msgspec.structs.replace(options, task_id=task.id)
        found = self.own_log(task.node_id, wanted)
        try:
            async with aclosing(found or self._others.log(task.node_id, wanted)) as chunks:
                async for chunk in chunks:
                    yield chunk
        except NotFound:
            raise unreachable(task.node_id) from None

    async def examine(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport:
        """How the node's network differs from what it should be. Raises Unavailable with the reason where the node does not tell."""
        if (report := await self.own_examination(node_id, request)) is not None:
            return report
        try:
            return await self._others.examine(node_id, request)
        except NotFound as error:
            raise Unavailable(error.message, ("node", node_id)) from None

    async def usage(self, since: int, step: int, services: frozenset[str] | None) -> tuple[list[Point], list[str]]:
        """What was used since then, as all managers were told; and the addresses of those that do not answer."""
        own, others = await asyncio.gather(
            self.own_usage(since, step, services), self._others.usage(since, step, services)
        )
        found = [point for points in (own, *others.values()) for point in points or ()]
        return added(found, step), [address for address, points in others.items() if points is None]

    async def loads(self, wanted: Loads) -> dict[str, wire.LoadReport]:
        """What tasks use, by the ids of the nodes that are asked. Those that do not answer are not among them."""
        own, others = await asyncio.gather(self.own_loads(wanted), self._others.loads(wanted))
        return {**others, **own}

    # -- for other managers

    async def own_loads(self, wanted: Loads) -> dict[str, wire.LoadReport]:
        async def ask(node_id: str, request: wire.LoadRequest) -> None:
            with suppress(Unavailable):
                found[node_id] = await self._sessions[node_id].loads.ask(request)

        found: dict[str, wire.LoadReport] = {}
        await asyncio.gather(
            *(ask(node_id, request) for node_id, request in wanted.items() if node_id in self._sessions)
        )
        return found

    async def own_usage(self, since: int, step: int, services: frozenset[str] | None) -> list[Point]:
        return await self._usage.read(since, step, services)

    def hear(self, nodes: Sequence[str]) -> Hearing | None:
        return self._parts.liveness.hear(nodes) if self._others.leader() == "" else None

    async def speaks(self, node_id: str, instance: str) -> bool:
        session = self._sessions.get(node_id)
        if session is None or session.instance in ("", instance):
            return False
        return await session.speaks(1.5)

    async def told(self, revision: int) -> list[str]:
        return await self._parts.drain.here(revision)

    def own_log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None] | None:
        session = self._sessions.get(node_id)
        return session.logs.read(options) if session is not None else None

    async def own_examination(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport | None:
        session = self._sessions.get(node_id)
        return await session.doctors.ask(request) if session is not None else None

    # -- all sessions

    async def _follow(self) -> None:
        async for event in self._events:
            view = self._store.view()
            for changed in event.changes:
                self._parts.directory.mark(view, changed)
                self._mark_membership(changed)
                if changed.after is None and isinstance(changed.before, Service):
                    self._parts.debounce.more_may_follow()
            self._parts.drain.followed(event.revision)

    def _tellings(self) -> dict[str, Telling]:
        return {node_id: session.telling for node_id, session in self._sessions.items()}

    def _mark_membership(self, changed: Changed) -> None:
        if concerns_all(changed):
            self._parts.memberships.forget()
            for session in self._sessions.values():
                session.look_at_membership()
        elif concerns_itself(changed) and changed.object.id in self._sessions:
            self._sessions[changed.object.id].look_at_membership()

    async def _care(self) -> None:
        """End the sessions of workers that fell silent, and all of them where this manager may not serve them."""
        before = floor = looked = self._clock()
        told = grace(self._store.view())
        while True:
            await asyncio.sleep(CARE)
            self._set_rhythm()
            limit, now = grace(self._store.view()), self._clock()
            if limit < told:
                floor = now  # workers do not know it yet
                self._hurry()
            if now - before > CARE + limit / 5:
                floor = now  # this manager was frozen: it did not listen
            before, told = now, limit
            if reason := self.readiness.reason:
                self._close_all(f"{reason}: find another one")
            edge = now - limit
            if floor < edge and now - looked >= limit / LOOKS:
                looked = now
                for session in [session for session in self._sessions.values() if session.heard < edge]:
                    session.close("nothing was heard of the node")

    def _set_rhythm(self) -> None:
        self._rhythm = rhythm(self._store.view(), len(self._sessions))

    def _hurry(self) -> None:
        for session in self._sessions.values():
            session.hurry()

    def _recount(self) -> None:
        for session in self._sessions.values():
            session.recount()

    def _close_all(self, reason: str) -> None:
        for session in self._sessions.values():
            session.close(reason)

    # -- one session

    async def _serve(self, request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse(max_msg_size=LARGEST, timeout=FAREWELL)
        peer = request.get(PEER)  # None: the own node's, on the UNIX socket
        address = (request.remote or "").removeprefix("::ffff:")  # of IPv4, on a socket for both versions
        await socket.prepare(request)
        try:
            await self._converse(socket, address, peer)
        except* (ShoalError, msgspec.MsgspecError) as failures:
            await self._refuse(socket, failures.exceptions[0], peer)
        except* (OSError, aiohttp.ClientError):
            pass  # the connection is gone: the worker comes back
        return socket

    async def _converse(self, socket: web.WebSocketResponse, address: str, peer: Peer | None) -> None:
        hello = await self._hello(socket, peer)
        self._set_rhythm()
        session = WorkerSession(socket, hello, self._parts, locked=peer is not None and peer.role == LOCKED)
        try:
            await session.run(address, self._admit)
        finally:
            if self._sessions.get(hello.node_id) is session:
                del self._sessions[hello.node_id]

    async def _admit(self, session: WorkerSession) -> None:
        """From now on the session is its node's. Raises Conflict where another machine has the node's identity."""
        await self._check_instance(session)
        self._sessions[session.node_id] = session

    async def _check_instance(self, session: WorkerSession) -> None:
        """A daemon that was started anew is another instance too, but the one before it says nothing any more."""
        node = self._store.view().get(Node, session.node_id)
        known = node.instance if node is not None and node.status.state == "ready" else ""
        if not session.instance or known in ("", session.instance):
            return
        if any(
            await asyncio.gather(
                self.speaks(session.node_id, session.instance),
                self._others.has_session(session.node_id, session.instance),
            )
        ):
            raise Conflict(
                f"another machine is node {session.node_id} too: `swarm leave --force` on one of them, then join it again",
                ("node", session.node_id),
            )

    async def _hello(self, socket: web.WebSocketResponse, peer: Peer | None) -> wire.Hello:
        try:
            frame = await socket.receive(HELLO)
        except TimeoutError:
            raise InvalidArgument(f"no Hello within {HELLO:.0f} seconds") from None
        if frame.type is not WSMsgType.BINARY:
            raise InvalidArgument("a session begins with a Hello in one binary message")
        hello = wire.decode_from_worker(frame.data)
        if not isinstance(hello, wire.Hello):
            raise InvalidArgument(f"a session begins with Hello, not {type(hello).__name__}")
        if hello.protocol != wire.PROTOCOL:
            raise InvalidArgument(f"the worker speaks protocol {hello.protocol}, this manager {wire.PROTOCOL}")
        if peer is not None and peer.node_id != hello.node_id:
            raise Forbidden(f"the certificate is that of node {peer.node_id}, not of {hello.node_id}")
        check_description(hello.description)
        await self._check(hello.node_id)
        return hello

    async def _check(self, node_id: str) -> None:
        if reason := self._stopping or self.readiness.reason:
            raise Unavailable(f"{reason}: find another one")
        if self._store.view().get(Node, node_id) is None:
            await self._store.barrier()
        if self._store.view().get(Node, node_id) is None:
            raise NotFound(f"node {node_id} is not part of this cluster", ("node", node_id))

    async def _refuse(self, socket: web.WebSocketResponse, error: BaseException, peer: Peer | None) -> None:
        error = next(leaves(error))
        reason = error.message if isinstance(error, ShoalError) else f"invalid message: {error}"
        about = {"node": peer.node_id} if peer else {}  # else it is this manager's own
        log.info("session refused", reason=reason, **about)
        later = isinstance(error, Unavailable)  # that is this manager's trouble, not the node's
        code = WSCloseCode.TRY_AGAIN_LATER if later else WSCloseCode.POLICY_VIOLATION
        await socket.close(code=code, message=reason.encode()[:120])
