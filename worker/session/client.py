"""The worker's side of the control plane: one session with a manager at a time, and the tasks that come of it.

What managers assign goes its way through intake.py. Which manager it is, dialing.py finds out; which cluster, the
SessionMembership says.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence

import structlog
from msgspec.structs import replace

from common import wire
from common.checkup import Finding
from common.errors import ShoalError
from common.ids import object_id
from common.model import NodeDescription, Volume
from worker.lease.lease import Lease
from worker.node.node import Engine
from worker.session.agent import Agent
from worker.session.assignments import AssignmentSet, Gap
from worker.session.base import SessionMembership, TaskHost
from worker.session.description import describe
from worker.session.diagnosis import examined
from worker.session.dialing import FAILURES, Dialer
from worker.session.draining import Draining
from worker.session.homes import TaskVolumes
from worker.session.host import ContainerHost
from worker.session.intake import Intake, Plan
from worker.session.leaving import LeavingVolumes
from worker.session.link import Link, Refused, connect
from worker.session.logs import LogSender
from worker.session.measures import Measures
from worker.session.outbox import Outbox
from worker.session.services import ServiceNetworks
from worker.session.usage import UsageReports
from worker.sharing.sharing import Sharing

log = structlog.get_logger()


async def _nothing(_: bool) -> Sequence[Finding]:
    return ()


class ManagerSession:
    """`run()` until cancelled. Stopping it touches no container."""

    def __init__(
        self,
        engine: Engine,
        membership: SessionMembership,
        host: TaskHost | None = None,
        measures: Measures | None = None,
        sharing: Sharing | None = None,
        hold: Callable[[Mapping[str, wire.Hold]], None] = lambda holds: None,
        leaving: LeavingVolumes | None = None,
        checkup: Callable[[bool], Awaitable[Sequence[Finding]]] = _nothing,
        usage: UsageReports | None = None,
        plans: Plan = lambda homes, targets: None,
        lease: Lease | None = None,
        volumes: TaskVolumes | None = None,
    ) -> None:
        settings = engine.settings
        self._settings = settings
        self._membership = membership
        self._instance = object_id()
        self._networks = engine.networks
        self._lease = lease or Lease(engine, lambda: membership.node_id)
        self._host = host or ContainerHost(engine, self._lease, volumes)
        self._measures = measures or Measures()
        self._sharing = sharing
        self._hold = hold  # is told what of the registry the node is to keep
        self._leaving = leaving
        self._usage = usage
        self._plans = plans  # is told which volumes the node saves, and where
        self._volumes = volumes
        self._checkup = checkup  # finds what is wrong with the node beside its network
        self._set = AssignmentSet(settings.root / "session" / "assignments")
        self._outbox = Outbox()
        self._trouble = ""  # why the last session ended
        self._forget = asyncio.Event()
        self._forgotten = asyncio.Event()
        self._data_path = ""
        self._moved: Callable[[], None] = lambda: None
        self._link: Link | None = None

    @property
    def hears_manager(self) -> bool:
        return self._link is not None and self._link.hears

    async def run(self) -> None:
        self._set.load()
        self._lease.want(self._set.current.homes.values())
        found = await self._host.observe()
        async with asyncio.TaskGroup() as group:
            services = ServiceNetworks(self._networks, lambda: agent.networks_in_use(), self._membership.data_path)
            self._moved = services.look_again
            self._draining = draining = Draining(services.caught_up, self._outbox.sent)
            agent = Agent(self._host, found, self._outbox, group, services.look_again, draining.drained, self._measures)
            intake = Intake(
                self._set, agent, services, self._hold, self._leave, self._plans, self._volumes, self._lease
            )
            if self._leaving is not None:
                group.create_task(self._leaving.run(), name="remove volumes")
            group.create_task(self._lease.run(), name="lease")
            group.create_task(agent.watch(), name="watch containers")
            group.create_task(services.run(), name="service networks")
            group.create_task(intake.run(), name="take assignments up")
            if self._usage is not None:
                group.create_task(self._usage.run(), name="count what is used")
            if self._volumes is not None:
                group.create_task(self._volumes.run(), name="volumes that move")
            while True:
                await self._live(agent, intake)
                if self._forget.is_set():
                    self._draining.leave()
                    await intake.end_all()
                    self._forget.clear()
                    self._forgotten.set()

    async def forget(self) -> None:
        """For a node that leaves its cluster: end and remove its tasks; return once their containers and networks are gone.

        There is no session meanwhile; the next one is with whatever managers the node has then.
        """
        self._forgotten.clear()
        self._forget.set()
        await self._forgotten.wait()

    async def _live(self, agent: Agent, intake: Intake) -> None:
        """Sessions for as long as the node is who it is, in the cluster where it is."""
        await _first(self._membership.changed(), self._forget.wait(), self._keep_connected(agent, intake))
        log.info("the node starts again as a new one", node=self._membership.node_id)
        self._set.doubt()
        self._outbox.clear()

    async def _keep_connected(self, agent: Agent, intake: Intake) -> None:
        dialer, node_id = Dialer(self._membership.managers, self._open), self._membership.node_id
        while True:
            link = await dialer.dial()
            try:
                log.info("session begins", manager=link.address)
                self._measures.sessions += 1
                self._measures.connected = True
                self._link = link
                await self._talk(link, agent, intake, dialer)
            except* FAILURES as errors:
                self._note_end(link, errors.exceptions[0], node_id)
            finally:
                self._measures.connected = False
                self._link = None
                self._draining.end()
                await link.close()
            _stay_cancelled()

    def _note_end(self, link: Link, error: BaseException, node_id: str) -> None:
        """That managers come and go is no trouble; that they refuse this node is, and is told once."""
        tell = log.warning if isinstance(error, ShoalError) and str(error) != self._trouble else log.info
        self._trouble = str(error)
        if isinstance(error, Refused):
            self._refused(node_id, self._trouble)
        tell("session ended", manager=link.address, error=self._trouble)

    async def _open(self, address: str, limit: float) -> Link:
        if self._sharing is not None:
            await self._sharing.announced()
        hello = wire.Hello(
            node_id=self._membership.node_id,
            description=self._describe(),
            digest=self._set.digest(),
            sequence=self._set.sequence,
            guests=[*self._networks.guests()],
            instance=self._instance,
        )
        try:
            return await connect(address, hello, self._membership.client_context(), limit)
        except Refused as error:
            self._refused(hello.node_id, error.message)
            raise

    def _refused(self, node_id: str, reason: str) -> None:
        """Not told of who has begun another life meanwhile."""
        if node_id == self._membership.node_id:
            self._membership.refused(reason)

    def _leave(self, volumes: Mapping[str, Volume]) -> None:
        if self._leaving is not None:
            self._leaving.want(volumes)

    def _describe(self) -> NodeDescription:
        member = self._membership
        if member.data_path() != self._data_path:
            self._data_path = member.data_path()
            self._moved()
        return replace(
            describe(self._settings),
            tls_info=member.tls_info(),
            known_keys=member.known_keys(),
            data_path=member.data_path(),
            shows_clients=self._networks.shows_clients,
            taken_ports=[*self._networks.taken_ports],
            own_subnets=[*self._networks.own_subnets],
            peers=self._sharing.address if self._sharing is not None else "",
            wireguard=self._networks.described(),
            removed_volumes=[*(self._leaving.done if self._leaving else ())],
            volumes=self._leaving.left() if self._leaving else None,
            volume_stacks=self._leaving.stacks() if self._leaving else [],
            web=self._networks.web_trouble,
            raw_refusals={**self._networks.raw_refusals},
            volume_marks=self._leaving.marks() if self._leaving else None,
            room=self._volumes.room.told() if self._volumes else None,
        )

    def _urgent(self) -> object:
        """What managers have to hear of at once."""
        sharing = self._sharing.address if self._sharing is not None else ""
        member, networks = self._membership, self._networks
        return (
            *(member.tls_info(), member.known_keys(), sharing),
            *(networks.described(), networks.taken_ports, networks.own_subnets, networks.web_trouble),
            {**networks.raw_refusals},
            self._leaving and (self._leaving.done, self._leaving.left()),
        )

    def _told(self, description: NodeDescription) -> None:
        self._networks.told(description.wireguard)

    async def _talk(self, link: Link, agent: Agent, intake: Intake, dialer: Dialer) -> None:
        """Raises Unavailable or ConnectionError when the session has ended."""
        self._set.begin()
        link.sign, link.known = self._lease.sign, intake.known
        async with asyncio.TaskGroup() as group:
            logs = LogSender(self._host, agent, group, link.send)
            group.create_task(link.beat(self._describe, self._urgent, self._told), name="beat")
            group.create_task(link.listen(lambda: len(self._membership.managers()) > 1), name="listen")
            group.create_task(self._send_statuses(link), name="send statuses")
            if self._sharing is not None:
                group.create_task(self._sharing.line.serve(link.send), name="shared cache")
            if self._usage is not None:
                group.create_task(self._usage.serve(link.send), name="send usage")
            if self._volumes is not None:
                group.create_task(self._volumes.serve(link.send), name="send states of volumes")
            group.create_task(self._confirm(link, intake), name="confirm service networks")
            async for message in link.messages():
                self._receive(message, intake, logs, dialer)
                if isinstance(message, wire.NetworkRequest):
                    group.create_task(self._examine(message, link, intake), name="network doctor")
                elif isinstance(message, wire.LoadRequest) and self._usage is not None:
                    group.create_task(self._tell_loads(message, link, self._usage), name="tell what tasks use")

    async def _examine(self, request: wire.NetworkRequest, link: Link, intake: Intake) -> None:
        """Once what came before the question is done, or was tried."""
        digest = self._set.digest()
        await link.send(await examined(self._networks, request, digest, intake.settled, self._checkup))
        if request.digest not in ("", digest):
            raise Gap("the manager told other assignments than this node holds")

    async def _tell_loads(self, request: wire.LoadRequest, link: Link, usage: UsageReports) -> None:
        await link.send(await usage.loads(request))

    def _receive(self, message: wire.FromManager, intake: Intake, logs: LogSender, dialer: Dialer) -> None:
        match message:
            case wire.Complete() | wire.Incremental():
                if intake.receive(message):
                    dialer.worked()
                    self._membership.refused("")
            case wire.MembershipUpdate():
                self._membership.told(message)
                self._networks.rotate(message.network_keys)
                if self._sharing is not None:
                    self._sharing.line.receive(message)
            case wire.BlobSourceReply() | wire.Recount():
                if self._sharing is not None:
                    self._sharing.line.receive(message)
            case wire.LogRequest():
                logs.start(message)
            case wire.LogMore():
                logs.more(message.id)
            case wire.LogCancel():
                logs.cancel(message.id)
            case wire.Drained():
                self._draining.receive(message)

    async def _confirm(self, link: Link, intake: Intake) -> None:
        """Tell the manager how far its words about services' endpoints are done."""
        self._draining.begin(link.send)
        async for sequence in intake.endpoints_applied():
            await link.send(wire.EndpointsApplied(sequence=sequence))

    async def _send_statuses(self, link: Link) -> None:
        while True:
            await link.send(await self._outbox.take())


def _stay_cancelled() -> None:
    """A TaskGroup that fails while it is being cancelled tells of its failure alone (Python 3.11)."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError


async def _first(*works: Awaitable[object]) -> None:
    """Until one of them ends; the others are cancelled. Raises what it raised."""
    tasks = [asyncio.ensure_future(work) for work in works]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
