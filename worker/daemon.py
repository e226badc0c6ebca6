"""The worker: puts its parts together, serves the Engine API and keeps the session with a manager.

Starting is recovery: each part first looks at what is really there. Stopping touches no container, unless the machine goes down.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import chain
from typing import TYPE_CHECKING

import structlog
from aiohttp import web

from common.lasting import lasting
from common.settings import Settings
from worker.api import (
    absent,
    address,
    archive,
    authority,
    backups,
    build,
    checkup,
    cluster,
    containers,
    dashboard,
    doctor,
    execs,
    images,
    metrics,
    networks,
    registries,
    registry,
    repository,
    server,
    streams,
    swarm,
    system,
    targets,
    volumes,
)
from worker.api.audit import AuditLog, queue_of
from worker.api.confined import Confined
from worker.api.events import cluster_events
from worker.api.page import Page
from worker.api.places import Places
from worker.api.registry_managers import RegistryManagers
from worker.api.roles import Roles, by_machine
from worker.api.tls import ApiTls
from worker.backups import telling
from worker.backups.part import Saving
from worker.build.builder import LocalBuilder
from worker.checkup.checkup import Checkup
from worker.copies.part import Copies
from worker.engine.containers import Containers
from worker.engine.lifecycle.execs import Execs
from worker.images.store import LocalImages
from worker.lease.asking import Asking
from worker.lease.lease import Lease
from worker.lease.promises import Promises
from worker.membership.lifecycle import Lifecycle
from worker.membership.manager import Manager
from worker.membership.membership import Membership
from worker.membership.users import Users
from worker.network.assembly.networks import LocalNetworks
from worker.network.kernel import nft
from worker.node.events import EventBus
from worker.node.node import Engine
from worker.registry.registry import Registry
from worker.runtime.conmon import ConmonRuntime
from worker.session.client import ManagerSession
from worker.session.homes import TaskVolumes
from worker.session.leaving import LeavingVolumes
from worker.session.measures import Measures
from worker.session.usage import UsageReports
from worker.sharing.sharing import Sharing
from worker.tunnel import absence, listing, usage
from worker.tunnel.pool import Pool
from worker.tunnel.proxy import Proxy
from worker.tunnel.server import serving
from worker.tunnel.volumes import Anywhere, ForOthers
from worker.volumes.local import LocalVolumes

if TYPE_CHECKING:
    from worker.distribution.distribution import Distribution

log = structlog.get_logger()


async def run(settings: Settings, membership: Membership) -> None:
    """Run this node's worker until cancelled."""
    nft.prepare()
    async with AsyncExitStack() as stack:
        manager = await stack.enter_async_context(Manager(settings, membership))
        engine = await stack.enter_async_context(_engine(settings, manager, membership))
        measures = Measures()
        routes = _routes(engine, manager, membership)
        lease = Lease(engine, lambda: membership.node_id)
        promises = Promises(
            settings.root / "session" / "promises",
            lambda: membership.node_id,
            lambda: lease.homes,
            lambda: session.hears_manager,
        )
        copies = Copies(engine, lambda: membership.node_id, lease.certain, promises.over)
        saving = Saving(engine, copies, membership)
        health = Checkup(engine.settings, membership, more=saving.findings)
        lines = queue_of(settings.audit_log)
        audit = AuditLog(lines, membership) if lines else None
        of_others = backups.work_routes(ForOthers(saving.backups, engine))
        tunnel = await stack.enter_async_context(serving(engine, [*routes, *of_others], audit))
        pool = Pool(membership, tunnel.connect)
        stack.push_async_callback(pool.close)
        users = Users(manager, membership)
        over_tcp = any(host.startswith("tcp://") for host in settings.hosts)
        tls = ApiTls(settings, membership, manager) if over_tcp else None
        own = own_routes(engine, manager, membership, measures, health, pool, saving, copies)
        roles = Roles(users, tls).check if tls else by_machine
        page = Page(users, page=settings.dashboard).answer if settings.dashboard or settings.oidc_issuer else None
        app = server.application([*own, *routes], roles, audit, page)
        app.middlewares.append(Proxy(manager.get, membership, pool).answer)
        app.middlewares.append(Confined(engine, manager.get).check)
        stack.push_async_callback(engine.containers.end_with_machine)
        async with asyncio.TaskGroup() as group:
            if lines:
                group.create_task(lines.run(), name="audit log")
            group.create_task(engine.containers.run(), name="containers")
            group.create_task(Asking(lease, engine.sharing.peers).run(), name="ask for promises")
            session = ManagerSession(
                engine,
                membership,
                measures=measures,
                sharing=engine.sharing,
                hold=engine.registry.hold,
                leaving=LeavingVolumes(engine.volumes),
                checkup=health.examine,
                usage=UsageReports(engine),
                plans=saving.want,
                lease=lease,
                volumes=TaskVolumes(engine, copies, lambda: membership.node_id, saving.states),
            )
            group.create_task(session.run(), name="session")
            group.create_task(copies.run(), name="copies of volumes")
            for_nodes = [*copies.routes(), promises.route(), *saving.routes()]
            group.create_task(engine.sharing.run(tunnel.serve, for_nodes), name="shared cache")
            group.create_task(engine.registry.run([audit.note] if audit else [], users), name="registry")
            group.create_task(engine.builder.run(), name="build cache")
            group.create_task(cluster_events(engine.events, manager), name="cluster events")
            group.create_task(users.run(), name="users")
            group.create_task(saving.run(), name="backups")
            if tls is not None:
                group.create_task(lasting("clients' certificates", tls.run), name="clients' certificates")
            async with server.serve(app, settings, tls):
                engine.events.publish("daemon", "start", membership.node_id, {"name": settings.socket.name})
                log.info("ready", socket=str(settings.socket), node=membership.node_id)
                await asyncio.Event().wait()


