"""Wires the worker's components together, serves the Engine API and maintains the session with a manager.

Startup doubles as crash recovery: each component first inspects the actual state of the host. Shutdown leaves containers running,
unless the host itself is shutting down.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import chain
from typing import TYPE_CHECKING

import structlog
from aiohttp import web

from common.aio.supervise import supervise
from common.settings import Settings
from worker.agent.client import ManagerSession
from worker.agent.metrics import SessionMetrics
from worker.agent.task_volumes import TaskVolumes
from worker.agent.usage import UsageReporter
from worker.agent.volume_removal import VolumeRemover
from worker.api import (
    address,
    archive,
    backup_targets,
    backups,
    build,
    checkup,
    cluster,
    containers,
    dashboard,
    doctor,
    execs,
    git_project,
    images,
    metrics,
    networks,
    registries,
    registry_admin,
    server,
    streams,
    swarm,
    system,
    unsupported,
    volumes,
    web_ca,
)
from worker.api.audit import AuditLog, create_audit_queue
from worker.api.auth import ApiAuthenticator, authenticate_local
from worker.api.deploy_access import DeployAccessControl
from worker.api.diagnostics.runner import NodeChecker
from worker.api.events import relay_cluster_events
from worker.api.network_attachments import AttachmentClient
from worker.api.public_endpoints import PublicEndpoints
from worker.api.registry_managers import RetryingManagerClient
from worker.api.tls import ApiTls
from worker.api.tunnel import listing, ok_to_stop, usage
from worker.api.tunnel.pool import TunnelPool
from worker.api.tunnel.proxy import TunnelProxy
from worker.api.tunnel.remote_backups import BackupRouter, PeerBackupHandler
from worker.api.tunnel.server import run_tunnel_server
from worker.builder.builder import LocalBuilder
from worker.engine.containers import Containers
from worker.engine.lifecycle.execs import ExecManager
from worker.host.events import EventBus
from worker.host.node import Engine
from worker.images.p2p.sharing import BlobSharing
from worker.images.registry.registry import Registry
from worker.images.store import LocalImages
from worker.membership.authenticator import UserAuthenticator
from worker.membership.lifecycle import SwarmLifecycle
from worker.membership.manager_api import ManagerApi
from worker.membership.membership import Membership
from worker.network.assembly.networks import LocalNetworks
from worker.network.kernel import nft
from worker.runtime.conmon import ConmonRuntime
from worker.storage.backups import status
from worker.storage.backups.service import BackupService
from worker.storage.fencing.lease import VolumeLease
from worker.storage.fencing.peer_lease_client import PeerLeaseClient
from worker.storage.fencing.peer_lease_server import PeerLeaseServer
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.local import LocalVolumes

if TYPE_CHECKING:
    from worker.images.distribution.distribution import Distribution

log = structlog.get_logger()


async def run(settings: Settings, membership: Membership) -> None:
    """Run this node's worker until cancelled."""
    nft.reserve_low_fds()
    async with AsyncExitStack() as stack:
        manager = await stack.enter_async_context(ManagerApi(settings, membership))
        engine = await stack.enter_async_context(_open_engine(settings, manager, membership))
        measures = SessionMetrics()
        routes = _shared_routes(engine, manager, membership)
        lease = VolumeLease(engine, lambda: membership.node_id)
        promises = PeerLeaseServer(
            settings.root / "session" / "promises",
            lambda: membership.node_id,
            lambda: lease.placements,
            lambda: session.is_manager_reachable,
        )
        copies = VolumeReplicator(
            engine, lambda: membership.node_id, lease.wait_for_first_ack, promises.wait_until_promotable
        )
        saving = BackupService(engine, copies, membership)
        health = NodeChecker(engine.settings, membership, more=saving.findings)
        lines = create_audit_queue(settings.audit_log)
        audit = AuditLog(lines, membership) if lines else None
        of_others = backups.backup_routes(PeerBackupHandler(saving.backups, engine))
        tunnel = await stack.enter_async_context(run_tunnel_server(engine, [*routes, *of_others], audit))
        pool = TunnelPool(membership, tunnel.connect)
        stack.push_async_callback(pool.close)
        users = UserAuthenticator(manager, membership)
        over_tcp = any(host.startswith("tcp://") for host in settings.hosts)
        tls = ApiTls(settings, membership, manager) if over_tcp else None
        own = local_only_routes(engine, manager, membership, measures, health, pool, saving, copies)
        roles = ApiAuthenticator(users, tls).authenticate if tls else authenticate_local
        page = (
            PublicEndpoints(users, page=settings.dashboard).dispatch
            if settings.dashboard or settings.oidc_issuer
            else None
        )
        app = server.create_api_app([*own, *routes], roles, audit, page)
        app.middlewares.append(TunnelProxy(manager.get, membership, pool).middleware)
        app.middlewares.append(DeployAccessControl(engine, manager.get).authorize)
        stack.push_async_callback(engine.containers.stop_on_host_shutdown)
        async with asyncio.TaskGroup() as group:
            if lines:
                group.create_task(lines.run(), name="audit log")
            group.create_task(engine.containers.run(), name="containers")
            group.create_task(PeerLeaseClient(lease, engine.sharing.peers).run(), name="ask for promises")
            session = ManagerSession(
                engine,
                membership,
                measures=measures,
                sharing=engine.sharing,
                hold=engine.registry.set_desired,
                leaving=VolumeRemover(engine.volumes),
                checkup=health.run_checks,
                usage=UsageReporter(engine),
                plans=saving.set_desired,
                lease=lease,
                volumes=TaskVolumes(engine, copies, lambda: membership.node_id, saving.states),
            )
            group.create_task(session.run(), name="session")
            group.create_task(copies.run(), name="copies of volumes")
            for_nodes = [*copies.routes(), promises.route(), *saving.routes()]
            group.create_task(engine.sharing.run(tunnel.serve, for_nodes), name="shared cache")
            group.create_task(engine.registry.run([audit.record_request] if audit else [], users), name="registry")
            group.create_task(engine.builder.run(), name="build cache")
            group.create_task(relay_cluster_events(engine.events, manager), name="cluster events")
            group.create_task(users.run(), name="users")
            group.create_task(saving.run(), name="backups")
            if tls is not None:
                group.create_task(supervise("clients' certificates", tls.run), name="clients' certificates")
            async with server.serve_api(app, settings, tls):
                engine.events.publish("daemon", "start", membership.node_id, {"name": settings.socket.name})
                log.info("ready", socket=str(settings.socket), node=membership.node_id)
                await asyncio.Event().wait()