@asynccontextmanager
async def _engine(settings: Settings, manager: Manager, membership: Membership) -> AsyncIterator[Engine]:
    """All parts, started in the order in which they need each other, closed in reverse."""
    events, managers = EventBus(), RegistryManagers(manager, membership)
    parts = Engine(
        settings=settings,
        events=events,
        runtime=(runtime := ConmonRuntime(settings)),
        images=(store := LocalImages(settings, events, lambda id: parts.containers.users_of(id))),
        volumes=(local := LocalVolumes(settings, events)),
        networks=(net := LocalNetworks(settings, events, Places(manager, membership))),
        containers=Containers(settings, events, runtime, store, local, net),
        execs=Execs(runtime, events),
        sharing=(sharing := Sharing(settings, store.parts, membership)),
        registry=Registry(settings, store.parts, managers, sharing),
        builder=LocalBuilder(settings, events, runtime, store, net, lambda: parts.distribution),
        distribute=lambda: _distribution(parts),
    )
    parts.builder.load()
    started = (
        (parts.runtime.start_up, parts.runtime.close),
        (parts.images.start_up, parts.images.close),
        (parts.volumes.start_up, parts.volumes.close),
        (parts.networks.start_up, parts.networks.shut_down),
        (parts.containers.start_up, parts.containers.close),
        (parts.builder.start_up, parts.builder.close),
    )
    async with AsyncExitStack() as stack:
        for start_up, close in started:
            stack.push_async_callback(close)
            await start_up()
        yield parts


def _distribution(parts: Engine) -> Distribution:
    from worker.distribution.distribution import Distribution

    return Distribution(parts.settings, parts.images, parts.sharing, parts.registry)


def own_routes(
    engine: Engine,
    manager: Manager,
    membership: Membership,
    measures: Measures,
    health: Checkup,
    pool: Pool,
    saving: Saving,
    copies: Copies,
) -> list[web.RouteDef]:
    """Those that other nodes' daemons do not reach, whatever they are for."""
    own = saving.backups

    def numbers() -> bytes:
        return telling.page(saving.plans.followed()).text() + copies.page().text()

    anywhere = Anywhere(backups.Here(own), own.targets, manager, pool, lambda: membership.node_id)
    return [
        *metrics.routes(engine, manager, membership, measures, numbers),
        *checkup.routes(engine, manager, health),
        *listing.routes(manager, pool),
        *absence.routes(manager, pool),
        *usage.ClusterUsage(manager, pool).routes(),
        *backups.work_routes(anywhere),
        *targets.TargetEndpoints(own, manager, membership).routes(),
    ]


def _routes(engine: Engine, manager: Manager, membership: Membership) -> list[web.RouteDef]:
    modules = (archive, build, containers, execs, images, streams, usage)
    return [
        *absent.routes(),
        *registries.routes(engine, manager),
        *registry.routes(engine.registry.directory),
        *chain.from_iterable(module.routes(engine) for module in modules),
        *volumes.routes(engine, manager),
        *system.routes(engine, manager, membership),
        *address.routes(engine.settings, membership),
        *authority.routes(engine),
        *networks.routes(engine, manager),
        *doctor.routes(engine, manager),
        *repository.routes(engine),
        *dashboard.routes(engine),
        *swarm.routes(Lifecycle(engine.settings, membership, manager)),
        *cluster.routes(engine, manager),
    ]