@asynccontextmanager
async def _open_engine(settings: Settings, manager: ManagerApi, membership: Membership) -> AsyncIterator[Engine]:
    """Start the engine's components in dependency order, and close them in reverse order on exit."""
    events, managers = EventBus(), RetryingManagerClient(manager, membership)
    parts = Engine(
        settings=settings,
        events=events,
        runtime=(runtime := ConmonRuntime(settings)),
        images=(store := LocalImages(settings, events, lambda id: parts.containers.user_namespace_for(id))),
        volumes=(local := LocalVolumes(settings, events)),
        networks=(net := LocalNetworks(settings, events, AttachmentClient(manager, membership))),
        containers=Containers(settings, events, runtime, store, local, net),
        execs=ExecManager(runtime, events),
        sharing=(sharing := BlobSharing(settings, store.components, membership)),
        registry=Registry(settings, store.components, managers, sharing),
        builder=LocalBuilder(settings, events, runtime, store, net, lambda: parts.distribution),
        distribute=lambda: _create_distribution(parts),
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


def _create_distribution(parts: Engine) -> Distribution:
    from worker.images.distribution.distribution import Distribution

    return Distribution(parts.settings, parts.images, parts.sharing, parts.registry)


def local_only_routes(
    engine: Engine,
    manager: ManagerApi,
    membership: Membership,
    measures: SessionMetrics,
    health: NodeChecker,
    pool: TunnelPool,
    saving: BackupService,
    copies: VolumeReplicator,
) -> list[web.RouteDef]:
    """Return the routes that only the local API serves. They are not exposed to other nodes through the tunnel."""
    own = saving.backups

    def render_volume_metrics() -> bytes:
        return status.backup_metrics(saving.scheduler.active_plans()).render() + copies.collect_metrics().render()

    anywhere = BackupRouter(backups.LocalBackupExecutor(own), own.targets, manager, pool, lambda: membership.node_id)
    return [
        *metrics.routes(engine, manager, membership, measures, render_volume_metrics),
        *checkup.routes(engine, manager, health),
        *listing.routes(manager, pool),
        *ok_to_stop.routes(manager, pool),
        *usage.ClusterUsage(manager, pool).routes(),
        *backups.backup_routes(anywhere),
        *backup_targets.TargetEndpoints(own, manager, membership).routes(),
    ]


def _shared_routes(engine: Engine, manager: ManagerApi, membership: Membership) -> list[web.RouteDef]:
    modules = (archive, build, containers, execs, images, streams, usage)
    return [
        *unsupported.routes(),
        *registries.routes(engine, manager),
        *registry_admin.routes(engine.registry.metadata),
        *chain.from_iterable(module.routes(engine) for module in modules),
        *volumes.routes(engine, manager),
        *system.routes(engine, manager, membership),
        *address.routes(engine.settings, membership),
        *web_ca.routes(engine),
        *networks.routes(engine, manager),
        *doctor.routes(engine, manager),
        *git_project.routes(engine),
        *dashboard.routes(engine),
        *swarm.routes(SwarmLifecycle(engine.settings, membership, manager)),
        *cluster.routes(engine, manager),
    ]
